/* The transfers of a replica update; see sending.h. Each member fetches the data on a branch of the operation. The
 * operation's own thread stores each result, in its turn. */
#include "sending.h"

#include "pace.h"
#include "send_description.h"
#include "send_repair.h"
#include "send_space.h"
#include "server/cluster/agents.h"
#include "server/core/operations/branch.h"
#include "server/core/operations/interrupt.h"
#include "server/services/instances/move/root_transfer.h"
#include "server/services/transfer/unsearched.h"
#include "server/services/volumes/replica_exact.h"
#include "setbacks.h"
#include <semaphore.h>
#include <stdatomic.h>

typedef Covey__Internal__V1__InstanceSpec InstanceSpec;
typedef Covey__Internal__V1__VolumeSpec VolumeSpec;

enum { /* for the other members, after one has finished; then the update passes its turn */
       PATIENCE_MS = 5000,
       PACED_PATIENCE_MS = 250,
};

/* The transfer to one member. It belongs to the branch until `has_ended`. */
struct arriving {
    const struct sending *in;
    size_t target; /* its index */
    struct op_branch *branch;
    struct op *op; /* of that branch */
    sem_t *ends;
    atomic_bool has_ended;
    struct error failure;

    struct transfer transfer;
    struct sent_volumes volumes;
    struct instance there;
    const struct replica *former; /* of the root volume, or NULL */
    bool repairs;                 /* the former one is not exact, or the request distrusts it */
    struct replica_date date;
    struct hung_targets hung;
    struct replica_targets targets; /* for `hung` */
};

/* ---- the rows ---- */

/* The search after a recovery may find that the former replica is none. */
static int check_former(struct sql *sql, const struct arriving *to, struct error *err)
{
    int64_t rows = 1;
    if (unsearched_check_replica(sql, to->there.id, to->there.member, err) != STATUS_OK ||
        (to->former != NULL && sql_get_int(sql, &rows, err, "SELECT count(*) FROM instances_replicas WHERE id = ?1",
                                           "i", to->former->id) != STATUS_OK)) {
        return (int)err->code;
    }
    return rows > 0 ? STATUS_OK : error_set(err, STATUS_ABORTED, "The former replica was dropped meanwhile");
}

static int write_begin(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    struct arriving *to = ud;
    const struct sending *in = to->in;
    struct transfer *transfer = &to->transfer;
    struct arena *arena = op_arena(to->op);
    InstanceSpec *spec = NULL;
    struct instance *now = NULL; /* nothing is sent for a deleted instance */
    bool trusted = false;
    if (instance_load_id(sql, in->instance->id, arena, &now, err) != STATUS_OK ||
        check_former(sql, to, err) != STATUS_OK || replica_is_exact(sql, to->former, &trusted, err) != STATUS_OK ||
        instance_agent_spec(sql, &to->there, arena, &spec, err) != STATUS_OK ||
        transfer_from_member(sql, transfer, in->instance->member, snapshot_volume(in->source, in->spec, arena), err) !=
            STATUS_OK) {
        return (int)err->code;
    }
    /* The host knows a replica by a name that no instance can have. */
    spec->project = (char *)default_project;
    spec->name = arena_printf(arena, REPLICA_NAME_PREFIX "%s", transfer->id);
    const struct copy_owner owner = {instance_uuid(&to->there), spec->project, spec->name, to->there.pool_id};
    transfer_to_root(transfer, to->there.member, owner, spec, root_volume(spec, arena));
    transfer->like = to->former != NULL ? replica_volume(transfer, to->former->volume) : NULL;
    transfer->compare = to->repairs = !trusted || replica_predates_evidence(to->former) || in->request->read_all;
    transfer->keep_base = true;
    for (size_t i = 0; i < in->snapshot_count; i++) {
        if (sending_replica_on(in, to->there.member, in->snapshots[i].id) == NULL) {
            transfer_add_snapshot(transfer, root_transfer_snapshot(&in->snapshots[i], in->spec, arena));
        }
    }
    if (transfer_record(sql, transfer, err) != STATUS_OK) {
        return (int)err->code;
    }
    return sent_volumes_begin(sql, &to->volumes, to->there.member, err);
}

static int insert_replica(struct sql *sql, const struct arriving *to, const struct transfer_part *part,
                          struct error *err)
{
    const struct replica row = {.instance = to->there.id,
                                .snapshot = part->row,
                                .member = to->there.member,
                                .pool_id = to->there.pool_id,
                                .volume = part->target->id,
                                .lineage = to->in->lineage,
                                .taken_ns = to->date.taken_ns,
                                .ahead_ns = to->date.ahead_ns,
                                .rest_mark = to->date.rest_mark,
                                .fingerprint = to->in->idle.fingerprint,
                                .empty_parts = to->in->contents.empty_parts,
                                .consistency = part->row == 0 ? to->in->consistency : ""};
    return replica_insert(sql, &row, true, err);
}

/* Drops the member's former root, and whatever it has in another pool. */
static int drop_former(struct sql *sql, const struct arriving *to, struct error *err)
{
    int status = replica_check_unused(sql, to->in->op, instance_uuid(&to->there), to->there.member, err);
    for (size_t i = 0; i < to->in->replica_count && status == STATUS_OK; i++) {
        const struct replica *one = &to->in->replicas[i];
        if (one->member == to->there.member && (one->snapshot == 0 || one->pool_id != to->there.pool_id)) {
            status = replicas_drop(sql, &(struct replica_filter){.id = one->id}, err);
        }
    }
    return status;
}

/* The parts of the former replica are orphans now, and so is the snapshot that only it was made from. */
static int store_parts(struct sql *sql, const struct arriving *to, struct error *err)
{
    const struct sending *in = to->in;
    const struct replica_part root = {.instance = in->instance->id,
                                      .kind = PART_SOURCE,
                                      .member = in->instance->member,
                                      .pool_id = in->instance->pool_id,
                                      .volume = in->source,
                                      .taken_ns = to->date.taken_ns};
    if (sent_volumes_arrived(sql, &to->volumes, to->date.taken_ns, err) != STATUS_OK ||
        replica_source_keep(sql, in->spec->pool, &root, err) != STATUS_OK ||
        sent_volumes_keep_sources(sql, &to->volumes, to->date.taken_ns, err) != STATUS_OK) {
        return (int)err->code;
    }
    return replica_parts_drop_orphans(sql, in->instance->id, err);
}

/* A verification may have run since the update has passed its turn. */
static int check_undoubted(struct sql *sql, const struct arriving *to, struct error *err)
{
    int64_t count = 0;
    if (sql_get_int(sql, &count, err,
                    "SELECT count(*) FROM instances_replicas WHERE instance_id = ?1"
                    " AND ((state = ?2 AND NOT ?3) OR (state = ?4 AND node_id = ?5 AND NOT ?6))",
                    "iioiio", to->there.id, (int64_t)REPLICA_HELD, (bool)to->in->request->read_all,
                    (int64_t)REPLICA_DAMAGED, (int64_t)to->there.member, to->repairs) != STATUS_OK) {
        return (int)err->code;
    }
    return count == 0 ? STATUS_OK : error_set(err, STATUS_ABORTED, "A replica has failed its verification meanwhile");
}

/* The replicas that have arrived earlier may have got a new date since, because the instance is idle. */
static int choose_date(struct sql *sql, struct arriving *to, struct error *err)
{
    to->date = to->in->date;
    struct sql_stmt *row = sql_query(sql,
                                     "SELECT taken_date, ahead, rest_mark FROM instances_replicas"
                                     " WHERE instance_id = ?1 AND snapshot_id = 0 AND lineage = ?2 AND taken_date > ?3",
                                     "isi", to->there.id, to->in->lineage, to->date.taken_ns);
    if (sql_next(row)) {
        to->date.taken_ns = sql_int(row, 0);
        to->date.ahead_ns = sql_int(row, 1);
        to->date.rest_mark = sql_int(row, 2);
    }
    return sql_done(row, err);
}

static int write_arrived(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    struct arriving *to = ud;
    const struct transfer *transfer = &to->transfer;
    struct instance *now = NULL;
    if (instance_load_id(sql, to->there.id, op_arena(transfer->op), &now, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (replicas_wanted(now) == 0 || sending_has_moved(to->in, now)) {
        return error_set(err, STATUS_ABORTED, "The instance was changed meanwhile");
    }
    if (replica_date_check(sql, now, &to->in->date, err) != STATUS_OK || check_undoubted(sql, to, err) != STATUS_OK ||
        choose_date(sql, to, err) != STATUS_OK || drop_former(sql, to, err) != STATUS_OK ||
        transfer_claim(sql, transfer, err) != STATUS_OK ||
        insert_replica(sql, to, &transfer->volume, err) != STATUS_OK ||
        source_places_record(sql, transfer->volume.target->id, to->in->sources, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < transfer->snapshot_count; i++) {
        if (insert_replica(sql, to, &transfer->snapshots[i], err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return store_parts(sql, to, err);
}

/* ---- the branch ---- */

static int fetch_root(struct transfer *transfer, struct error *err)
{
    const bool is_first = transfer->like == NULL;
    if (replica_fetch(transfer, err) != STATUS_OK) {
        return (int)err->code;
    }
    /* Without a former root the host has prepared a container, which a replica must not have. */
    return is_first ? agent_forget_instance(to_agent_as_leader(transfer->member, op_arena(transfer->op), 0),
                                            transfer->instance, NULL, err)
                    : STATUS_OK;
}

static int repair_snapshots(const struct arriving *to, struct error *err)
{
    const struct sending *in = to->in;
    for (size_t i = 0; i < in->snapshot_count && to->repairs; i++) {
        const struct replica *copy = sending_replica_on(in, to->there.member, in->snapshots[i].id);
        VolumeSpec *source = snapshot_volume(in->snapshots[i].volume, in->spec, op_arena(to->op));
        if (copy != NULL && replica_repair_snapshot(&to->transfer, source, copy->volume, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

static int fetch(void *ud, struct error *err)
{
    struct arriving *to = ud;
    transfer_init(&to->transfer, to->op);
    to->there.volume = to->transfer.id;
    if (transfer_write(&to->transfer, "coming", write_begin, to, err) != STATUS_OK) {
        to->transfer.volume.target = NULL; /* the member is not the cause */
        return (int)err->code;
    }
    if (repair_snapshots(to, err) != STATUS_OK || fetch_root(&to->transfer, err) != STATUS_OK) {
        return (int)err->code;
    }
    return sent_volumes_fetch(&to->volumes, to->repairs, err);
}

static int fetch_and_describe(struct arriving *to, struct error *err)
{
    const struct sending *in = to->in;
    const struct cramped_update update = {in, to->former, &to->transfer, &to->volumes, fetch, to};
    if (last_contents_check_member(&in->contents, to->there.member, err) != STATUS_OK ||
        (fetch(to, err) != STATUS_OK && cramped_update_retry(&update, err) != STATUS_OK)) {
        return (int)err->code;
    }
    crash_point("replica:fetched");
    if (source_hold_check(&in->hold, op_arena(to->op), err) != STATUS_OK ||
        sending_require_lease(in, op_arena(to->op), err) != STATUS_OK || op_check_cancelled(to->op, err) != STATUS_OK) {
        return (int)err->code;
    }
    replica_describe(&(struct fetched_replica){.instance = in->instance,
                                               .snapshots = in->snapshots,
                                               .snapshot_count = in->snapshot_count,
                                               .former = in->replicas,
                                               .former_count = in->replica_count,
                                               .root = &to->transfer,
                                               .volumes = &to->volumes,
                                               .lineage = in->lineage,
                                               .taken_ns = in->date.taken_ns,
                                               .ahead_ns = in->date.ahead_ns,
                                               .consistency = in->consistency});
    return STATUS_OK;
}

static void run_branch(struct op *branch, void *ud)
{
    struct arriving *to = ud;
    to->op = to->volumes.op = branch;
    hung_targets_watch(&to->hung);
    fetch_and_describe(to, &to->failure);
    hung_targets_unwatch();
    atomic_store(&to->has_ended, true);
    sem_post(to->ends);
}

/* ---- the operation's thread ---- */

static int start(struct sending *in, size_t target, sem_t *ends, struct arriving *to, struct error *err)
{
    const uint64_t member = in->targets.members[target];
    *to = (struct arriving){.in = in,
                            .target = target,
                            .ends = ends,
                            .failure = ERROR_INIT,
                            .volumes = in->volumes,
                            .there = *in->instance,
                            .former = sending_replica_on(in, member, 0),
                            .hung = in->hung,
                            .targets = in->targets};
    to->there.member = member;
    to->volumes.items =
        arena_memdup(op_arena(in->op), in->volumes.items, (in->volumes.count + 1) * sizeof *in->volumes.items);
    to->hung.volumes = &to->volumes;
    to->hung.targets = &to->targets;
    if (replica_transfer_begin(in->turn->uuid, member, err) != STATUS_OK) {
        return (int)err->code;
    }
    const int status = op_branch_start(in->op, run_branch, to, &to->branch, err);
    if (status != STATUS_OK) {
        replica_transfer_end(in->turn->uuid, member);
    }
    return status;
}

static void finish(struct sending *in, struct arriving *to)
{
    struct error *failure = &in->failures[to->target];
    const uint64_t member = to->there.member;
    if (replica_turn_take(in->turn, failure) == STATUS_OK) {
        *failure = to->failure;
    }
    if (failure->code == STATUS_OK &&
        transfer_write(&to->transfer, "arrived", write_arrived, to, failure) == STATUS_OK) {
        setback_store(in->instance, member, NULL);
        in->is_updated |= to->target < in->targets.suitable_count;
    }
    hung_targets_adopt(&in->hung, &to->hung, member);
    op_branch_destroy(to->branch);
    to->branch = NULL;
    replica_transfer_end(in->turn->uuid, member);
}

static struct arriving *find_ended(struct arriving *all, size_t count)
{
    for (struct arriving *to = all; to < all + count; to++) {
        if (to->branch != NULL && atomic_load(&to->has_ended)) {
            return to;
        }
    }
    return NULL;
}

/* A frozen instance has nothing new for the other members. */
static void pass_turn(struct sending *in)
{
    if (in->turn->is_held && in->hold.call == NULL) {
        replica_turn_pass(in->turn, in->is_updated);
        if (in->turn->is_passed) {
            in->has_passed = true;
            hung_targets_remove_copies(&in->hung);
        }
    }
}

void sending_serve_members(struct sending *in)
{
    struct arriving *all = arena_alloc(op_arena(in->op), in->targets.count * sizeof *all);
    size_t count = 0;
    sem_t ends;
    sem_init(&ends, 0, 0);
    for (size_t i = 0; i < in->targets.count; i++) {
        if (members_contain(in->recipients.members, in->recipients.count, in->targets.members[i]) &&
            start(in, i, &ends, &all[count], &in->failures[i]) == STATUS_OK) {
            count++;
        }
    }
    const int64_t patience_ms = pace_accepted_s(in->instance) > 0 ? PACED_PATIENCE_MS : PATIENCE_MS;
    for (size_t left = count; left > 0;) {
        struct timespec until;
        time_deadline(&until, patience_ms);
        struct arriving *ended = find_ended(all, count);
        if (ended != NULL) {
            finish(in, ended);
            left--;
        } else if (sem_clockwait(&ends, CLOCK_MONOTONIC, &until) != 0 && left < count) {
            pass_turn(in);
        }
    }
    sem_destroy(&ends);
}
