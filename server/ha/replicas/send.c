/* Creates replicas. The instance's member takes hidden snapshots of the root and of the volumes that follow
 * (send_volumes.h). Each member that is to have a replica fetches them as differences to its former replica, together
 * with the snapshots that it lacks. One write per member replaces the former replica. On btrfs, ZFS and XFS the hidden
 * snapshots stay as long as a replica was made from them, because the next update is the difference to them.
 * An update that has nothing to send only advances the dates (idle.h). A repeated run discards what the earlier one
 * has fetched. Thread: an operation's. */
#include "replicas.h"

#include "hung_targets.h"
#include "idle.h"
#include "last_contents.h"
#include "lost_replicas.h"
#include "pace.h"
#include "proto/rpc/account.h"
#include "send_description.h"
#include "send_hold.h"
#include "send_place.h"
#include "send_repair.h"
#include "send_space.h"
#include "send_volumes.h"
#include "server/agent/system/conditions.h"
#include "server/cluster/agents.h"
#include "server/cluster/members.h"
#include "server/core/base/routine.h"
#include "server/core/operations/interrupt.h"
#include "server/core/warnings/warnings.h"
#include "server/model/culprits.h"
#include "server/services/instances/boot/boot.h"
#include "server/services/instances/move/replica_swap.h"
#include "server/services/instances/move/root_transfer.h"
#include "server/services/transfer/route.h"
#include "server/services/transfer/unsearched.h"
#include "server/services/volumes/lineages.h"
#include "server/services/volumes/replica_exact.h"
#include "verify.h"
#include <stdlib.h>
#include <string.h>

typedef Covey__Internal__V1__InstanceSpec InstanceSpec;
typedef Covey__Internal__V1__VolumeSpec VolumeSpec;

enum {
    GUARD_MS = 10000,
    ATTEMPTS_MAX = 6, /* of an update whose instance changes each time; one move can cost two */
};

struct sending {
    struct op *op;
    const Covey__V1__InstanceReplicasRequest *request;
    const char *uuid; /* of the instance whose lock the update has */
    struct online_members online;
    struct instance *instance;
    InstanceSpec *spec;
    struct snapshot *snapshots; /* those that users see */
    size_t snapshot_count;
    struct replica *replicas; /* the existing ones */
    size_t replica_count;
    struct replica_targets targets;
    struct hung_targets hung;
    struct idle_check idle;
    struct last_contents contents;
    char source[37]; /* the snapshot that is sent */
    struct replica_date date;
    const char *lineage; /* of that snapshot */
    struct replica_sources sources;
    const char *consistency;
    struct sent_volumes volumes;
    Covey__Internal__V1__SnapshotVolumeRequest snapshot;
    struct job *job;
    struct source_hold hold; /* while it lasts, so does the job */
    bool sources_kept;       /* a replica was stored, and with it the hidden snapshots */
    const char *culprit;     /* of the failure on a target, or NULL; see struct condition */
    bool has_foreign;        /* a replica from which the instance is not known to descend */
    bool may_repeat;
    bool repeat; /* it has failed, because another operation has changed the instance */
};

/* The transfer to one member. */
struct arriving {
    struct transfer transfer;
    struct sending *in;
    struct instance there;
    const struct replica *former; /* of the root volume, or NULL */
    bool repairs;                 /* the former one is not exact, or the request distrusts it */
};

/* ---- the state ---- */

static int read_snapshots(struct sql *sql, void *ud, struct error *err)
{
    struct sending *in = ud;
    const struct snapshot_filter complete = {.instance = in->instance->id, .operation = ""};
    if (snapshots_load(sql, &complete, op_arena(in->op), &in->snapshots, &in->snapshot_count, err) != STATUS_OK) {
        return (int)err->code;
    }
    return sent_volumes_load_snapshots(sql, &in->volumes, err);
}

static int read_state(struct sql *sql, void *ud, struct error *err)
{
    struct sending *in = ud;
    struct arena *arena = op_arena(in->op);
    if (instance_load(sql, in->request->project, in->request->instance, arena, &in->instance, err) != STATUS_OK ||
        instance_agent_spec(sql, in->instance, arena, &in->spec, err) != STATUS_OK) {
        return (int)err->code;
    }
    const struct instance *instance = in->instance;
    if (!str_eq(instance_uuid(instance), in->uuid)) {
        return error_set(err, STATUS_ABORTED, "Another instance has taken the name meanwhile");
    }
    const struct replica_filter replicas = {.instance = instance->id};
    const char *own = NULL;
    if (lineage_load(sql, instance->id, arena, &own, err) != STATUS_OK ||
        replicas_load(sql, &replicas, arena, &in->replicas, &in->replica_count, err) != STATUS_OK ||
        sent_volumes_load(sql, in->op, instance, &in->volumes, err) != STATUS_OK ||
        read_snapshots(sql, in, err) != STATUS_OK ||
        replica_targets_choose(sql, instance, &in->online, arena, &in->targets, err) != STATUS_OK) {
        return (int)err->code;
    }
    in->has_foreign = false;
    for (size_t i = 0; i < in->replica_count; i++) {
        in->has_foreign |= in->replicas[i].snapshot == 0 && replica_exceeds(&in->replicas[i], own);
    }
    return idle_check_load(sql, instance, &in->online, &in->targets, arena, &in->idle, err);
}

/* ---- the source ---- */

/* From now on, the instance's member runs it only under a lease, whose end a failover can wait for. */
static int require_lease(const struct sending *in, struct error *err)
{
    const struct rpc_options options = {.timeout_ms = GUARD_MS};
    Covey__Internal__V1__ReplicatedInstance request = COVEY__INTERNAL__V1__REPLICATED_INSTANCE__INIT;
    ProtobufCMessage *answer = NULL;
    if (boot_withdraw(in->instance, err) != STATUS_OK) {
        return (int)err->code;
    }
    struct rpc_channel *channel = member_channel(the_daemon, in->instance->member, err);
    if (channel == NULL) {
        return (int)err->code;
    }
    request.project = (char *)in->instance->project;
    request.name = (char *)in->instance->name;
    const int status = rpc_unary(channel, "covey.internal.v1.Replicas", "GuardInstance", &request.base, &answer,
                                 op_arena(in->op), &options, err);
    rpc_channel_unref(channel);
    return status;
}

static int write_forget(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct sending *in = ud;
    return sql_exec(sql, err, "UPDATE volume_copies SET operation = '' WHERE operation = ?1", "s", op_uuid(in->op));
}

static int write_source(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    struct sending *in = ud;
    if (write_forget(sql, ud, result, err) != STATUS_OK || /* discards the volumes of an earlier run */
        lineage_take(sql, in->instance->id, op_arena(in->op), &in->lineage, err) != STATUS_OK ||
        copy_add(sql, instance_owner(in->instance), VOLUME_SNAPSHOT, in->instance->member, in->source, op_uuid(in->op),
                 err) != STATUS_OK) {
        return (int)err->code;
    }
    return sent_volumes_record_sources(sql, &in->volumes, err);
}

/* The key contains the snapshot's ID, so every run performs the step again. */
static int write_step(struct sending *in, const char *step, db_write_fn fn, struct error *err)
{
    return op_write(in->op, arena_printf(op_arena(in->op), "%s-%s", step, in->source), fn, in, NULL, err);
}

static bool has_moved(const struct instance *before, const struct instance *now)
{
    return now->member != before->member || now->pool_id != before->pool_id || !str_eq(now->volume, before->volume);
}

/* The job before may have given the instance another root, or other volumes. */
static int read_root(struct sql *sql, void *ud, struct error *err)
{
    struct sending *in = ud;
    struct arena *arena = op_arena(in->op);
    const struct instance *before = in->instance;
    struct instance *now = NULL;
    if (instance_load_id(sql, before->id, arena, &now, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (has_moved(before, now)) {
        return error_set(err, STATUS_ABORTED, "The instance was moved meanwhile");
    }
    in->instance = now;
    if (sent_volumes_check(sql, &in->volumes, now, err) != STATUS_OK ||
        replica_date_next(sql, now, &in->date, err) != STATUS_OK) {
        return (int)err->code;
    }
    return instance_agent_spec(sql, now, arena, &in->spec, err);
}

static int snapshot_locked(struct sending *in, struct error *err)
{
    struct arena *arena = op_arena(in->op);
    Covey__Internal__V1__SnapshotVolumeRequest *request = &in->snapshot;
    covey__internal__v1__snapshot_volume_request__init(request);
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_root, in, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    request->volume = root_volume(in->spec, arena);
    request->snapshot = snapshot_volume(in->source, in->spec, arena);
    request->skips_guest = pace_skips_guest(in->op, in->instance);
    /* keep_last_contents() deals with an emptied root. */
    if (replica_check_source(in->op, in->instance->member, request->volume, true, err) != STATUS_OK) {
        return (int)err->code;
    }
    sent_volumes_add_to(&in->volumes, request);
    Covey__Internal__V1__SnapshotVolumeResponse *taken = NULL;
    const int64_t timeout_ms = request->volume->machine ? TRANSFER_MS : INSTANCE_CREATE_MS; /* it keeps running */
    if (source_hold_begin(&in->hold, in->instance->member, request, arena, &taken, err) != STATUS_OK ||
        (in->hold.call == NULL &&
         agent_snapshot_volume(to_agent_until_cancelled(in->op, in->instance->member, timeout_ms), request, &taken,
                               err) != STATUS_OK)) {
        return (int)err->code;
    }
    in->consistency = taken->consistency;
    if (!str_empty(in->consistency)) {
        op_set_metadata(in->op, "consistency", json_string(in->consistency));
    }
    return STATUS_OK;
}

/* Returns ABORTED when the volume is free, because the job that had it has probably changed it. */
static int wait_for_volume(struct job_claim busy, struct error *err)
{
    struct job_request request = {.claims = &busy, .count = 1, .wait = JOB_WAIT_AUTOMATIC};
    AUTO(job_end) struct job *job = NULL;
    if (job_begin(&request, &job, err) != STATUS_OK) {
        return (int)err->code;
    }
    return error_set(err, STATUS_ABORTED, "The instance's volumes were changed meanwhile");
}

/* Claims the instance and its volumes. Other requests for the instance would queue behind a job that waited for both,
 * and a volume can be busy for hours. */
static int begin_job(struct sending *in, struct error *err)
{
    struct job *turn = NULL;
    if (job_begin_one(JOB_REPLICATE, in->instance->id, JOB_WAIT_AUTOMATIC, &turn, err) != STATUS_OK) {
        return (int)err->code;
    }
    struct job_request request = {.wait = JOB_WAIT_NONE, .within = turn};
    job_request_add(&request, (struct job_claim){.kind = JOB_REPLICATE, .id = in->instance->id}, op_arena(in->op));
    sent_volumes_claim(&in->volumes, &request);
    const bool is_busy = job_begin(&request, &in->job, ERROR_IGNORED) != STATUS_OK;
    job_end(&turn);
    return is_busy ? wait_for_volume(request.claims[request.refused], err) : STATUS_OK;
}

static int snapshot_source(struct sending *in, struct error *err)
{
    if (write_step(in, "source", write_source, err) != STATUS_OK || begin_job(in, err) != STATUS_OK) {
        return (int)err->code;
    }
    const int status = snapshot_locked(in, err);
    if (in->hold.call == NULL) {
        job_end(&in->job);
    }
    if (status == STATUS_OK) {
        replica_digests_record(in->instance->member, in->snapshot.snapshot, &in->volumes, in->date.taken_ns);
    }
    return status;
}

/* The snapshots that this creates reach each member together with the emptied volumes. */
static int keep_last_contents(struct sending *in, struct error *err)
{
    in->contents = (struct last_contents){.op = in->op,
                                          .instance = in->instance,
                                          .sent = &in->snapshot,
                                          .volumes = &in->volumes,
                                          .replicas = in->replicas,
                                          .replica_count = in->replica_count,
                                          .holds_instance = in->hold.call != NULL};
    if (last_contents_keep(&in->contents, err) != STATUS_OK) {
        return (int)err->code;
    }
    return in->contents.kept ? daemon_read(the_daemon, DB_LINEARIZABLE, read_snapshots, in, NULL, err) : STATUS_OK;
}

/* ---- one member ---- */

/* Ignores what is in another pool than the instance. */
static const struct replica *replica_on(const struct sending *in, uint64_t member, int64_t snapshot)
{
    for (size_t i = 0; i < in->replica_count; i++) {
        if (in->replicas[i].member == member && in->replicas[i].snapshot == snapshot &&
            in->replicas[i].pool_id == in->instance->pool_id) {
            return &in->replicas[i];
        }
    }
    return NULL;
}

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
    struct sending *in = to->in;
    struct transfer *transfer = &to->transfer;
    struct arena *arena = op_arena(in->op);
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
        if (replica_on(in, to->there.member, in->snapshots[i].id) == NULL) {
            transfer_add_snapshot(transfer, root_transfer_snapshot(&in->snapshots[i], in->spec, arena));
        }
    }
    if (transfer_record(sql, transfer, err) != STATUS_OK) {
        return (int)err->code;
    }
    return sent_volumes_begin(sql, &in->volumes, to->there.member, err);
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
                                .taken_ns = to->in->date.taken_ns,
                                .ahead_ns = to->in->date.ahead_ns,
                                .rest_mark = to->in->date.rest_mark,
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

static int keep_sources(struct sql *sql, const struct arriving *to, struct error *err)
{
    const struct sending *in = to->in;
    const struct replica_part root = {.instance = in->instance->id,
                                      .kind = PART_SOURCE,
                                      .member = in->instance->member,
                                      .pool_id = in->instance->pool_id,
                                      .volume = in->source,
                                      .taken_ns = in->date.taken_ns};
    if (replica_keeps_base(in->spec->pool) && (copy_claim(sql, in->source, op_uuid(in->op), err) != STATUS_OK ||
                                               replica_part_add(sql, &root, err) != STATUS_OK)) {
        return (int)err->code;
    }
    return sent_volumes_keep_sources(sql, &in->volumes, in->date.taken_ns, err);
}

/* The parts of the former replica are orphans now, and so is the snapshot that only it was made from. */
static int store_parts(struct sql *sql, const struct arriving *to, struct error *err)
{
    const struct sending *in = to->in;
    if (sent_volumes_arrived(sql, &in->volumes, in->date.taken_ns, err) != STATUS_OK ||
        (!in->sources_kept && keep_sources(sql, to, err) != STATUS_OK)) {
        return (int)err->code;
    }
    return replica_parts_drop_orphans(sql, in->instance->id, err);
}

static int write_arrived(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct arriving *to = ud;
    const struct transfer *transfer = &to->transfer;
    struct instance *now = NULL;
    if (instance_load_id(sql, to->there.id, op_arena(transfer->op), &now, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (replicas_wanted(now) == 0 || has_moved(to->in->instance, now)) {
        return error_set(err, STATUS_ABORTED, "The instance was changed meanwhile");
    }
    if (replica_date_check(sql, now, &to->in->date, err) != STATUS_OK || drop_former(sql, to, err) != STATUS_OK ||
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
        const struct replica *copy = replica_on(in, to->there.member, in->snapshots[i].id);
        VolumeSpec *source = snapshot_volume(in->snapshots[i].volume, in->spec, op_arena(in->op));
        if (copy != NULL && replica_repair_snapshot(&to->transfer, source, copy->volume, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

static int send_again(void *ud, uint64_t member, struct error *err);

static int send_to(struct sending *in, uint64_t member, bool makes_space, struct error *err)
{
    struct arriving to = {.in = in, .there = *in->instance, .former = replica_on(in, member, 0)};
    if (last_contents_check_member(&in->contents, member, err) != STATUS_OK) {
        return (int)err->code;
    }
    transfer_init(&to.transfer, in->op);
    to.there.member = member;
    to.there.volume = to.transfer.id;
    if (transfer_write(&to.transfer, "coming", write_begin, &to, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (repair_snapshots(&to, err) != STATUS_OK || fetch_root(&to.transfer, err) != STATUS_OK ||
        sent_volumes_fetch(&in->volumes, to.repairs, err) != STATUS_OK) {
        const struct cramped_update update = {in->instance, to.former, &to.transfer, &in->volumes, &in->targets,
                                              send_again,   in};
        return makes_space ? cramped_update_retry(&update, err) : (int)err->code;
    }
    crash_point("replica:fetched");
    if (source_hold_check(&in->hold, op_arena(in->op), err) != STATUS_OK || require_lease(in, err) != STATUS_OK ||
        op_check_cancelled(in->op, err) != STATUS_OK) {
        return (int)err->code;
    }
    replica_describe(&(struct fetched_replica){.instance = in->instance,
                                               .snapshots = in->snapshots,
                                               .snapshot_count = in->snapshot_count,
                                               .former = in->replicas,
                                               .former_count = in->replica_count,
                                               .root = &to.transfer,
                                               .volumes = &in->volumes,
                                               .lineage = in->lineage,
                                               .taken_ns = in->date.taken_ns,
                                               .ahead_ns = in->date.ahead_ns,
                                               .consistency = in->consistency});
    if (transfer_write(&to.transfer, "arrived", write_arrived, &to, err) != STATUS_OK) {
        return (int)err->code;
    }
    in->sources_kept = true;
    return STATUS_OK;
}

static int send_again(void *ud, uint64_t member, struct error *err)
{
    return send_to(ud, member, false, err);
}

/* ---- all members ---- */

static int write_surplus_dropped(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct sending *in = ud;
    int status = write_forget(sql, ud, result, err);
    if (status == STATUS_OK && in->request->read_all) { /* a member that is down has kept its replica */
        status = replicas_release(sql, in->instance->id, err);
    }
    /* drops those on members that are no longer targets */
    for (size_t i = 0; i < in->replica_count && status == STATUS_OK; i++) {
        const bool stays =
            (in->replicas[i].state == REPLICA_HELD && !in->request->read_all) ||
            unsearched_check_replica(sql, in->instance->id, in->replicas[i].member, ERROR_IGNORED) != STATUS_OK ||
            replica_check_unused(sql, in->op, instance_uuid(in->instance), in->replicas[i].member, ERROR_IGNORED) !=
                STATUS_OK ||
            last_contents_check_member(&in->contents, in->replicas[i].member, ERROR_IGNORED) != STATUS_OK ||
            members_contain(in->targets.members, in->targets.count, in->replicas[i].member);
        const bool own = in->replicas[i].member == in->instance->member; /* the instance has moved there */
        status = stays || (in->targets.suitable_count < in->targets.wanted && !own)
                     ? status
                     : replicas_drop(sql, &(struct replica_filter){.id = in->replicas[i].id}, err);
    }
    if (status != STATUS_OK) {
        return status;
    }
    return replica_parts_drop_orphans(sql, in->instance->id, err);
}

static void update_warning(const struct sending *in, const struct error *failure)
{
    struct arena *arena = op_arena(in->op);
    const struct instance *instance = in->instance;
    const struct condition impossible = replicas_impossible(instance->project, instance->name, &in->targets.shortage);
    const char *reason = failure->code != STATUS_OK     ? failure->text
                         : in->targets.shortage.lasting ? NULL
                                                        : in->targets.shortage.reason;
    const char *culprit = failure->code != STATUS_OK ? in->culprit : in->targets.shortage.culprit;
    const struct warning warning = {
        .kind = WARNING_REPLICAS_MISSING,
        .culprit = culprit != NULL ? culprit : "",
        .project = instance->project,
        .entity_url = instance_url(arena, "instances", instance->project, instance->name),
        .message = reason != NULL ? arena_printf(arena, "Instance \"%s\": %s", instance->name, reason) : NULL};
    if (in->targets.shortage.lasting) {
        condition_set(&impossible);
    } else {
        condition_clear(&impossible);
    }
    if (reason != NULL && failure->code == STATUS_OK && pace_is_between_minutes(in->op, instance)) {
        return; /* the update of each minute reports the shortage */
    }
    if (reason != NULL) {
        log_warn("replicas.missing", "text=\"%s\"", warning.message);
        warnings_raise(the_daemon, &warning);
    } else {
        warnings_resolve(the_daemon, &warning);
    }
}

static int read_repeat(struct sql *sql, void *ud, struct error *err)
{
    struct sending *in = ud;
    struct instance *now = NULL;
    int status = instance_load_id(sql, in->instance->id, op_arena(in->op), &now, err);
    in->repeat = status == STATUS_OK && (in->repeat || has_moved(in->instance, now));
    for (size_t i = 0; i < in->snapshot_count && status == STATUS_OK && !in->repeat; i++) {
        int64_t count = 0;
        status = sql_get_int(sql, &count, err, "SELECT count(*) FROM instances_snapshots WHERE id = ?1", "i",
                             in->snapshots[i].id);
        in->repeat = status == STATUS_OK && count == 0;
    }
    if (status == STATUS_OK && !in->repeat) {
        in->repeat = sent_volumes_check(sql, &in->volumes, now, ERROR_IGNORED) == STATUS_ABORTED;
    }
    return status;
}

static int write_confirmed(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct sending *in = ud;
    return idle_check_confirm(sql, &in->idle, err);
}

static int check_not_held(const struct sending *in, struct error *err)
{
    for (size_t i = 0; i < in->replica_count && !in->request->read_all; i++) {
        if (in->replicas[i].state == REPLICA_HELD) {
            return replica_refuse_held(&in->replicas[i], err);
        }
    }
    return STATUS_OK;
}

/* Adds the target to a failure that lies with it, and returns the culprit. Otherwise returns NULL. */
static const char *blame_target(const struct sending *in, size_t index, struct error *failure)
{
    const struct device_settings *root = root_device(&in->instance->expanded.devices);
    const char *pool = root != NULL ? settings_get(&root->options, "pool") : NULL, *name = in->targets.names[index];
    if (in->targets.refusals[index] != NULL) {
        error_prefix(failure, "%s", in->targets.refusals[index]);
        return in->targets.culprits[index];
    }
    if (failure->code == STATUS_RESOURCE_EXHAUSTED) {
        error_prefix(failure, "Failed to update the replica on %s", name);
        return pool != NULL ? culprit_pool(pool, name, op_arena(in->op)) : NULL;
    }
    const bool is_silent = failure->code == STATUS_UNAVAILABLE && !member_connected(in->targets.members[index]);
    return is_silent ? culprit_member(name, op_arena(in->op)) : NULL;
}

/* One member's full pool does not keep the others from having theirs. */
static int send_to_targets(struct sending *in, struct error *err)
{
    if (require_lease(in, err) != STATUS_OK) {
        return (int)err->code;
    }
    in->idle.op = in->op;
    idle_checks_run(&in->idle, 1, TRANSFER_MS, op_arena(in->op));
    if (in->idle.unchanged && !in->request->read_all) {
        return write_step(in, "confirmed", write_confirmed, err);
    }
    if (op_check_cancelled(in->op, err) != STATUS_OK || check_not_held(in, err) != STATUS_OK ||
        snapshot_source(in, err) != STATUS_OK || op_check_cancelled(in->op, err) != STATUS_OK ||
        send_place_advance(in->op, in->instance, &in->snapshot, in->lineage, &in->sources, err) != STATUS_OK ||
        keep_last_contents(in, err) != STATUS_OK) {
        return (int)err->code;
    }
    struct error first = ERROR_INIT;
    for (size_t i = 0; i < in->targets.count && !transfer_will_resume(&first) && first.code != STATUS_CANCELLED; i++) {
        struct error why = ERROR_INIT;
        if (send_to(in, in->targets.members[i], true, &why) != STATUS_OK &&
            (!hung_targets_contain(&in->hung, in->targets.members[i]) || why.code != STATUS_FAILED_PRECONDITION) &&
            (first.code == STATUS_OK || transfer_will_resume(&why) || why.code == STATUS_CANCELLED)) {
            first = why;
            in->culprit = blame_target(in, i, &first);
        }
    }
    *err = first;
    return (int)first.code;
}

/* Returns whether `first` has no other failure than that a member was left out, and another replica is current. */
static bool send_to_working_targets(struct sending *in, struct error *first)
{
    in->culprit = NULL;
    in->hung = (struct hung_targets){.instance = in->instance, .volumes = &in->volumes, .targets = &in->targets};
    if (in->targets.count > 0) {
        hung_targets_watch(&in->hung);
        send_to_targets(in, first);
        hung_targets_unwatch();
    }
    if (in->hold.call != NULL) {
        source_hold_end(&in->hold);
        job_end(&in->job);
    }
    if (first->code != STATUS_OK || in->targets.left_out == NULL) {
        return false;
    }
    error_set(first, STATUS_FAILED_PRECONDITION, "Failed to update the replica on %s", in->targets.left_out);
    in->culprit = in->targets.left_out_culprit;
    return in->sources_kept || in->idle.unchanged;
}

static int send_all(struct sending *in, struct error *err)
{
    struct error first = ERROR_INIT;
    const bool is_partial = send_to_working_targets(in, &first);
    if (transfer_will_resume(&first)) {
        *err = first;
        return (int)first.code; /* the next run starts again */
    }
    int status = first.code == STATUS_OK ? write_step(in, "sent", write_surplus_dropped, err)
                                         : write_step(in, "not-sent", write_forget, err);
    hung_targets_remove_copies(&in->hung);
    /* A failure would slow the pace of the other replicas. The update of each minute reports it. */
    if (status != STATUS_OK || (is_partial && pace_is_between_minutes(in->op, in->instance))) {
        return status;
    }
    if (first.code == STATUS_CANCELLED) { /* that says nothing about the replicas */
        *err = first;
        return STATUS_CANCELLED;
    }
    bool is_deleted = false;
    if (first.code != STATUS_OK) { /* if the read fails, the first failure is reported */
        in->repeat = first.code == STATUS_ABORTED;
        is_deleted = daemon_read(the_daemon, DB_LINEARIZABLE, read_repeat, in, NULL, ERROR_IGNORED) == STATUS_NOT_FOUND;
        in->repeat = in->repeat && in->may_repeat;
    }
    if (in->repeat) {
        return STATUS_OK;
    }
    if (!is_deleted) {
        update_warning(in, &first);
    }
    if (first.code == STATUS_OK) {
        return STATUS_OK;
    }
    *err = first;
    return (int)err->code;
}

/* An upgrade leaves such replicas, if it cannot tell whether they are newer than the last failover's. */
static int write_foreign_kept(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct sending *in = ud;
    struct instance *now = NULL;
    struct lost_replicas lost = {.arena = op_arena(in->op)};
    if (instance_load_id(sql, in->instance->id, lost.arena, &now, err) != STATUS_OK ||
        lineage_load(sql, now->id, lost.arena, &lost.lineage, err) != STATUS_OK) {
        return (int)err->code;
    }
    lost.instance = now;
    return lost_replicas_find(sql, &lost, err) == STATUS_OK ? lost_replicas_keep(sql, &lost, err) : (int)err->code;
}

static int load_state(struct sending *in, struct error *err)
{
    unsearched_search_now();
    online_members(&in->online, op_arena(in->op));
    const int status = daemon_read(the_daemon, DB_LINEARIZABLE, read_state, in, NULL, err);
    /* The pool may work again. Scheduled updates are too many to ask, and the repairs follow them. */
    const bool doubts_pool = in->targets.left_out != NULL && !str_eq(op_requestor(in->op)->address, ROUTINE_ADDRESS) &&
                             !str_eq(op_requestor(in->op)->address, SCHEDULER_ADDRESS);
    if (status != STATUS_OK || (!in->targets.lacks_facts && !in->has_foreign && !doubts_pool)) {
        return status;
    }
    if (in->has_foreign && write_step(in, "kept", write_foreign_kept, err) != STATUS_OK) {
        return (int)err->code;
    }
    placement_refresh_all();
    online_members(&in->online, op_arena(in->op));
    return daemon_read(the_daemon, DB_LINEARIZABLE, read_state, in, NULL, err);
}

/* A move may have brought the instance to the member of a replica, so the update must not be left to the schedule. */
int replicas_send(struct op *op, const Covey__V1__InstanceReplicasRequest *request, const char *uuid, struct error *err)
{
    for (int attempt = 1;; attempt++) {
        struct sending in = {.op = op, .request = request, .uuid = uuid, .may_repeat = attempt < ATTEMPTS_MAX};
        uuid_new(in.source);
        if (load_state(&in, err) != STATUS_OK || send_all(&in, err) != STATUS_OK) {
            return (int)err->code;
        }
        if (!in.repeat) {
            return STATUS_OK;
        }
    }
}
