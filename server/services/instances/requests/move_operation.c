/* See move_operation.h. A running instance is stopped, moved and started again, unless it is a virtual machine
 * that is to keep running. */
#include "move_operation.h"

#include "proto/core/hint.h"
#include "server/cluster/members.h"
#include "server/services/instances/move/move.h"
#include "server/services/instances/move/relocate.h"
#include "server/services/instances/move/rename.h"
#include "server/services/instances/rules.h"
#include "server/services/instances/run/halted.h"
#include "server/services/pools/rules.h"
#include <string.h>

static member_fence_fn fence_member;

void instance_moves_fenced_by(member_fence_fn fence)
{
    fence_member = fence;
}

bool move_needs_fence(const char *driver, int64_t pool, int64_t target_pool)
{
    return driver != NULL && pool_driver_remote(driver) && target_pool == pool;
}

/* The member of a cluster group was chosen when the operation was created. */
static int read_target(struct sql *sql, void *ud, struct error *err)
{
    struct rename_run *run = ud;
    const int status = placement_target(sql, run->request.instance, op_uuid(run->op), &run->request.member, err);
    if (status != STATUS_OK) {
        return status;
    }
    return run->request.member != 0 ? STATUS_OK : error_set(err, STATUS_ABORTED, "The instance was moved meanwhile");
}

/* An evacuation stays inside the group that was requested last. */
static int write_group(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const MoveRequest *request = ud;
    return config_put(sql, request->instance, "volatile.cluster.group",
                      !str_empty(request->group) ? request->group : NULL, err);
}

/* The stop of an instance on an online member. */
struct departure {
    struct rename_run *run;
    bool restarts; /* the operation has stopped the instance, or tried to, and starts it again */
};

static int stop(void *ud, struct error *err)
{
    struct departure *departure = ud;
    struct rename_run *run = departure->run;
    struct instance *instance = run->instance;
    /* The guest may have powered off while its data was copied. */
    if (instance_settle_stop_in_move(instance, run->spec, op_arena(run->op), err) != STATUS_OK) {
        return (int)err->code;
    }
    const bool runs = code_alive(instance_live_status(instance, run->spec, op_arena(run->op)));
    bool ran = run->request.was_running;
    if (instance_note_ran(run->op, instance, runs, &ran, err) != STATUS_OK) {
        return (int)err->code;
    }
    departure->restarts = ran;
    if (!runs) {
        return STATUS_OK;
    }
    const int status =
        instance_shut_down(instance->member, run->spec, instance_shutdown_s(&instance->expanded.config), true, err);
    if (status == STATUS_OK) {
        instance_status_note(the_daemon, instance->member, instance->project, instance->name, CODE_STOPPED);
        instance_event("instance-shutdown", instance, op_requestor(run->op), NULL);
        crash_point("migrate:stopped");
    }
    return status;
}

static int relocate_to(struct rename_run *run, const struct destination *to, struct error *err)
{
    if (instance_move_to(run->op, run->instance, to, err) != STATUS_OK ||
        (move_request_leaves_member(&run->request) &&
         !str_eq(settings_get(&run->instance->own.config, "volatile.cluster.group"), run->request.group) &&
         op_write(run->op, "group", write_group, &run->request, NULL, err) != STATUS_OK)) {
        return (int)err->code;
    }
    return rename__apply(run, err);
}

/* `running` is NULL if the instance is stopped. */
static int relocate(struct rename_run *run, bool abandoned, struct departure *running, struct error *err)
{
    struct destination to = move_request_destination(&run->request);
    to.abandoned = abandoned;
    to.stop = running != NULL ? stop : NULL;
    to.stop_ud = running;
    return relocate_to(run, &to, err);
}

static int relocate_live(struct rename_run *run, struct error *err)
{
    struct destination to = move_request_destination(&run->request);
    to.live = true;
    const int status = relocate_to(run, &to, err);
    return status == STATUS_FAILED_PRECONDITION ? error_hint(err, "--stateless moves it with a restart") : status;
}

/* Starts the instance where it is now, which is its former place after a failed move. */
static int start_again(struct rename_run *run, struct error *err)
{
    if (rename__find(run, err) != STATUS_OK) {
        return (int)err->code;
    }
    run->spec->operation = (char *)op_uuid(run->op);
    const int status = instance_start(run->op, run->instance, run->spec, op_arena(run->op), err);
    if (status == STATUS_OK) {
        instance_event("instance-started", run->instance, op_requestor(run->op), NULL);
    }
    return status;
}

static bool has_arrived(const struct rename_run *run)
{
    const struct instance *instance = run->instance;
    const struct destination to = move_request_destination(&run->request);
    const struct device_settings *root = root_device(&instance->expanded.devices);
    const char *pool = run->request.pool;
    return (to.member == 0 || instance->member == to.member) &&
           (to.project == NULL || strcmp(instance->project, to.project) == 0) && strcmp(instance->name, to.name) == 0 &&
           (str_empty(pool) || (root != NULL && str_eq(settings_get(&root->options, "pool"), pool)));
}

static int move_from_offline(struct rename_run *run, struct error *err)
{
    if (daemon_read(the_daemon, DB_LINEARIZABLE, rename__read_there, run, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    const char *driver = run->spec->pool != NULL ? run->spec->pool->driver : NULL;
    if (move_needs_fence(driver, run->instance->pool_id, run->there.pool_id) &&
        fence_member(run->op, run->instance->member, err) != STATUS_OK) {
        return (int)err->code;
    }
    return relocate(run, true, NULL, err);
}

/* An earlier leader has stopped the instance. The copy begins again, so the instance runs until its last pass. */
static bool restart_for_copy(struct rename_run *run)
{
    struct error why = ERROR_INIT;
    struct rename_run again = *run; /* a failed read leaves it incomplete */
    if (!op_taken_up(run->op) || has_arrived(run) ||
        (run->spec->pool != NULL && pool_driver_remote(run->spec->pool->driver))) {
        return false;
    }
    if (start_again(&again, &why) == STATUS_OK) {
        *run = again;
    } else {
        log_warn("instance.move", "instance=%s error=\"%s\"", run->instance->name, why.text);
    }
    return code_alive(instance_live_status(run->instance, run->spec, op_arena(run->op)));
}

static int move_from_online(struct rename_run *run, struct error *err)
{
    /* An earlier run may have fenced the member, which has returned since. */
    if (op_taken_up(run->op) && fence_member(run->op, 0, err) != STATUS_OK) {
        return (int)err->code;
    }
    const bool runs = code_alive(instance_live_status(run->instance, run->spec, op_arena(run->op)));
    if (runs && run->request.keep_running && run->instance->type == INSTANCE_TYPE_MACHINE) {
        return relocate_live(run, err);
    }
    if (runs && has_arrived(run)) {
        if (daemon_read(the_daemon, DB_LINEARIZABLE, rename__read_there, run, NULL, err) != STATUS_OK) {
            return (int)err->code;
        }
        if (rename__has_settings(run)) {
            return STATUS_OK; /* an earlier run has completed the move */
        }
    }
    if (runs && run->request.keep_running) {
        return error_set(err, STATUS_FAILED_PRECONDITION,
                         "Failed stopping instance \"%s\": Unable to perform container live migration; --stateless "
                         "stops it and starts it there",
                         run->instance->name);
    }
    struct departure departure = {.run = run};
    if (!runs && !run->request.keep_running && stop(&departure, err) != STATUS_OK) { /* perhaps by an earlier run */
        return (int)err->code;
    }
    const bool copies_in_use = runs || (departure.restarts && restart_for_copy(run));
    departure.restarts = departure.restarts && !copies_in_use;
    const int status = relocate(run, false, copies_in_use ? &departure : NULL, err);
    if (!departure.restarts || status == STATUS_UNKNOWN || (status != STATUS_OK && err->not_leader)) {
        return status; /* in the last two cases, the next run continues */
    }
    struct error started = ERROR_INIT;
    const int start = start_again(run, &started);
    if (status == STATUS_OK && start != STATUS_OK && !instance_stays_stopped(run->instance)) {
        *err = started;
        return start;
    }
    return status;
}

static int move_locked(struct rename_run *run, struct error *err)
{
    if (!str_empty(run->request.group) &&
        daemon_read(the_daemon, DB_LINEARIZABLE, read_target, run, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    return member_online(the_daemon, run->instance->member) ? move_from_online(run, err) : move_from_offline(run, err);
}

static int run_move(struct op *op, struct error *err)
{
    return rename__run(op, move_locked, err);
}

const struct op_kind move_operation_kind = {
    .type = KIND_MIGRATE, .description = "Migrating instance", .class = OP_TASK, .run = run_move};

/* This kind never fences a member: the machine's memory would be lost. */
static int move_live_locked(struct rename_run *run, struct error *err)
{
    if (instance_reachable(run->instance, err) != STATUS_OK) {
        return (int)err->code;
    }
    return move_locked(run, err);
}

static int run_live_move(struct op *op, struct error *err)
{
    return rename__run(op, move_live_locked, err);
}

const struct op_kind live_move_operation_kind = {.type = KIND_LIVE_MOVE,
                                                 .description = "Live-migrating instance",
                                                 .class = OP_TASK,
                                                 .may_cancel = true,
                                                 .run = run_live_move};
