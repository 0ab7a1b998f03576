/* See live.h. */
#include "live.h"

#include "covey/internal/v1/live_move.call.h"
#include "proto/core/cleanup.h"
#include "server/cluster/agents.h"
#include "server/cluster/members.h"
#include "server/core/operations/typed.h"
#include "server/services/instances/apply/start.h"
#include "server/services/instances/machines/mobility.h"
#include "server/services/networks/delivery/catch_up.h"
#include "server/services/transfer/passes.h"
#include "server/services/transfer/route.h"
#include "started_keys.h"
#include <inttypes.h>
#include <stdlib.h>

#define PROGRESS_KEY "live_move_progress"

enum {
    CALL_MS = 30000,    /* for a call that only asks */
    AWAIT_MS = 3600000, /* huge pages are allocated at the start, which takes about a second for each GiB */
    RESUME_MS = 60000,  /* after the switch, the operation waits so long for a target that is online */
    RESUME_RETRY_MS = 200,
    CONSOLE_MS = 500, /* the guest is paused meanwhile */
    AGENT_MS = 10000, /* for the guest's agent to answer on the target */
    AGENT_RETRY_MS = 50,
    MIB_SHIFT = 20,
};

typedef Covey__Internal__V1__InstanceSpec Spec;

/* ---- refusals ---- */

static int check_changes(const struct instance *instance, const struct destination *to, struct error *err)
{
    const Covey__Internal__V1__MoveRequest *more = to->more;
    const char *change = NULL;
    if (to->name != NULL && !str_eq(to->name, instance->name)) {
        change = "name";
    } else if (to->project != NULL && !str_eq(to->project, instance->project)) {
        change = "project";
    } else if (more != NULL && (more->n_config > 0 || more->n_devices > 0 || more->profiles != NULL)) {
        change = "configuration, devices or profiles";
    }
    return change == NULL ? STATUS_OK
                          : error_set(err, STATUS_FAILED_PRECONDITION, "A live move cannot change the %s", change);
}

/* The move's claims on the volumes exclude attachments, and the new devices may change which volumes follow. */
static int follow_devices(const struct live_move *live, const struct instance *now, struct error *err)
{
    struct op *op = live->root->op;
    if (now->pending == 0) {
        return STATUS_OK;
    }
    cargo_unlock(live->cargo);
    struct error why = ERROR_INIT;
    const int status = machine_follow_devices(now, op_arena(op), &why);
    if (status != STATUS_OK &&
        (status != STATUS_FAILED_PRECONDITION || !start_can_keep_devices(now->id, op_arena(op)))) {
        *err = why;
        return status;
    }
    return cargo_lock(live->cargo, op, now, live->cargo->to, err);
}

static int check_machine(const struct live_move *live, const struct instance *instance, struct error *err)
{
    const struct destination *to = live->cargo->to;
    struct arena *arena = op_arena(live->root->op);
    struct instance *now = NULL;
    Spec *spec = NULL;
    if (check_changes(instance, to, err) != STATUS_OK ||
        instance_find(instance->project, instance->name, arena, &now, &spec, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (to->member == 0 || to->member == now->member) { /* the machine keeps its QEMU */
        return STATUS_OK;
    }
    if (machine_check_live_move(now, spec, to->member, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    return follow_devices(live, now, err);
}

int live_begin(struct live_move *live, const struct instance *instance, struct error *err)
{
    live_settle_earlier(instance->id);
    if (check_machine(live, instance, err) != STATUS_OK) {
        return (int)err->code;
    }
    live->attempt.id = live->root->id;
    live_attempt_register(&live->attempt);
    return STATUS_OK;
}

/* ---- the writes ---- */

static int plan_arrival(struct sql *sql, struct live_move *live, const struct instance *now,
                        const struct instance *there, struct error *err)
{
    const struct transfer *root = live->root;
    char *address = NULL;
    if (sql_get_text(sql, &address, err, "SELECT address FROM nodes WHERE id = ?1", "i", (int64_t)root->member) !=
        STATUS_OK) {
        return (int)err->code;
    }
    live->target_address = arena_strdup(op_arena(root->op), address);
    free(address);
    if (start_keep_all(sql, now, root->moved, op_arena(root->op), err) != STATUS_OK ||
        start_keep_all(sql, there, root->instance, op_arena(root->op), err) != STATUS_OK) {
        return (int)err->code;
    }
    return cargo_attach(live->cargo, root->moved, root->instance, err);
}

int live_record(struct sql *sql, struct live_move *live, const struct instance *now, const struct instance *there,
                struct error *err)
{
    live->target_address = "";
    if (there->member != now->member && plan_arrival(sql, live, now, there, err) != STATUS_OK) {
        return (int)err->code;
    }
    return live_row_add(sql, live->root->id, now, live->root->moved->volume, there->member, err);
}

int live_switch(struct sql *sql, const struct live_move *live, int64_t instance, struct error *err)
{
    if (live_row_switch(sql, live->root->id, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (live->started == NULL) {
        return STATUS_OK;
    }
    if (instance_forget_interfaces(sql, instance, err) != STATUS_OK) {
        return (int)err->code;
    }
    return instance_store_started_keys(sql, instance, live->started, err);
}

/* ---- copying ---- */

static void show_progress(const struct live_move *live, const char *text, int64_t processed_bytes, int64_t total_bytes)
{
    AUTO(free_memory) char *line = xasprintf("%s: %s", live->root->moved->name, text);
    op_set_progress(live->root->op, PROGRESS_KEY, line, processed_bytes, total_bytes);
}

static void show_figures(const struct live_move *live, const Covey__Internal__V1__SendMachineResponse *sent)
{
    struct buf text = {0};
    buf_printf(&text, "Copying the %s", sent->memory ? "memory" : "disks");
    if (sent->total_bytes >> MIB_SHIFT > 0) {
        buf_printf(&text, ", %" PRId64 " of %" PRId64 " MiB left", sent->remaining_bytes >> MIB_SHIFT,
                   sent->total_bytes >> MIB_SHIFT);
    }
    if (sent->throttle_percent > 0) {
        buf_printf(&text, ", guest slowed down by %" PRId64 " %%", sent->throttle_percent);
    }
    const int64_t copied_bytes = sent->total_bytes - sent->remaining_bytes;
    show_progress(live, text.data, copied_bytes > 0 ? copied_bytes : 0, sent->total_bytes);
    buf_free(&text);
}

static Covey__Internal__V1__LiveMove side_of(const struct live_move *live, Spec *spec)
{
    Covey__Internal__V1__LiveMove move = COVEY__INTERNAL__V1__LIVE_MOVE__INIT;
    move.id = live->root->id;
    move.spec = spec;
    return move;
}

/* With the pool, the member would also measure the disk, which on Ceph takes a request for each of its objects. */
static bool agent_answers(uint64_t member, const Spec *spec, struct arena *arena)
{
    Covey__V1__InstanceState *state = NULL;
    Spec without_pool = *spec;
    without_pool.pool = NULL;
    return agent_get_instance_state(to_agent(member, arena, INSTANCE_STATE_WAIT_MS), &without_pool, &state,
                                    ERROR_IGNORED) == STATUS_OK &&
           state->status_code == CODE_RUNNING && state->processes > 0;
}

static int start_target(struct live_move *live, const struct instance *there, struct error *err)
{
    const struct transfer *root = live->root;
    const Covey__Internal__V1__LiveMove source = side_of(live, root->moved);
    Covey__Internal__V1__LiveMove target = side_of(live, root->instance);
    Covey__Internal__V1__AwaitMachineRequest request = COVEY__INTERNAL__V1__AWAIT_MACHINE_REQUEST__INIT;
    request.move = &target;
    target.spec->operation = target.id; /* a repeated call finds its own start */
    live->had_agent = agent_answers(root->from, root->moved, op_arena(root->op));
    if (networks_catch_up(there->member, there->project_id, &there->expanded.devices, err) != STATUS_OK ||
        live_move_agent_describe_machine(to_agent_until_cancelled(root->op, root->from, CALL_MS), &source,
                                         &request.hardware, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (live_move_agent_await_machine(to_agent_until_cancelled(root->op, root->member, AWAIT_MS), &request,
                                      &live->started, err) != STATUS_OK) {
        return error_prefix(err, "Failed to prepare the machine on %s", there->member_name);
    }
    crash_point("live:awaiting");
    return STATUS_OK;
}

/* This has no time limit of its own: the source reports a transfer that makes no progress. */
static int send_machine(const struct live_move *live, struct error *err)
{
    const struct transfer *root = live->root;
    Covey__Internal__V1__LiveMove source = side_of(live, root->moved);
    Covey__Internal__V1__SendMachineRequest request = COVEY__INTERNAL__V1__SEND_MACHINE_REQUEST__INIT;
    struct agent_route route = to_agent_until_cancelled(root->op, root->from, CALL_MS);
    struct arena responses;
    int status = STATUS_OK;
    arena_init(&responses);
    route.arena = &responses;
    request.move = &source;
    request.target = root->instance;
    request.target_address = (char *)live->target_address;
    request.differences = true;
    request.first = true;
    for (bool paused = false; status == STATUS_OK && !paused; request.first = false) {
        Covey__Internal__V1__SendMachineResponse *sent = NULL;
        status = live_move_agent_send_machine(route, &request, &sent, err);
        paused = status == STATUS_OK && sent->paused;
        if (status == STATUS_OK && !paused) {
            show_figures(live, sent);
            crash_point("live:sending");
        }
        arena_clear(&responses);
    }
    return status;
}

/* The source's log is removed with its volume, also if a member fails right after the switch. So the target gets the
 * log before that. A move must not fail for a log. */
static void copy_console_log(const struct live_move *live)
{
    const struct transfer *root = live->root;
    Covey__Internal__V1__PullInstanceRequest request = COVEY__INTERNAL__V1__PULL_INSTANCE_REQUEST__INIT;
    struct error err = ERROR_INIT;
    request.spec = root->instance;
    request.source = root->moved;
    request.address = (char *)root->from_address;
    if (live_move_agent_pull_console_log(to_agent(root->member, op_arena(root->op), CONSOLE_MS), &request, NULL,
                                         &err) != STATUS_OK) {
        log_info("instance.logs", "instance=%s error=\"%s\"", root->moved->name, err.text);
    }
}

/* Describing the machine also puts its generated CDs into its root volume, whose files travel first. The start on the
 * target repeats the check, so a target that cannot answer is not refused here. */
static int check_hardware(const struct live_move *live, const struct instance *there, struct error *err)
{
    const struct transfer *root = live->root;
    const Covey__Internal__V1__LiveMove source = side_of(live, root->moved);
    Covey__Internal__V1__MachineHardware *hardware = NULL;
    struct error why = ERROR_INIT;
    if (live_move_agent_describe_machine(to_agent_until_cancelled(root->op, root->from, CALL_MS), &source, &hardware,
                                         err) != STATUS_OK) {
        return (int)err->code;
    }
    if (live_move_agent_check_machine(to_agent_until_cancelled(root->op, root->member, CALL_MS), hardware, NULL,
                                      &why) != STATUS_FAILED_PRECONDITION) {
        return STATUS_OK;
    }
    *err = why;
    return error_prefix(err, "Failed to prepare the machine on %s", there->member_name);
}

int live_copy(struct live_move *live, const struct instance *there, struct error *err)
{
    struct transfer *root = live->root;
    const bool leaves = root->member != root->from;
    show_progress(live, "Copying the snapshots", 0, 0);
    if ((leaves && check_hardware(live, there, err) != STATUS_OK) ||
        cargo_copy_without_disks(live->cargo, root, err) != STATUS_OK) {
        return (int)err->code;
    }
    crash_point("live:prepared");
    if ((leaves && start_target(live, there, err) != STATUS_OK) || send_machine(live, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (leaves) {
        copy_console_log(live);
    }
    crash_point("live:sent");
    return STATUS_OK;
}

/* ---- the end ---- */

/* The agent reconnects a moment after the guest continues. A command that follows the move must not fail for that. */
static void wait_for_agent(const struct transfer *root)
{
    const int64_t until_ms = time_mono_ms() + AGENT_MS;
    while (!agent_answers(root->member, root->instance, op_arena(root->op)) && time_mono_ms() < until_ms &&
           background_pause(AGENT_RETRY_MS)) {
    }
}

int live_end(struct live_move *live, struct error *err)
{
    const int64_t until_ms = time_mono_ms() + RESUME_MS;
    int status = live_settle(live->root->id, &live->outcome, err);
    while (status != STATUS_OK && live->outcome.switched && !err->not_leader && time_mono_ms() < until_ms &&
           member_online(the_daemon, live->root->member) && background_pause(RESUME_RETRY_MS)) {
        *err = (struct error)ERROR_INIT;
        status = live_settle(live->root->id, &live->outcome, err);
    }
    if (live->outcome.delivered) {
        instance_status_note(the_daemon, live->outcome.switched ? live->root->member : live->root->from,
                             live->root->moved->project, live->root->moved->name, live->outcome.status_code);
    }
    live_attempt_unregister(&live->attempt);
    if (live->had_agent && live->outcome.switched && live->outcome.status_code == CODE_RUNNING) {
        wait_for_agent(live->root);
    }
    if (live->root->moved != NULL) {
        op_set_metadata(live->root->op, PROGRESS_KEY, json_string(""));
    }
    return status;
}
