/* Creates replicas. The instance's member takes hidden snapshots of the root and of the volumes that follow
 * (send_volumes.h). Each member that is to have a replica fetches them as differences to its former replica, together
 * with the snapshots that it lacks (send_members.c). One write per member replaces the former replica. On btrfs, ZFS
 * and XFS the hidden snapshots stay as long as a replica was made from them, because the next update is the difference.
 * An update that has nothing to send only advances the dates (idle.h). A repeated run discards what the earlier one
 * has fetched. Thread: an operation's. */
#include "sending.h"

#include "lost_replicas.h"
#include "pace.h"
#include "proto/rpc/account.h"
#include "queue.h"
#include "send_place.h"
#include "send_repair.h"
#include "send_space.h"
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
#include "setbacks.h"
#include "verify.h"
#include <stdlib.h>
#include <string.h>

enum {
    GUARD_MS = 10000,
    ATTEMPTS_MAX = 6, /* of an update whose instance changes each time; one move can cost two */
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

static void choose_recipients(struct sending *in)
{
    replica_recipients_choose(in->instance, &in->targets, pace_is_between_minutes(in->op, in->instance), in->failures,
                              &in->recipients);
    in->volumes.keeps_digests = in->recipients.busy != 0;
}

static int read_idle(struct sql *sql, void *ud, struct error *err)
{
    struct sending *in = ud;
    return idle_check_load(sql, in->instance, &in->online, &in->recipients, op_arena(in->op), &in->idle, err);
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
    if (!str_eq(instance_uuid(instance), in->turn->uuid)) {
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
    in->failures = arena_alloc(arena, (in->targets.count + 1) * sizeof *in->failures);
    choose_recipients(in);
    return read_idle(sql, in, err);
}

const struct replica *sending_replica_on(const struct sending *in, uint64_t member, int64_t snapshot)
{
    for (size_t i = 0; i < in->replica_count; i++) {
        if (in->replicas[i].member == member && in->replicas[i].snapshot == snapshot &&
            in->replicas[i].pool_id == in->instance->pool_id) {
            return &in->replicas[i];
        }
    }
    return NULL;
}

/* ---- the source ---- */

int sending_require_lease(const struct sending *in, struct arena *arena, struct error *err)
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
    const int status =
        rpc_unary(channel, "covey.internal.v1.Replicas", "GuardInstance", &request.base, &answer, arena, &options, err);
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

bool sending_has_moved(const struct sending *in, const struct instance *now)
{
    const struct instance *before = in->instance;
    return now->member != before->member || now->pool_id != before->pool_id || !str_eq(now->volume, before->volume);
}

/* The job before may have given the instance another root, or other volumes. */
static int read_root(struct sql *sql, void *ud, struct error *err)
{
    struct sending *in = ud;
    struct arena *arena = op_arena(in->op);
    struct instance *now = NULL;
    if (instance_load_id(sql, in->instance->id, arena, &now, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (sending_has_moved(in, now)) {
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

/* ---- all members ---- */

/* A later update may have chosen the member, after this one has passed its turn. */
static int drop_if_surplus(struct sql *sql, const struct sending *in, const struct replica *one, struct error *err)
{
    const bool is_own = one->member == in->instance->member; /* the instance has moved there */
    int64_t later = 0;
    if (members_contain(in->targets.members, in->targets.count, one->member) ||
        (in->targets.suitable_count < in->targets.wanted && !is_own) ||
        (one->state == REPLICA_HELD && !in->request->read_all) || replica_transfer_runs(in->turn->uuid, one->member) ||
        unsearched_check_replica(sql, in->instance->id, one->member, ERROR_IGNORED) != STATUS_OK ||
        replica_check_unused(sql, in->op, in->turn->uuid, one->member, ERROR_IGNORED) != STATUS_OK ||
        last_contents_check_member(&in->contents, one->member, ERROR_IGNORED) != STATUS_OK) {
        return STATUS_OK;
    }
    if (in->has_passed && sql_get_int(sql, &later, err,
                                      "SELECT count(*) FROM instances_replicas WHERE instance_id = ?1 AND node_id = ?2"
                                      " AND (taken_date > ?3 OR state = ?4)",
                                      "iiii", in->instance->id, (int64_t)one->member, in->date.taken_ns,
                                      (int64_t)REPLICA_HELD) != STATUS_OK) {
        return (int)err->code;
    }
    return later > 0 ? STATUS_OK : replicas_drop(sql, &(struct replica_filter){.id = one->id}, err);
}

static int write_surplus_dropped(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct sending *in = ud;
    int status = write_forget(sql, ud, result, err);
    if (status == STATUS_OK && in->request->read_all) { /* a member that is down has kept its replica */
        status = replicas_release(sql, in->instance->id, err);
    }
    for (size_t i = 0; i < in->replica_count && status == STATUS_OK; i++) {
        status = drop_if_surplus(sql, in, &in->replicas[i], err);
    }
    if (status != STATUS_OK) {
        return status;
    }
    return replica_parts_drop_orphans(sql, in->instance->id, err);
}

/* Fails if another update has reported a failure since this one began. */
static int read_no_later_failure(struct sql *sql, void *ud, struct error *err)
{
    const struct sending *in = ud;
    const char *url = instance_url(op_arena(in->op), "instances", in->instance->project, in->instance->name);
    int64_t count = 0;
    if (sql_get_int(sql, &count, err,
                    "SELECT count(*) FROM warnings WHERE type_code = ?1 AND entity = ?2 AND last_seen_date > ?3", "isi",
                    (int64_t)WARNING_REPLICAS_MISSING, url, in->date.taken_ns - in->date.ahead_ns) != STATUS_OK) {
        return (int)err->code;
    }
    return count == 0 ? STATUS_OK : error_set(err, STATUS_ABORTED, "The warning is of a later update");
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
        .peers = failure->code != STATUS_OK ? in->failed_on : NULL,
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
    in->repeat = status == STATUS_OK && (in->repeat || sending_has_moved(in, now));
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
    if (failure->code == STATUS_UNAVAILABLE &&
        !is_silent) { /* the text names the member that the target cannot reach */
        error_prefix(failure, "Failed to update the replica on %s", name);
    }
    return is_silent ? culprit_member(name, op_arena(in->op)) : NULL;
}

/* Another update may replace the hidden snapshots as bases while a slow member still reads them. */
static struct copies_pin *pin_sources(const struct sending *in)
{
    const char **ids = (const char **)arena_alloc(op_arena(in->op), (in->volumes.count + 1) * sizeof(void *));
    for (size_t i = 0; i < in->volumes.count; i++) {
        ids[i] = in->volumes.items[i].source->id;
    }
    ids[in->volumes.count] = in->source;
    return copies_pin(ids, in->volumes.count + 1);
}

/* The failures of single members are not its result. */
static int send_to_recipients(struct sending *in, struct error *err)
{
    if (sending_require_lease(in, op_arena(in->op), err) != STATUS_OK) {
        return (int)err->code;
    }
    if (send_space_plan(in)) {
        choose_recipients(in);
        if (daemon_read(the_daemon, DB_LINEARIZABLE, read_idle, in, NULL, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    if (in->recipients.count == 0) {
        return STATUS_OK;
    }
    in->idle.op = in->op;
    idle_checks_run(&in->idle, 1, TRANSFER_MS, op_arena(in->op));
    if (in->idle.unchanged && !in->request->read_all) {
        const int status = write_step(in, "confirmed", write_confirmed, err);
        in->is_updated = status == STATUS_OK && in->recipients.suitable_count > 0;
        return status;
    }
    if (op_check_cancelled(in->op, err) != STATUS_OK || check_not_held(in, err) != STATUS_OK ||
        snapshot_source(in, err) != STATUS_OK || op_check_cancelled(in->op, err) != STATUS_OK ||
        send_place_advance(in, err) != STATUS_OK || keep_last_contents(in, err) != STATUS_OK) {
        return (int)err->code;
    }
    sending_serve_members(in);
    return STATUS_OK;
}

/* Of several failures, the one with the highest rank decides how the update goes on. */
static int rank_failure(const struct error *failure)
{
    if (transfer_will_resume(failure) || failure->code == STATUS_CANCELLED) {
        return 3;
    }
    return failure->code == STATUS_ABORTED ? 2 : failure->code != STATUS_OK;
}

/* Returns whether a transfer of this attempt has failed. */
static bool review_targets(struct sending *in, struct error *first)
{
    bool has_failed = false;
    for (size_t i = 0; i < in->targets.count; i++) {
        const uint64_t member = in->targets.members[i];
        struct error *why = &in->failures[i];
        if (why->code == STATUS_OK ||
            (hung_targets_contain(&in->hung, member) && why->code == STATUS_FAILED_PRECONDITION)) {
            continue;
        }
        has_failed |= members_contain(in->recipients.members, in->recipients.count, member);
        if (why->code == STATUS_RESOURCE_EXHAUSTED) {
            send_space_relieve(in, i);
        } else if (rank_failure(why) == 1) {
            setback_store(in->instance, member, &(struct setback){.failure = *why});
        }
        if (rank_failure(why) > rank_failure(first)) {
            *first = *why;
            in->culprit = blame_target(in, i, first);
            in->failed_on = in->targets.names[i];
        }
    }
    return has_failed;
}

/* Returns whether `first` has no other failure than that a member was left out, and another replica is current. */
static bool send_to_working_targets(struct sending *in, struct error *first)
{
    in->hung = (struct hung_targets){.instance = in->instance, .volumes = &in->volumes, .targets = &in->targets};
    if (in->targets.count > 0) {
        hung_targets_watch(&in->hung);
        send_to_recipients(in, first);
        hung_targets_unwatch();
    }
    if (in->hold.call != NULL) {
        source_hold_end(&in->hold);
        job_end(&in->job);
    }
    if (first->code != STATUS_OK || review_targets(in, first)) {
        return false;
    }
    if (first->code == STATUS_OK && in->targets.left_out != NULL) {
        error_set(first, STATUS_FAILED_PRECONDITION, "Failed to update the replica on %s", in->targets.left_out);
        in->culprit = in->targets.left_out_culprit;
    }
    return rank_failure(first) == 1 && in->is_updated;
}

static int report_failure(struct sending *in, const struct error *first, struct error *err)
{
    in->repeat = first->code == STATUS_ABORTED; /* if the read fails, the first failure is reported */
    const bool is_deleted =
        daemon_read(the_daemon, DB_LINEARIZABLE, read_repeat, in, NULL, ERROR_IGNORED) == STATUS_NOT_FOUND;
    in->repeat = in->repeat && in->may_repeat;
    if (in->repeat) {
        return STATUS_OK;
    }
    if (!is_deleted) {
        update_warning(in, first);
    }
    if (in->is_updated) { /* one member's failure must not slow the pace of the others */
        replicas_queue_release(in->instance->id, op_uuid(in->op), true);
    }
    *err = *first;
    return (int)first->code;
}

static int send_all(struct sending *in, struct error *err)
{
    struct error first = ERROR_INIT;
    struct copies_pin *pin = pin_sources(in);
    const bool is_partial = send_to_working_targets(in, &first);
    copies_unpin(&pin);
    if (transfer_will_resume(&first)) {
        *err = first;
        return (int)first.code; /* the next run starts again */
    }
    const bool is_complete = first.code == STATUS_OK && in->recipients.count == in->targets.count;
    const int status = is_complete ? write_step(in, "sent", write_surplus_dropped, err)
                                   : write_step(in, "not-sent", write_forget, err);
    hung_targets_remove_copies(&in->hung);
    /* The update of each minute reports the members that are left out. */
    if (status != STATUS_OK || (is_partial && pace_is_between_minutes(in->op, in->instance))) {
        return status;
    }
    if (first.code == STATUS_CANCELLED) { /* that says nothing about the replicas */
        *err = first;
        return STATUS_CANCELLED;
    }
    if (first.code != STATUS_OK) {
        return report_failure(in, &first, err);
    }
    if (!is_complete && !in->is_updated) {
        replicas_queue_release(in->instance->id, op_uuid(in->op), false);
    }
    if (is_complete && (!in->has_passed || daemon_read(the_daemon, DB_LOCAL, read_no_later_failure, in, NULL,
                                                       ERROR_IGNORED) == STATUS_OK)) {
        update_warning(in, &first);
    }
    return STATUS_OK;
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

/* A move may have brought the instance to the member of a replica, so the update must not be left to the schedule.
 * A user's request also covers a member that is busy with an earlier update, but serves the others first. */
int replicas_send(struct replica_turn *turn, const Covey__V1__InstanceReplicasRequest *request, struct error *err)
{
    bool has_served = false;
    for (int attempt = 1;;) {
        struct sending in = {.op = turn->op,
                             .request = request,
                             .turn = turn,
                             .retries_setbacks = !turn->is_automatic && attempt == 1 && !has_served,
                             .may_repeat = attempt < ATTEMPTS_MAX};
        uuid_new(in.source);
        if (replica_turn_take(turn, err) != STATUS_OK || load_state(&in, err) != STATUS_OK ||
            ((!has_served || in.recipients.busy == 0) && send_all(&in, err) != STATUS_OK)) {
            return (int)err->code;
        }
        if (in.repeat) {
            attempt++;
            continue;
        }
        if (turn->is_automatic || in.recipients.busy == 0) {
            return STATUS_OK;
        }
        has_served = true;
        if (replica_turn_await(turn, in.recipients.busy, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
}
