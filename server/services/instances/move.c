/* Moves an instance to another member or pool. The destination gets new copies of the volumes and the snapshots
 * (cargo.h). One transaction then switches the instance over, with its new name, project and configuration if it gets
 * them, and the former copies are removed. A new leader copies again, because the instance may have run in between.
 *
 * In a pool that all members share nothing is copied: one member releases the volumes, and the other takes them.
 * A live move (move/live.h) creates new volumes there too, which share the disks that are raw RBD images. Both
 * machines are paused during the switch.
 * Thread: an operation's. */
#include "server/core/operations/interrupt.h"
#include "server/core/operations/warn.h"
#include "server/services/instances/boot/boot.h"
#include "server/services/instances/apply/disk_size.h"
#include "server/services/instances/apply/pending.h"
#include "server/services/instances/move/cargo.h"
#include "server/services/instances/admission/nics.h"
#include "server/services/instances/move/live.h"
#include "server/services/instances/move/root_transfer.h"
#include "server/services/instances/move/shared_root.h"
#include "server/services/instances/run/ready.h"

#include "server/cluster/members.h"
#include "server/services/placement/candidates.h"
#include "server/services/pools/pools.h"
#include "server/services/volumes/volumes.h"
#include <stdlib.h>
#include <string.h>

struct move {
    struct transfer transfer;
    struct cargo cargo;
    struct live_move live;
    struct arena *arena;
    const struct instance *instance; /* as the caller knows it */
    const struct destination *to;
    bool done;                   /* by an earlier run */
    bool shared;                 /* the volumes stay in a pool that all members share */
    bool keeps_snapshots;        /* only they stay there, in a live move */
    unsigned unapplied_size;     /* the pending parts of the root's size when the new root was planned */
    const char *kept_size;       /* that the new root has instead of the stored one, or NULL */
    const char *namesakes;       /* a warning for the user after the switch, or NULL */
    struct instance *now, there; /* as it is, and as it will be */
    Covey__Internal__V1__InstanceSpec *source;
};

static bool drops_snapshots(const struct move *move)
{
    return move->to->more != NULL && move->to->more->instance_only;
}

static int check_member(struct sql *sql, uint64_t member, bool arriving, struct error *err)
{
    int64_t state = 0;
    const int status = sql_get_int(sql, &state, err, "SELECT state FROM nodes WHERE id = ?1", "i", (int64_t)member);
    if (status == STATUS_NOT_FOUND || (status == STATUS_OK && state == MEMBER_PENDING)) {
        return error_because(err, CAUSE_NO_MEMBER, STATUS_NOT_FOUND, "Cluster member not found");
    }
    if (status == STATUS_OK && arriving && state == MEMBER_EVACUATED) { /* its evacuation has listed its instances */
        return error_because(err, CAUSE_MEMBER_EVACUATED, STATUS_PERMISSION_DENIED, "Cluster member is evacuated");
    }
    return status;
}

static int load_both(struct sql *sql, struct move *move, struct error *err)
{
    if (instance_load_id(sql, move->instance->id, move->arena, &move->now, err) != STATUS_OK) {
        return (int)err->code;
    }
    return destination_compose(sql, move->now, move->to, move->arena, &move->there, err);
}

/* ---- the first write ---- */

static int plan_transfer(struct sql *sql, struct move *move, struct error *err)
{
    const struct snapshot_filter filter = {.instance = move->now->id, .operation = ""};
    struct transfer *transfer = &move->transfer;
    Covey__Internal__V1__InstanceSpec *target = NULL;
    struct snapshot *snapshots = NULL;
    size_t count = 0;
    move->there.volume = move->shared ? move->now->volume : transfer->id;
    if (root_transfer_from(sql, transfer, move->now, NULL, &move->source, err) != STATUS_OK ||
        instance_agent_spec(sql, &move->there, move->arena, &target, err) != STATUS_OK ||
        (!drops_snapshots(move) && snapshots_load(sql, &filter, move->arena, &snapshots, &count, err) != STATUS_OK)) {
        return (int)err->code;
    }
    root_transfer_to(transfer, &move->there, target);
    transfer->moved = move->source;
    transfer->moves = true;
    move->unapplied_size = move->now->pending & (CHANGE_SIZE | CHANGE_SHRINK);
    move->kept_size = pending_kept_size(&move->there, &move->there.expanded);
    for (size_t i = 0; i < count; i++) {
        transfer_add_snapshot(transfer, root_transfer_snapshot(&snapshots[i], move->source, move->arena));
    }
    if (move->keeps_snapshots) {
        transfer_keep_snapshots(transfer);
    }
    if (!move->shared && replica_swap_plan_root(sql, &move->cargo.swap, move->now, &move->there, transfer, err) != STATUS_OK) {
        return (int)err->code;
    }
    const int status = !move->shared            ? transfer_record_retry(sql, transfer, err)
                       : move->cargo.count > 0 ? transfer_give_up(sql, transfer, err)
                                               : STATUS_OK;
    if (status != STATUS_OK || cargo_record(sql, &move->cargo, move->now, &move->there, err) != STATUS_OK) {
        return (int)err->code;
    }
    return move->to->live ? live_record(sql, &move->live, move->now, &move->there, err) : STATUS_OK;
}

static int write_begin(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    struct move *move = ud;
    bool remote = false;
    if (load_both(sql, move, err) != STATUS_OK) {
        return (int)err->code;
    }
    const struct instance *now = move->now, *there = &move->there;
    move->done = there->member == now->member && there->pool_id == now->pool_id;
    if (move->done) {
        return STATUS_OK;
    }
    if (now->member != move->instance->member) {
        return error_set(err, STATUS_ABORTED, "The instance was moved meanwhile");
    }
    if ((there->member != now->member && check_member(sql, there->member, false, err) != STATUS_OK) ||
        pool_is_remote(sql, there->pool_id, &remote, err) != STATUS_OK) {
        return (int)err->code;
    }
    const bool stays = remote && there->pool_id == now->pool_id && !drops_snapshots(move);
    move->shared = stays && !move->to->live;
    move->keeps_snapshots = stays && move->to->live;
    if (!move->shared && move->to->abandoned) {
        return error_because(err, CAUSE_MEMBER_OFFLINE, STATUS_UNAVAILABLE, "Cluster member %s is offline", now->member_name);
    }
    return plan_transfer(sql, move, err);
}

/* ---- the last write ---- */

int instance_came_home(struct sql *sql, int64_t instance, uint64_t member, struct error *err)
{
    return sql_exec(sql, err,
                    "DELETE FROM instances_config WHERE instance_id = ?1 AND key = 'volatile.evacuate.origin'"
                    " AND value = (SELECT name FROM nodes WHERE id = ?2)",
                    "ii", instance, (int64_t)member);
}

static int record_arrival(struct sql *sql, const struct move *move, struct error *err)
{
    if (!move->to->restored && instance_came_home(sql, move->now->id, move->there.member, err) != STATUS_OK) {
        return (int)err->code;
    }
    return placement_arrived(sql, move->now->id, move->there.member, err);
}

static int switch_volumes(struct sql *sql, const struct move *move, struct error *err)
{
    const struct transfer *transfer = &move->transfer;
    if (transfer_claim(sql, transfer, err) != STATUS_OK ||
        sql_exec(sql, err, "UPDATE instances SET volume = ?2 WHERE id = ?1", "is", move->now->id, transfer->id) !=
            STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < transfer->snapshot_count; i++) {
        if (sql_exec(sql, err, "UPDATE instances_snapshots SET volume = ?2 WHERE id = ?1", "is",
                     transfer->snapshots[i].row, transfer->snapshots[i].target->id) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return transfer_retire_source(sql, transfer, instance_owner(move->now), err);
}

static int write_switch(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    struct move *move = ud;
    const struct transfer *transfer = &move->transfer;
    if (check_member(sql, transfer->member, transfer->member != transfer->from, err) != STATUS_OK ||
        load_both(sql, move, err) != STATUS_OK) {
        return (int)err->code;
    }
    const struct instance *now = move->now, *there = &move->there;
    if (now->member != transfer->from || there->pool_id != transfer->owner.pool_id) {
        return error_set(err, STATUS_ABORTED, "The instance was changed meanwhile");
    }
    move->namesakes = destination_describe_namesakes(sql, now, there, move->arena);
    if (cargo_switch(sql, &move->cargo, now, there, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (drops_snapshots(move) &&
        snapshots_drop(sql, &(struct snapshot_filter){.instance = now->id}, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    /* The row names the operation, so that a later run knows which instances it has moved. A row that is being deleted
     * keeps the name of its deletion. */
    if (sql_exec(sql, err,
                 "UPDATE instances SET node_id = ?2, operation = CASE phase WHEN ?4 THEN ?3 ELSE operation END"
                 " WHERE id = ?1",
                 "iisi", now->id, (int64_t)there->member, op_uuid(transfer->op), (int64_t)PHASE_CREATED) != STATUS_OK ||
        (!move->shared && switch_volumes(sql, move, err) != STATUS_OK) ||
        replica_swap_switch(sql, &move->cargo.swap, err) != STATUS_OK ||
        destination_store(sql, now, there, move->arena, err) != STATUS_OK ||
        (move->to->more != NULL && move->to->more->override_snapshot_profiles &&
         snapshots_adopt_profiles(sql, now->id, move->arena, err) != STATUS_OK) ||
        (move->to->live && live_switch(sql, &move->live, now->id, err) != STATUS_OK)) {
        return (int)err->code;
    }
    /* The reconciler may have resized the former root during the copy. */
    struct spec real = there->expanded;
    if (move->kept_size != NULL) {
        real.devices = devices_with_root_size(&real.devices, move->kept_size, move->arena);
    }
    if (!move->shared && (move->unapplied_size & ~now->pending) != 0 &&
        pending_add_change(sql, now->id, &real, &there->expanded, move->unapplied_size, false, err) != STATUS_OK) {
        return (int)err->code;
    }
    return there->member != now->member ? record_arrival(sql, move, err) : STATUS_OK;
}

/* ---- the volumes ---- */

static int copy_volumes(struct move *move, struct error *err)
{
    struct transfer *transfer = &move->transfer;
    ProtobufCMessage *answer = NULL;
    if (cargo_copy(&move->cargo, transfer, err) != STATUS_OK) {
        return (int)err->code;
    }
    /* After a move to another pool, the member still has runtime state for the former root. */
    if (transfer->from == transfer->member &&
        agent_call_leading(the_daemon, transfer->member, "ForgetInstance", &move->source->base, &answer, move->arena, 0,
                           err) != STATUS_OK) {
        return (int)err->code;
    }
    replica_swap_release_source(&move->cargo.swap);
    crash_point("move:copied");
    return STATUS_OK;
}

static int release_volume(const struct move *move, uint64_t member, const Covey__Internal__V1__VolumeSpec *volume,
                          struct error *err)
{
    ProtobufCMessage *answer = NULL;
    return agent_call_leading(the_daemon, member, "ReleaseVolume", &volume->base, &answer, move->arena, TRANSFER_MS,
                              err);
}

static int release_source(const struct move *move, struct error *err)
{
    const struct transfer *transfer = &move->transfer;
    if (release_volume(move, transfer->from, transfer->volume.source, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < transfer->snapshot_count; i++) {
        if (release_volume(move, transfer->from, transfer->snapshots[i].source, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

/* Releasing a root deletes its logs, so the destination copies them first. An evacuation must not fail for a log. */
static void copy_logs(const struct move *move)
{
    const struct transfer *transfer = &move->transfer;
    Covey__Internal__V1__PullInstanceRequest request = COVEY__INTERNAL__V1__PULL_INSTANCE_REQUEST__INIT;
    ProtobufCMessage *answer = NULL;
    struct error err = ERROR_INIT;
    request.spec = transfer->instance;
    request.source = move->source;
    request.address = (char *)transfer->from_address;
    if (agent_call_leading(the_daemon, transfer->member, "PullLogs", &request.base, &answer, move->arena, TRANSFER_MS,
                           &err) != STATUS_OK) {
        log_warn("instance.logs", "instance=%s error=\"%s\"", move->instance->name, err.text);
    }
}

/* The destination takes the root at once, and each snapshot when it needs it. An offline source has been fenced, so it
 * does not have to release anything. */
static int hand_over_volumes(struct move *move, struct error *err)
{
    struct transfer *transfer = &move->transfer;
    if (cargo_copy(&move->cargo, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (!move->to->abandoned) {
        copy_logs(move);
        if (release_source(move, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    crash_point("move:released");
    transfer_from_image(transfer, "");
    int status = transfer_run_volume(transfer, err);
    if (status == STATUS_FAILED_PRECONDITION && shared_root_bring(transfer->instance, transfer->member, move->arena)) {
        *err = (struct error)ERROR_INIT;
        status = transfer_run_volume(transfer, err);
    }
    crash_point("move:taken");
    return status;
}

static void undo_move(const struct move *move)
{
    const struct transfer *transfer = &move->transfer;
    const char *uuid = instance_uuid(move->instance);
    struct error err = ERROR_INIT;
    if (move->shared) { /* the former member takes the volumes again when it needs them */
        if (release_volume(move, transfer->member, transfer->volume.target, &err) != STATUS_OK) {
            log_warn("instance.move", "instance=%s error=\"%s\"", move->instance->name, err.text);
        }
    }
    if ((!move->shared || move->cargo.count > 0) &&
        transfer_write_give_up(transfer, ERROR_IGNORED) == STATUS_OK) {
        copies_remove_later(uuid);
    }
}

static void finish_move(const struct move *move)
{
    const struct instance *there = &move->there;
    volume_describe(instance_url(move->arena, "instances", there->project, there->name), there->project);
    instance_names_follow(there->id);
    cargo_finish(&move->cargo);
    if (move->namesakes != NULL) {
        op_warn(move->transfer.op, "%s", move->namesakes);
    }
    replica_swap_finish(&move->cargo.swap);
    copies_remove_later(instance_uuid(move->instance)); /* only after the new copy has its description */
}

int move_begin(struct op *op, const struct instance *instance, const struct destination *to, struct move **out,
               struct error *err)
{
    struct move *move = arena_alloc(op_arena(op), sizeof *move);
    *move = (struct move){.arena = op_arena(op), .instance = instance, .to = to};
    *out = NULL;
    transfer_init(&move->transfer, op);
    if (cargo_lock(&move->cargo, op, instance, to, err) != STATUS_OK ||
        transfer_write(&move->transfer, "move", write_begin, move, err) != STATUS_OK) {
        move_end(move);
        return (int)err->code;
    }
    if (!move->done && !move->shared &&
        (disk_size_check_shrink(&move->there, move->now, &move->transfer, err) != STATUS_OK || boot_withdraw(move->now, err) != STATUS_OK)) {
        undo_move(move);
        move_end(move);
        return (int)err->code;
    }
    crash_point("move:begun");
    *out = move;
    return STATUS_OK;
}

int move_copy_in_use(struct move *move, struct error *err)
{
    return move->done ? STATUS_OK : cargo_copy_in_use(&move->cargo, move->shared ? NULL : &move->transfer, err);
}

int move_copy_rest(struct move *move, struct error *err)
{
    return move->done ? STATUS_OK : move->shared ? hand_over_volumes(move, err) : copy_volumes(move, err);
}

void move_discard(const struct move *move)
{
    if (!move->done) {
        undo_move(move);
    }
}

void move_end(struct move *move)
{
    if (move != NULL) {
        cargo_unlock(&move->cargo);
    }
}

int move_switch(struct move *move, struct error *err)
{
    if (move->done) {
        return STATUS_OK;
    }
    if (transfer_write(&move->transfer, "move-over", write_switch, move, err) != STATUS_OK) {
        return (int)err->code;
    }
    crash_point("move:over");
    replica_swap_merge(&move->cargo.swap);
    finish_move(move);
    instance_nics_publish(move->instance->id);
    return STATUS_OK;
}

/* ---- a live move ---- */

static int switch_live(struct move *move, struct error *err)
{
    if (transfer_write(&move->transfer, "move", write_begin, move, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (move->done) {
        return STATUS_OK;
    }
    if (boot_withdraw(move->now, err) != STATUS_OK) {
        return (int)err->code;
    }
    crash_point("live:begun");
    if (live_copy(&move->live, &move->there, err) != STATUS_OK || op_end_cancellation(move->transfer.op, err) != STATUS_OK ||
        transfer_write(&move->transfer, "move-over", write_switch, move, err) != STATUS_OK) {
        return (int)err->code;
    }
    crash_point("live:switched");
    return STATUS_OK;
}

/* The machine's disks are complete, but its memory is lost. */
static int restart_after_loss(const struct move *move, struct error *err)
{
    struct instance *instance = NULL;
    Covey__Internal__V1__InstanceSpec *spec = NULL;
    if (instance_find(move->there.project, move->there.name, move->arena, &instance, &spec, err) != STATUS_OK) {
        return (int)err->code;
    }
    spec->operation = (char *)op_uuid(move->transfer.op);
    if (instance_start(move->transfer.op, instance, spec, move->arena, err) != STATUS_OK) {
        err->code = err->code == STATUS_FAILED_PRECONDITION ? STATUS_ABORTED : err->code; /* it is not a refusal */
        return error_prefix(err, "The machine has moved to %s, but its QEMU has exited there", instance->member_name);
    }
    instance_event("instance-started", instance, op_requestor(move->transfer.op), NULL);
    return error_set(err, STATUS_ABORTED, "The machine has moved to %s, but its QEMU exited there, so it was restarted",
                     instance->member_name);
}

static int run_live_move(struct move *move, struct error *err)
{
    const struct live_outcome *outcome = &move->live.outcome;
    struct error unsettled = ERROR_INIT;
    move->live = (struct live_move){.root = &move->transfer, .cargo = &move->cargo};
    if (live_begin(&move->live, move->instance, err) != STATUS_OK) {
        return (int)err->code;
    }
    const int status = switch_live(move, err);
    live_end(&move->live, &unsettled);
    if (status != STATUS_OK && !outcome->switched) {
        if (!transfer_will_resume(err)) {
            undo_move(move);
        }
        return status;
    }
    *err = (struct error)ERROR_INIT; /* of a switch that was committed late */
    if (move->done) {
        return STATUS_OK;
    }
    finish_move(move);
    instance_nics_publish(move->instance->id);
    if (unsettled.code != STATUS_OK) {
        *err = unsettled;
        return error_prefix(err, "The machine has moved to %s, and is paused until that member answers",
                            move->there.member_name);
    }
    if (!code_alive(outcome->status_code)) {
        return restart_after_loss(move, err);
    }
    instance_keep_ready(move->now, outcome->pid);
    return STATUS_OK;
}

int move_live(struct op *op, const struct instance *instance, const struct destination *to, struct error *err)
{
    struct move move = {.arena = op_arena(op), .instance = instance, .to = to};
    transfer_init(&move.transfer, op);
    int status = cargo_lock(&move.cargo, op, instance, to, err);
    if (status == STATUS_OK) {
        status = run_live_move(&move, err);
    }
    cargo_unlock(&move.cargo);
    return status;
}
