/* See send_space.h. */
#include "send_space.h"

#include "covey/internal/v1/replica_copies.call.h"
#include "proto/core/hint.h"
#include "send_repair.h"
#include "server/cluster/members.h"
#include "server/model/keys/project_name.h"
#include "server/model/storage/pool_fill.h"
#include "server/model/storage/volume_disks.h"
#include "server/model/storage/xfs_pools.h"
#include "server/services/pools/copy_space.h"
#include "server/services/transfer/route.h"
#include "server/services/volumes/replica_exact.h"
#include "usability.h"

typedef Covey__Internal__V1__VolumeSpec VolumeSpec;

enum {
    SAVING_BYTES_MIN = 1 << 20, /* equal files can take different amounts of space */
    ADVISED_BYTES_MIN =
        POOL_SPARE_BYTES + (16 << 20), /* with this saving, a new replica fits in place of the former one */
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

/* Returns by how much the new copy is smaller than the former one, or 0 if that is not known. */
static int64_t measure_saving(const struct cramped_update *update)
{
    int64_t saved_bytes = 0;
    for (size_t i = 0; i < transfer_count(update); i++) {
        const struct transfer *transfer = transfer_at(update, i);
        const VolumeSpec *former = former_at(update, i);
        const int64_t before = former != NULL ? measure(transfer->op, transfer->member, former) : 0;
        const int64_t after = measure(transfer->op, transfer->from, transfer->volume.source);
        if (before < 0 || after < 0) {
            return 0;
        }
        saved_bytes += before - after;
    }
    return saved_bytes;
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

static int send_with_reserve(const struct cramped_update *update, struct error *err)
{
    const struct transfer *root = update->root;
    struct rpc_call **loans =
        (struct rpc_call **)arena_alloc(op_arena(root->op), transfer_count(update) * sizeof(void *));
    const int former_failure = (int)err->code;
    size_t count = 0;
    for (size_t i = 0; i < transfer_count(update); i++) {
        loans[count] = is_first_in_pool(update, i) ? borrow_reserve(transfer_at(update, i)) : NULL;
        count += loans[count] != NULL;
    }
    if (count == 0) {
        return former_failure;
    }
    *err = (struct error)ERROR_INIT;
    int status = transfer_write(root, "discarded", write_discarded, (void *)root, err);
    if (status == STATUS_OK) {
        copies_remove_on(root->owner.uuid, root->member);
        status = update->send(update->ud, root->member, err);
    }
    for (size_t i = 0; i < count; i++) {
        rpc_cancel(loans[i]);
        rpc_call_unref(loans[i]);
    }
    return status;
}

/* ---- the former replica ---- */

struct giving_way {
    const struct cramped_update *update;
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

static bool is_superseded(const struct replica_assessment *assessment, const struct replica *former)
{
    for (const struct replica_status *one = assessment->items; one < assessment->items + assessment->count; one++) {
        if (one->replica->member != former->member && one->problem == NULL && one->replica->state == REPLICA_GOOD &&
            !replica_exceeds(former, one->replica->lineage) && replica_exceeds(one->replica, former->lineage)) {
            return true;
        }
    }
    return false;
}

static int write_given_way(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    struct giving_way *in = ud;
    const struct replica *former = in->update->former;
    struct op *op = in->update->root->op;
    struct instance *instance = NULL;
    struct replica_assessment assessment;
    if (instance_load_id(sql, former->instance, op_arena(op), &instance, err) != STATUS_OK ||
        replicas_assess(sql, instance, &in->online, NULL, op_arena(op), &assessment, err) != STATUS_OK ||
        replica_check_unused(sql, op, instance_uuid(instance), former->member, err) != STATUS_OK) {
        return (int)err->code;
    }
    in->is_replaceable = former->state != REPLICA_HELD && !has_snapshots(&assessment, former->member);
    if (!in->is_replaceable || !is_superseded(&assessment, former)) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "The replica is still needed");
    }
    return replicas_drop(sql, &(struct replica_filter){.instance = former->instance, .member = former->member}, err);
}

static bool give_way(struct giving_way *in)
{
    const struct transfer *root = in->update->root;
    online_members(&in->online, op_arena(root->op));
    if (transfer_write(root, "given-way", write_given_way, in, ERROR_IGNORED) != STATUS_OK) {
        return false;
    }
    log_info("replicas.space", "volume=%s text=\"the replica gives way to a smaller one\"", in->update->former->volume);
    copies_remove_on(root->owner.uuid, root->member);
    return true;
}

/* ---- another member ---- */

static bool fits_on(const struct cramped_update *update, uint64_t member)
{
    struct arena *arena = op_arena(update->root->op);
    struct copied_data *data = arena_alloc(arena, transfer_count(update) * sizeof *data);
    for (size_t i = 0; i < transfer_count(update); i++) {
        const struct transfer *transfer = transfer_at(update, i);
        data[i] = (struct copied_data){.member = transfer->from,
                                       .id = transfer->volume.source->id,
                                       .is_disk = volume_has_disk(transfer->volume.source),
                                       .from_pool = transfer->owner.pool_id,
                                       .to_pool = transfer->owner.pool_id,
                                       .instance = i == 0 ? update->instance->id : 0,
                                       .volume = i > 0 ? update->volumes->items[i - 1].volume->id : 0};
    }
    return copy_space_check(data, transfer_count(update), member, arena, ERROR_IGNORED) == STATUS_OK;
}

/* The former replica is then on a member that is no target, so a complete update drops it. */
static int send_to_substitute(const struct cramped_update *update, struct error *err)
{
    struct replica_targets *targets = update->targets;
    const uint64_t substitute = targets->substitute;
    struct error why = ERROR_INIT;
    const int former_failure = (int)err->code;
    if (substitute == 0 || !fits_on(update, substitute)) {
        return former_failure;
    }
    targets->substitute = 0;
    if (update->send(update->ud, substitute, &why) != STATUS_OK) {
        log_info("replicas.space", "member=%s error=\"%s\"", targets->substitute_name, why.text);
        if (transfer_will_resume(&why) || why.code == STATUS_CANCELLED || why.code == STATUS_ABORTED) {
            *err = why;
        }
        return (int)err->code;
    }
    for (size_t i = 0; i < targets->count; i++) {
        if (targets->members[i] == update->former->member) {
            targets->members[i] = substitute;
            targets->names[i] = targets->substitute_name;
        }
    }
    *err = (struct error)ERROR_INIT;
    return STATUS_OK;
}

/* ---- all steps ---- */

static int advise(const struct giving_way *in, int64_t saved_bytes, struct error *err)
{
    const struct instance *instance = in->update->instance;
    struct arena *arena = op_arena(in->update->root->op);
    const char *renewal = "";
    if (in->is_replaceable && in->update->targets->wanted == 1 && saved_bytes >= ADVISED_BYTES_MIN) {
        const char *object = arena_printf(arena, "%s%s", instance->name, project_option(instance->project, arena));
        renewal =
            arena_printf(arena,
                         ". Or, if %s may be without a replica for a while, run \"covey config set %s " REPLICA_MEMBERS
                         "=0\", wait until \"covey replica list %s\" shows none, and run "
                         "\"covey config set %s " REPLICA_MEMBERS "=1\"",
                         instance->name, object, object, object);
    }
    return error_hint(err,
                      "the instance has become smaller, but its new data needs space before the former replica can "
                      "be deleted. Enlarge the pool on %s, or free other space in it%s",
                      in->update->former->location, renewal);
}

int cramped_update_retry(const struct cramped_update *update, struct error *err)
{
    if (err->code != STATUS_RESOURCE_EXHAUSTED || update->former == NULL || update->root->volume.target == NULL) {
        return (int)err->code;
    }
    const int64_t saved_bytes = measure_saving(update);
    if (saved_bytes < SAVING_BYTES_MIN) {
        return send_to_substitute(update, err);
    }
    int status = send_with_reserve(update, err);
    if (status != STATUS_RESOURCE_EXHAUSTED) {
        return status;
    }
    struct giving_way in = {.update = update};
    if (give_way(&in)) {
        *err = (struct error)ERROR_INIT;
        return error_set(err, STATUS_ABORTED, "The replica on %s was deleted to make space for its update",
                         update->former->location);
    }
    status = send_to_substitute(update, err);
    return status == STATUS_RESOURCE_EXHAUSTED ? advise(&in, saved_bytes, err) : status;
}
