/* See send_space.h. */
#include "send_space.h"

#include "covey/internal/v1/replica_copies.call.h"
#include "pace.h"
#include "proto/core/hint.h"
#include "send_repair.h"
#include "server/cluster/members.h"
#include "server/model/keys/project_name.h"
#include "server/model/storage/pool_fill.h"
#include "server/model/storage/volume_disks.h"
#include "server/model/storage/xfs_pools.h"
#include "server/services/instances/move/root_transfer.h"
#include "server/services/placement/space.h"
#include "server/services/pools/copy_space.h"
#include "server/services/transfer/route.h"
#include "server/services/volumes/replica_exact.h"
#include "setbacks.h"
#include "usability.h"
#include <sys/param.h>

typedef Covey__Internal__V1__VolumeSpec VolumeSpec;

enum {
    SAVING_BYTES_MIN = 1 << 20, /* equal files can take different amounts of space */
    ADVISED_BYTES_MIN =
        POOL_SPARE_BYTES + (16 << 20), /* with this saving, a new replica fits in place of the former one */
    GAIN_BYTES_MIN = 4 << 20,          /* that makes another attempt worthwhile */
};

static size_t transfer_count(const struct cramped_update *update)
{
    return 1 + update->volumes->count;
}

static const struct transfer *transfer_at(const struct cramped_update *update, size_t index)
{
    return index == 0 ? update->root : &update->volumes->items[index - 1].transfer;
}

/* Returns NULL if the former replica lacks the volume. */
static const VolumeSpec *former_at(const struct cramped_update *update, size_t index)
{
    if (index == 0) {
        return replica_volume(update->root, update->former->volume);
    }
    const struct sent_volume *one = &update->volumes->items[index - 1];
    const struct replica_part *part =
        replica_parts_find(&update->volumes->parts, update->former->member, one->volume->id, 0);
    return part != NULL ? replica_volume(&one->transfer, part->volume) : NULL;
}

/* Returns -1 if the size is not known. */
static int64_t measure(struct op *op, uint64_t member, const VolumeSpec *volume)
{
    Covey__Internal__V1__VolumeUsage *usage = NULL;
    const struct agent_route route = to_agent_until_cancelled(op, member, TRANSFER_MS);
    return replica_agent_measure_volume(route, volume, &usage, ERROR_IGNORED) == STATUS_OK ? usage->used : -1;
}

static int64_t add_size(int64_t sum, int64_t bytes)
{
    return sum < 0 || bytes < 0 ? -1 : sum + bytes;
}

/* Returns by how much the new copy is smaller than the former one, or 0 if that is not known. */
static int64_t saving_of(const struct setback *setback)
{
    return setback->former_bytes < 0 || setback->data_bytes < 0 ? 0 : setback->former_bytes - setback->data_bytes;
}

/* ---- the figures ---- */

static struct space_demand ask_pools(const struct sending *in, struct arena *arena)
{
    struct space_demand demand = {0};
    space_demand_add(&demand, in->spec->pool->name, 1, arena);
    for (size_t i = 0; i < in->volumes.count; i++) {
        space_demand_add(&demand, in->volumes.items[i].live->pool->name, 1, arena);
    }
    space_demand_ask(&demand, arena);
    return demand;
}

/* Returns -1 unless the member has answered for all pools. */
static int64_t add_up_free(const struct space_demand *demand, uint64_t member)
{
    int64_t sum = 0;
    for (const struct pool_demand *pool = demand->pools; pool < demand->pools + demand->count; pool++) {
        int64_t bytes = -1;
        for (size_t i = 0; i < pool->member_count; i++) {
            bytes = pool->members[i].member == member ? pool->members[i].bytes : bytes;
        }
        sum = add_size(sum, bytes);
    }
    return sum;
}

/* Raises the figures of `setback` to the present ones. Returns whether one has improved notably. */
static bool raise_figures(const struct sending *in, uint64_t member, struct space_demand pools, struct setback *setback)
{
    static const int64_t gains[ROOM_FIGURES] = {
        [ROOM_TARGET] = GAIN_BYTES_MIN, [ROOM_SOURCE] = GAIN_BYTES_MIN, [ROOM_SNAPSHOTS] = 1};
    int64_t now[ROOM_FIGURES] = {[ROOM_SNAPSHOTS] = -(int64_t)in->snapshot_count};
    for (size_t i = 0; i < in->volumes.count; i++) {
        now[ROOM_SNAPSHOTS] -= (int64_t)in->volumes.items[i].snapshot_count;
    }
    const int64_t there = add_up_free(&pools, member), here = add_up_free(&pools, in->instance->member);
    now[ROOM_TARGET] = there >= 0 && setback->data_bytes >= 0 ? there - setback->data_bytes : INT64_MIN;
    now[ROOM_SOURCE] = here >= 0 ? MIN(here, POOL_SPARE_BYTES) : INT64_MIN;
    bool has_improved = false;
    for (size_t i = 0; i < ROOM_FIGURES; i++) {
        has_improved |= now[i] != INT64_MIN && now[i] - gains[i] >= setback->room[i];
        setback->room[i] = MAX(setback->room[i], now[i]);
    }
    return has_improved;
}

/* A pool can also lack inodes or metadata. The instance could need its whole size for each snapshot. */
static bool is_explained(const struct setback *setback)
{
    const int64_t *room = setback->room;
    if (room[ROOM_TARGET] == INT64_MIN || room[ROOM_SOURCE] == INT64_MIN) {
        return false;
    }
    return room[ROOM_SOURCE] < POOL_SPARE_BYTES || room[ROOM_TARGET] < POOL_SPARE_BYTES ||
           (room[ROOM_TARGET] - POOL_SPARE_BYTES) / MAX(setback->data_bytes, 1) < -room[ROOM_SNAPSHOTS];
}

/* `setback` has the sizes. The figures of earlier attempts count too, because the pool may still be freeing the space
 * of this one. */
static void record_lack(const struct sending *in, uint64_t member, struct space_demand pools, struct setback *setback)
{
    struct setback earlier;
    const bool has_earlier = setback_find(in->instance, member, &earlier) && earlier.former == setback->former &&
                             earlier.failure.code == STATUS_RESOURCE_EXHAUSTED;
    for (size_t i = 0; i < ROOM_FIGURES; i++) {
        setback->room[i] = has_earlier ? earlier.room[i] : INT64_MIN;
    }
    raise_figures(in, member, pools, setback);
    setback->lacks_space = true;
    setback->is_doubtful = !is_explained(setback);
    setback_store(in->instance, member, setback);
}

/* ---- the pool's reserve ---- */

/* Returns NULL if the pool lends nothing. */
static struct rpc_call *borrow_reserve(const struct transfer *transfer)
{
    const Covey__Internal__V1__PoolSpec *pool = transfer->volume.target->pool;
    ProtobufCMessage *begun = NULL;
    struct rpc_channel *channel =
        pool_is_xfs(pool) ? member_channel(the_daemon, transfer->member, ERROR_IGNORED) : NULL;
    if (channel == NULL) {
        return NULL;
    }
    struct rpc_call *call = rpc_open(channel, "covey.internal.v1.ReplicaAgent", "LendReserve", &pool->base,
                                     &(struct rpc_options){.timeout_ms = TRANSFER_MS}, ERROR_IGNORED);
    rpc_channel_unref(channel);
    if (call != NULL && rpc_recv(call, &begun, op_arena(transfer->op), ERROR_IGNORED) != STATUS_OK) {
        rpc_cancel(call);
        rpc_call_unref(call);
        return NULL;
    }
    return call;
}

static bool is_first_in_pool(const struct cramped_update *update, size_t index)
{
    for (size_t i = 0; i < index; i++) {
        if (transfer_at(update, i)->owner.pool_id == transfer_at(update, index)->owner.pool_id) {
            return false;
        }
    }
    return true;
}

/* The volumes that have arrived before the failure take space too. */
static int write_discarded(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct transfer *root = ud;
    return sql_exec(sql, err, "UPDATE volume_copies SET operation = '' WHERE operation = ?1 AND node_id = ?2", "si",
                    op_uuid(root->op), (int64_t)root->member);
}

/* The reconciler removes whatever remains. */
static void discard(const struct transfer *root)
{
    if (transfer_write(root, "discarded", write_discarded, (void *)root, ERROR_IGNORED) == STATUS_OK) {
        copies_remove_on(root->owner.uuid, root->member);
    }
}

static int fetch_with_reserve(const struct cramped_update *update, struct error *err)
{
    struct rpc_call **loans =
        (struct rpc_call **)arena_alloc(op_arena(update->root->op), transfer_count(update) * sizeof(void *));
    int status = STATUS_RESOURCE_EXHAUSTED;
    size_t count = 0;
    for (size_t i = 0; i < transfer_count(update); i++) {
        loans[count] = is_first_in_pool(update, i) ? borrow_reserve(transfer_at(update, i)) : NULL;
        count += loans[count] != NULL;
    }
    if (count > 0) {
        *err = (struct error)ERROR_INIT;
        status = update->fetch(update->ud, err);
    }
    for (size_t i = 0; i < count; i++) {
        rpc_cancel(loans[i]);
        rpc_call_unref(loans[i]);
    }
    return status;
}

int cramped_update_retry(const struct cramped_update *update, struct error *err)
{
    const struct transfer *root = update->root;
    const uint64_t member = root->member;
    if (err->code != STATUS_RESOURCE_EXHAUSTED || root->volume.target == NULL) {
        return (int)err->code;
    }
    struct setback setback = {.former = update->former != NULL ? update->former->id : 0};
    discard(root);
    /* before the long measurements, during which space may be freed */
    const struct space_demand pools = ask_pools(update->in, op_arena(root->op));
    for (size_t i = 0; i < transfer_count(update); i++) {
        const struct transfer *transfer = transfer_at(update, i);
        const VolumeSpec *former = update->former != NULL ? former_at(update, i) : NULL;
        setback.former_bytes = add_size(setback.former_bytes, former != NULL ? measure(root->op, member, former) : 0);
        setback.data_bytes = add_size(setback.data_bytes, measure(root->op, transfer->from, transfer->volume.source));
    }
    if (saving_of(&setback) >= SAVING_BYTES_MIN) {
        const int status = fetch_with_reserve(update, err);
        if (status != STATUS_RESOURCE_EXHAUSTED) {
            return status;
        }
        discard(root);
    }
    setback.failure = *err;
    record_lack(update->in, member, pools, &setback);
    return STATUS_RESOURCE_EXHAUSTED;
}

/* ---- what is known not to fit ---- */

static int64_t measure_instance(const struct sending *in)
{
    int64_t bytes = measure(in->op, in->instance->member, root_volume(in->spec, op_arena(in->op)));
    for (const struct sent_volume *one = in->volumes.items; one < in->volumes.items + in->volumes.count; one++) {
        bytes = add_size(bytes, measure(in->op, one->volume->member, one->live));
    }
    return bytes;
}

/* A replica's snapshots may share all their data with it, so only the result without them is certain. */
static int check_first_copy(const struct sending *in, uint64_t member, bool with_snapshots, struct error *err)
{
    struct arena *arena = op_arena(in->op);
    struct copied_data *data = arena_alloc(arena, (in->volumes.count + 1) * sizeof *data);
    for (size_t i = 0; i <= in->volumes.count; i++) {
        const struct volume *volume = i > 0 ? in->volumes.items[i - 1].volume : NULL;
        const VolumeSpec *live = i > 0 ? in->volumes.items[i - 1].live : root_volume(in->spec, arena);
        const int64_t pool = volume != NULL ? volume->pool_id : in->instance->pool_id;
        data[i] = (struct copied_data){.member = in->instance->member,
                                       .id = live->id,
                                       .is_disk = volume_has_disk(live),
                                       .from_pool = pool,
                                       .to_pool = pool,
                                       .instance = with_snapshots && volume == NULL ? in->instance->id : 0,
                                       .volume = with_snapshots && volume != NULL ? volume->id : 0};
    }
    return copy_space_check(data, in->volumes.count + 1, member, arena, err);
}

/* Sets `out` if the member's setback still holds. The frequent updates leave the measuring to that of each minute. */
static bool has_failed_before(const struct sending *in, uint64_t member, struct setback *out)
{
    const struct replica *former = sending_replica_on(in, member, 0);
    if (!setback_find(in->instance, member, out) || !out->lacks_space ||
        out->former != (former != NULL ? former->id : 0)) {
        return false;
    }
    if (pace_is_between_minutes(in->op, in->instance)) {
        return true;
    }
    out->data_bytes = measure_instance(in);
    if (!raise_figures(in, member, ask_pools(in, op_arena(in->op)), out)) {
        return true;
    }
    out->lacks_space = false;
    setback_store(in->instance, member, out);
    return false;
}

static bool lacks_space(const struct sending *in, uint64_t member, struct setback *out)
{
    if (has_failed_before(in, member, out)) {
        return true;
    }
    *out = (struct setback){.failure = ERROR_INIT};
    if (sending_replica_on(in, member, 0) != NULL || check_first_copy(in, member, false, &out->failure) == STATUS_OK) {
        return false;
    }
    out->failure.code = STATUS_RESOURCE_EXHAUSTED;
    const struct space_demand pools = ask_pools(in, op_arena(in->op));
    out->data_bytes = measure_instance(in);
    record_lack(in, member, pools, out);
    return true;
}

/* Returns NULL if no further member has the space. */
static const struct replica_substitute *find_substitute(const struct sending *in)
{
    const struct replica_targets *targets = &in->targets;
    for (size_t i = 0; i < targets->substitute_count; i++) {
        const uint64_t member = targets->substitutes[i].member;
        if (!members_contain(targets->members, targets->count, member) &&
            !has_failed_before(in, member, &(struct setback){0}) &&
            check_first_copy(in, member, true, ERROR_IGNORED) == STATUS_OK) {
            return &targets->substitutes[i];
        }
    }
    return NULL;
}

/* After a substitution, the former replica is on a member that is no target, so a complete update drops it. */
bool send_space_plan(struct sending *in)
{
    bool found = false;
    for (size_t i = 0; i < in->targets.count; i++) {
        const uint64_t member = in->targets.members[i];
        struct setback setback;
        if (in->retries_setbacks) {
            setback_store(in->instance, member, NULL);
        }
        if (!members_contain(in->recipients.members, in->recipients.count, member) ||
            !lacks_space(in, member, &setback)) {
            continue;
        }
        const struct replica_substitute *substitute =
            pace_is_between_minutes(in->op, in->instance) ? NULL : find_substitute(in);
        if (substitute != NULL) {
            in->targets.members[i] = substitute->member;
            in->targets.names[i] = substitute->name;
        } else {
            in->failures[i] = setback.failure;
        }
        found = true;
    }
    return found;
}

/* ---- the former replica ---- */

struct giving_way {
    const struct sending *in;
    const struct replica *former;
    struct online_members online;
    bool is_replaceable; /* a new copy would hold all that the former replica has to have, in less space */
};

/* A new copy would share no data with the snapshots that stay, and might not fit. */
static bool has_snapshots(const struct replica_assessment *assessment, uint64_t member)
{
    bool found = false;
    for (size_t i = 0; i < assessment->row_count; i++) {
        found = found || (assessment->rows[i].member == member && assessment->rows[i].snapshot != 0);
    }
    for (size_t i = 0; i < assessment->parts.count; i++) {
        const struct replica_part *part = &assessment->parts.items[i];
        found = found || (part->member == member && part->kind == PART_SNAPSHOT);
    }
    return found;
}

/* A replica in a full pool cannot fail over, but its data is sound, and a promotion can use it. */
static bool can_stand_in(const struct replica_assessment *assessment, const struct replica_status *other,
                         const struct replica_status *former)
{
    const struct placement_member *member = placement_member_of(&assessment->place, other->replica->member);
    const bool is_only_full = member->verdict == VERDICT_UNFIT && member->fit.cause == FIT_POOL_FULL;
    return other != former && !other->faulty && other->replica->state == REPLICA_GOOD &&
           !replica_exceeds(former->replica, other->replica->lineage) &&
           (other->problem == NULL || (is_only_full && former->problem != NULL));
}

/* The second of two equal replicas finds no other one in its write, and stays. */
static int write_given_way(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    struct giving_way *way = ud;
    const struct replica *former = way->former;
    struct op *op = way->in->op;
    struct instance *instance = NULL;
    struct replica_assessment assessment;
    if (instance_load_id(sql, former->instance, op_arena(op), &instance, err) != STATUS_OK ||
        replicas_assess(sql, instance, &way->online, NULL, op_arena(op), &assessment, err) != STATUS_OK ||
        replica_check_unused(sql, op, instance_uuid(instance), former->member, err) != STATUS_OK) {
        return (int)err->code;
    }
    const struct replica_status *own = replica_status_on(&assessment, former->member);
    way->is_replaceable = own != NULL && str_eq(own->replica->volume, former->volume) &&
                          own->replica->state != REPLICA_HELD && !has_snapshots(&assessment, former->member);
    for (size_t i = 0; i < assessment.count && way->is_replaceable; i++) {
        if (can_stand_in(&assessment, &assessment.items[i], own)) {
            return replicas_drop(sql, &(struct replica_filter){.instance = instance->id, .member = former->member},
                                 err);
        }
    }
    return error_set(err, STATUS_FAILED_PRECONDITION, "The replica is still needed");
}

static bool give_way(struct giving_way *way)
{
    const struct sending *in = way->in;
    const uint64_t member = way->former->member;
    const char *step = arena_printf(op_arena(in->op), "given-way-%s", way->former->volume);
    online_members(&way->online, op_arena(in->op));
    if (!in->turn->is_held || replica_transfer_runs(in->turn->uuid, member) ||
        last_contents_check_member(&in->contents, member, ERROR_IGNORED) != STATUS_OK ||
        op_write(in->op, step, write_given_way, way, NULL, ERROR_IGNORED) != STATUS_OK) {
        return false;
    }
    log_info("replicas.space", "volume=%s text=\"the replica gives way to a smaller one\"", way->former->volume);
    setback_store(in->instance, member, NULL);
    copies_remove_on(in->turn->uuid, member);
    return true;
}

static void advise(const struct giving_way *way, int64_t saved_bytes, struct error *err)
{
    const struct instance *instance = way->in->instance;
    struct arena *arena = op_arena(way->in->op);
    const char *renewal = "";
    if (way->is_replaceable && way->in->targets.wanted == 1 && saved_bytes >= ADVISED_BYTES_MIN) {
        const char *object = arena_printf(arena, "%s%s", instance->name, project_option(instance->project, arena));
        renewal =
            arena_printf(arena,
                         ". Or, if %s may be without a replica for a while, run \"covey config set %s " REPLICA_MEMBERS
                         "=0\", wait until \"covey replica list %s\" shows none, and run "
                         "\"covey config set %s " REPLICA_MEMBERS "=1\"",
                         instance->name, object, object, object);
    } else if (way->is_replaceable && way->in->targets.wanted > 1) {
        renewal = ". Otherwise covey renews this replica as soon as another member has a usable one";
    }
    error_hint(err,
               "the instance has become smaller, but its new data needs space before the former replica can "
               "be deleted. Enlarge the pool on %s, or free other space in it%s",
               way->former->location, renewal);
}

void send_space_relieve(struct sending *in, size_t target)
{
    const uint64_t member = in->targets.members[target];
    struct error *failure = &in->failures[target];
    struct giving_way way = {.in = in, .former = sending_replica_on(in, member, 0)};
    struct setback setback;
    if (!setback_find(in->instance, member, &setback) || !setback.lacks_space) {
        return;
    }
    const bool was_tried = members_contain(in->recipients.members, in->recipients.count, member);
    if (was_tried && in->may_repeat && !pace_is_between_minutes(in->op, in->instance) && find_substitute(in) != NULL) {
        error_set(failure, STATUS_ABORTED, "The replica does not fit, and goes to another member");
        return;
    }
    if (!was_tried && way.former != NULL && saving_of(&setback) >= SAVING_BYTES_MIN) {
        setback.data_bytes = measure_instance(in); /* it may have grown since */
    }
    if (way.former == NULL || saving_of(&setback) < SAVING_BYTES_MIN) {
        error_hint(failure, "covey sends it again when there is more space, or less data");
    } else if (give_way(&way)) {
        error_set(failure, STATUS_ABORTED, "The replica on %s was deleted to make space for its update",
                  way.former->location);
    } else {
        advise(&way, saving_of(&setback), failure);
    }
}
