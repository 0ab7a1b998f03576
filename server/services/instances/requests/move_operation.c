/* See move_operation.h. A running instance is stopped, moved and started again, unless it is a virtual machine
 * that is to keep running. */
#include "move_operation.h"

#include "proto/rpc/refusal.h"
#include "server/agent/runtimes.h"
#include "server/cluster/members.h"
#include "server/services/instances/move/move.h"
#include "server/services/instances/move/relocate.h"
#include "server/services/instances/move/rename.h"
#include "server/services/instances/relocation/relocation.h"
#include "server/services/instances/rules.h"
#include "server/services/instances/run/due_start.h"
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

/* The member was chosen when the operation was created. */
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

/* Applies the rest of the request: the group, name, project and configuration. */
static int finish_request(struct relocation *relocation, struct error *err)
{
    struct rename_run *run = relocation->ud;
    struct held *held = relocation->held;
    if ((move_request_leaves_member(&run->request) &&
         !str_eq(settings_get(&run->instance->own.config, "volatile.cluster.group"), run->request.group) &&
         op_write(run->op, "group", write_group, &run->request, NULL, err) != STATUS_OK) ||
        rename__apply(run, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (!relocation->state.starts && due_start_cancel(held->id, err) != STATUS_OK) {
        return (int)err->code;
    }
    held->instance = run->instance;
    held->spec = run->spec;
    held->spec->operation = (char *)op_uuid(run->op);
    return STATUS_OK;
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

static int fence_source(struct rename_run *run, struct error *err)
{
    if (daemon_read(the_daemon, DB_LINEARIZABLE, rename__read_there, run, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    const char *driver = run->spec->pool != NULL ? run->spec->pool->driver : NULL;
    if (move_needs_fence(driver, run->instance->pool_id, run->there.pool_id) &&
        fence_member(run->op, run->instance->member, err) != STATUS_OK) {
        return (int)err->code;
    }
    return STATUS_OK;
}

/* Finds out what earlier runs of the operation have left to do. */
static int read_progress(const struct rename_run *run, struct relocation *relocation, struct error *err)
{
    struct relocation_state *state = &relocation->state;
    struct rename_run copy = *run; /* a failed read leaves it incomplete; the move then reports the cause */
    /* An earlier run may have fenced the member, which has returned since. */
    if (op_taken_up(run->op) && fence_member(run->op, 0, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (has_arrived(run) &&
        daemon_read(the_daemon, DB_LINEARIZABLE, rename__read_there, &copy, NULL, ERROR_IGNORED) == STATUS_OK &&
        rename__has_settings(&copy)) {
        state->place = PLACE_TARGET;
    }
    if (run->request.keep_running) {
        return STATUS_OK;
    }
    state->starts = run->request.was_running;
    return instance_note_ran(run->op, run->instance, code_alive(held_status(relocation->held)), &state->starts, err);
}

static int relocate_held(struct rename_run *run, struct held *held, struct error *err)
{
    struct relocation relocation = {.held = held,
                                    .to = move_request_destination(&run->request),
                                    .state = {.method = run->request.keep_running ? METHOD_LIVE : METHOD_COLD},
                                    .cancels_boot_start = !run->request.was_running,
                                    .finish = finish_request,
                                    .ud = run};
    relocation.to.began = run->began = &run->instance->expanded;
    relocation.to.abandoned = !member_online(the_daemon, run->instance->member);
    if ((relocation.to.abandoned ? fence_source(run, err) : read_progress(run, &relocation, err)) != STATUS_OK) {
        return (int)err->code;
    }
    const enum relocation_result result = relocation_run(&relocation, err);
    if (result == RELOCATION_GONE && relocation.state.failed < RELOCATION_FINISH) {
        return error_because(err, CAUSE_NO_INSTANCE, STATUS_NOT_FOUND, "Instance not found%s",
                             held->instance->ephemeral ? ": it was ephemeral, and has stopped during the move" : "");
    }
    if (result == RELOCATION_FAILED && relocation.state.failed == RELOCATION_LIVE &&
        err->code == STATUS_FAILED_PRECONDITION && runtimes_can_move_live(held->instance->type)) {
        if (err->cause == CAUSE_NONE) {
            err->cause = CAUSE_RUNNING;
        }
        return error_offer(err, OPTION_RESTART_TO_MOVE, "{} moves it with a restart");
    }
    return relocation_status(result, err);
}

static int move_locked(struct rename_run *run, struct error *err)
{
    if (move_request_needs_placement(&run->request) &&
        daemon_read(the_daemon, DB_LINEARIZABLE, read_target, run, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    struct held held = {.op = run->op,
                        .id = run->instance->id,
                        .priority = STOP_MANUAL,
                        .instance = run->instance,
                        .spec = run->spec,
                        .job = run->job};
    arena_init(&held.arena);
    const int status = relocate_held(run, &held, err);
    held.job = NULL; /* rename__run() ends it */
    held_release(&held);
    return status;
}

static int run_move(struct op *op, struct error *err)
{
    return rename__run(op, move_locked, err);
}

const struct op_kind move_operation_kind = {
    .type = KIND_MIGRATE, .description = "Migrating instance", .class = OP_TASK, .may_cancel = true, .run = run_move};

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
