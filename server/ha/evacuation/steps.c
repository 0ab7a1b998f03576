/* The steps of evacuations and restorations (see steps.h). What a new leader must know is in rows: in the operation's own, whether it has changed the member's
 * state (metadata) and how it failed (err); in the instance's, where it belongs and whether it should run. */
#include "steps.h"

#include "machines.h"
#include "parallel.h"
#include "server/cluster/healed.h"
#include "server/cluster/members.h"
#include "server/services/instances/move/destination.h"
#include "server/services/pools/remote.h"
#include "server/services/pools/rules.h"
#include "server/services/instances/run/halted.h"
#include "server/services/instances/run/power.h"
#include "stop_order.h"
#include "unattended.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

int transfer_open(struct op *op, struct transfer *out, struct error *err)
{
    const Covey__V1__UpdateMemberStateRequest *request =
        (const Covey__V1__UpdateMemberStateRequest *)op_request(op, &covey__v1__update_member_state_request__descriptor, err);
    if (request == NULL) {
        return err->code;
    }
    const struct view *view = view_get();
    const Covey__Internal__V1__ViewMember *member = view_member_by_id(view, op_member(op)); /* it may have another name by now */
    *out = (struct transfer){.op = op, .outcomes = {op_arena(op)}, .member = op_member(op), .name = arena_strdup(op_arena(op), member != NULL ? member->name : request->name), .mode = request->mode};
    view_unref(view);
    out->began_ms = time_mono_ms();
    return STATUS_OK;
}

static const char *operation_of(const struct transfer *transfer)
{
    return transfer->op != NULL ? op_uuid(transfer->op) : "plan";
}

static int read_pools(struct sql *sql, void *ud, struct error *err)
{
    struct transfer *transfer = ud;
    return pools_remote(sql, transfer->outcomes.arena, &transfer->remote_pools, err);
}

int transfer_find_pools(struct transfer *transfer, struct error *err)
{
    return daemon_read(the_daemon, DB_LINEARIZABLE, read_pools, transfer, NULL, err);
}

bool cluster_of_one(void)
{
    const struct view *view = view_get();
    size_t count = 0;
    for (size_t i = 0; i < view->message->n_members; i++) {
        count += view->message->members[i]->state != MEMBER_PENDING;
    }
    view_unref(view);
    return count == 1;
}

bool transfer_continues(const struct error *err)
{
    return err->code == STATUS_UNKNOWN || err->not_leader;
}

void transfer_event(const struct transfer *transfer, const char *action)
{
    char *source = xasprintf("/1.0/cluster/members/%s", transfer->name);
    events_lifecycle(action, source, "default", op_requestor(transfer->op), NULL, NULL);
    free(source);
}

void transfer_progress(struct transfer *transfer, const char *verb, const struct instance *instance, const char *preposition, const char *place)
{
    struct buf text = {0};
    buf_printf(&text, "%s \"%s\" in project \"%s\"", verb, instance->name, instance->project);
    if (place != NULL) {
        buf_printf(&text, " %s \"%s\"", preposition, place);
    }
    transfer_put_count(transfer, &text);
    op_set_metadata(transfer->op, transfer->progress != NULL ? transfer->progress : "evacuation_progress", json_string(text.data));
    buf_free(&text);
}

/* ---- the member's state ---- */

struct turn {
    struct transfer *transfer;
    enum member_state state;
    const struct error *why; /* of an undo */
};

/* Whether an earlier run of the operation began, or the failure that it has ended with. */
static int read_earlier(struct sql *sql, const char *uuid, bool *began, struct error *err)
{
    struct error failure = ERROR_INIT;
    struct sql_stmt *s = sql_query(sql, "SELECT metadata, err, err_code FROM operations WHERE uuid = ?1", "s", uuid);
    while (sql_next(s)) {
        *began = sql_text(s, 0)[0] != '\0';
        if (sql_text(s, 1)[0] != '\0') {
            error_set(&failure, (enum status)sql_int(s, 2), "%s", sql_text(s, 1));
        }
    }
    int status = sql_done(s, err);
    if (status == STATUS_OK && failure.code != STATUS_OK) {
        *err = failure;
        status = (int)failure.code;
    }
    return status;
}

static int check_turn(struct sql *sql, void *ud, struct error *err)
{
    const struct turn *turn = ud;
    int64_t state = 0, others = 0;
    int status = sql_get_int(sql, &state, err, "SELECT state FROM nodes WHERE id = ?1", "i", (int64_t)turn->transfer->member);
    if (status == STATUS_NOT_FOUND) {
        return error_set(err, STATUS_NOT_FOUND, "Cluster member not found");
    }
    if (status == STATUS_OK && state == MEMBER_PENDING) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "Cannot evacuate or restore a pending cluster member");
    }
    bool unfinished = false; /* in service after a shutdown, but without all of its instances */
    if (status == STATUS_OK && state == MEMBER_CREATED) {
        status = member_has_shutdown_mark(sql, turn->transfer->member, &unfinished, err);
    }
    if (status == STATUS_OK && state == (int64_t)turn->state && !unfinished) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "Cluster member is already %s", state == MEMBER_EVACUATED ? "evacuated" : "restored");
    }
    status = status == STATUS_OK ? sql_get_int(sql, &others, err, "SELECT count(*) FROM operations WHERE node_id = ?1 AND uuid <> ?2 AND type IN (?3, ?4) AND status = ?5 AND metadata <> ''",
        "isiii", (int64_t)turn->transfer->member, operation_of(turn->transfer), (int64_t)KIND_EVACUATE, (int64_t)KIND_RESTORE, (int64_t)OP_RUNNING) : status;
    return status == STATUS_OK && others > 0 ? error_set(err, STATUS_FAILED_PRECONDITION, "Cluster member is still being %s",
                                                  turn->state == MEMBER_EVACUATED ? "restored" : "evacuated") : status;
}

static int write_begin(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct turn *turn = ud;
    const char *uuid = op_uuid(turn->transfer->op);
    int status = read_earlier(sql, uuid, &turn->transfer->again, err);
    if (status != STATUS_OK || turn->transfer->again) {
        return status;
    }
    status = check_turn(sql, ud, err);
    status = status == STATUS_OK ? unattended_unmark(sql, turn->transfer->member, err) : status;
    status = status == STATUS_OK ? sql_exec(sql, err, "UPDATE nodes SET state = ?2 WHERE id = ?1", "ii", (int64_t)turn->transfer->member, (int64_t)turn->state) : status;
    return status == STATUS_OK ? sql_exec(sql, err, "UPDATE operations SET metadata = '" TRANSFER_BEGUN_METADATA "' WHERE uuid = ?1", "s", uuid) : status;
}

static int write_undo(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct turn *turn = ud;
    int status = sql_exec(sql, err, "UPDATE nodes SET state = ?2 WHERE id = ?1", "ii", (int64_t)turn->transfer->member, (int64_t)turn->state);
    return status == STATUS_OK ? sql_exec(sql, err, "UPDATE operations SET err = ?2, err_code = ?3 WHERE uuid = ?1", "ssi", op_uuid(turn->transfer->op),
                                     turn->why->text, (int64_t)turn->why->code) : status;
}

int transfer_begin(struct transfer *transfer, enum member_state state, struct error *err)
{
    struct turn turn = {.transfer = transfer, .state = state};
    if (str_eq(transfer->mode, UNATTENDED_MODE)) {
        transfer->cause = state == MEMBER_EVACUATED ? TRANSFER_BEFORE_SHUTDOWN : TRANSFER_AFTER_SHUTDOWN;
        transfer->mode = "";
    }
    int status = daemon_write(the_daemon, NULL, write_begin, &turn, NULL, NULL, NULL, err);
    if (status == STATUS_OK) {
        crash_point("transfer:begun");
        view_propagate(the_daemon);
    }
    return status;
}

int transfer_check(struct transfer *transfer, enum member_state state, struct error *err)
{
    struct turn turn = {.transfer = transfer, .state = state};
    return daemon_read(the_daemon, DB_LINEARIZABLE, check_turn, &turn, NULL, err);
}

int transfer_end(struct transfer *transfer, int status, struct error *err)
{
    if (status != STATUS_OK && transfer_continues(err)) {
        return status;
    }
    const int published = outcomes_publish(&transfer->outcomes, transfer->op, status == STATUS_OK ? err : ERROR_IGNORED);
    return status == STATUS_OK ? published : status;
}

int transfer_undo(struct transfer *transfer, enum member_state state, struct error *why)
{
    struct turn turn = {.transfer = transfer, .state = state, .why = why};
    struct error err = ERROR_INIT;
    if (transfer_continues(why) || transfer->cause != TRANSFER_REQUESTED) {
        return (int)why->code;
    }
    if (op_write(transfer->op, "undo", write_undo, &turn, NULL, &err) != STATUS_OK) {
        *why = err; /* most likely another member leads: it runs the operation again */
    } else {
        view_propagate(the_daemon);
    }
    return (int)why->code;
}

/* ---- instances ---- */

struct listing {
    struct transfer *transfer;
    bool elsewhere;
    struct instance_name *list;
    size_t count;
};

static int read_list(struct sql *sql, void *ud, struct error *err)
{
    struct listing *in = ud;
    struct arena *arena = in->transfer->outcomes.arena;
    const int64_t member = (int64_t)in->transfer->member;
    int64_t total = 0;
    in->count = 0;
    int status = sql_get_int(sql, &total, err, "SELECT count(*) FROM instances", "");
    in->list = arena_alloc(arena, ((size_t)total + 1) * sizeof *in->list);
    struct sql_stmt *s = in->elsewhere
        ? sql_query(sql, "SELECT p.name, i.name FROM instances i JOIN projects p ON p.id = i.project_id"
                         " WHERE i.node_id <> ?1 AND i.phase = 0 AND (i.operation = ?2 OR EXISTS (SELECT 1 FROM instances_config c"
                         " WHERE c.instance_id = i.id AND c.key = '" EVACUATION_ORIGIN "' AND c.value = (SELECT name FROM nodes WHERE id = ?1)))"
                         " ORDER BY p.name, i.name", "is", member, operation_of(in->transfer))
        : sql_query(sql, "SELECT p.name, i.name FROM instances i JOIN projects p ON p.id = i.project_id WHERE i.node_id = ?1 ORDER BY p.name, i.name", "i", member);
    while (status == STATUS_OK && in->count < (size_t)total && sql_next(s)) {
        in->list[in->count++] = (struct instance_name){arena_strdup(arena, sql_text(s, 0)), arena_strdup(arena, sql_text(s, 1))};
    }
    int done = sql_done(s, status == STATUS_OK ? err : ERROR_IGNORED);
    return status == STATUS_OK ? done : status;
}

int transfer_list(struct transfer *transfer, bool elsewhere, struct instance_name **out, size_t *count, struct error *err)
{
    struct listing in = {.transfer = transfer, .elsewhere = elsewhere};
    int status = daemon_read(the_daemon, DB_LINEARIZABLE, read_list, &in, NULL, err);
    *out = in.list;
    *count = status == STATUS_OK ? in.count : 0;
    return status;
}

static int find(struct transfer *transfer, const struct instance_name *name, struct held *held, struct error *err)
{
    int status = instance_find(name->project, name->name, &held->arena, &held->instance, &held->spec, err);
    if (status == STATUS_OK) {
        held->spec->operation = (char *)op_uuid(transfer->op);
    }
    return status;
}

int held_take(struct transfer *transfer, const struct instance_name *name, struct held *out, struct error *err)
{
    int64_t until = time_mono_ms() + TRANSFER_BUSY_MS;
    *out = (struct held){0};
    arena_init(&out->arena);
    int status = find(transfer, name, out, err);
    if (status != STATUS_OK) {
        return status;
    }
    do { /* each try waits */
        status = instance_enter(out->instance->id, "migrate", false, err);
    } while (status == STATUS_FAILED_PRECONDITION && time_mono_ms() < until && daemon_leads(the_daemon));
    if (status != STATUS_OK) {
        return status;
    }
    out->id = out->instance->id;
    status = find(transfer, name, out, err); /* what the one before has changed */
    if (status == STATUS_OK && (out->instance->id != out->id || out->instance->phase != PHASE_CREATED)) {
        status = error_set(err, STATUS_NOT_FOUND, "Instance not found");
    }
    return status == STATUS_OK ? instance_settle_stop(out->instance, out->spec, &out->arena, err) : status;
}

int held_reload(struct transfer *transfer, struct held *held, struct error *err)
{
    return find(transfer, &(struct instance_name){held->instance->project, held->instance->name}, held, err);
}

void held_release(struct held *held)
{
    stop_order_leave(held);
    if (held->id != 0) {
        instance_leave(held->id);
    }
    arena_clear(&held->arena);
}

struct mark {
    int64_t instance;
    uint64_t origin; /* 0 = it has one, or is not at home */
    bool ran;        /* set only while the power state is derived from POWER_KEY */
};

static int write_mark(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct mark *mark = ud;
    char *name = NULL;
    int status = mark->ran ? config_put(sql, mark->instance, POWER_KEY, "RUNNING", err) : STATUS_OK;
    if (status == STATUS_OK && mark->origin != 0 && (status = sql_get_text(sql, &name, err, "SELECT name FROM nodes WHERE id = ?1", "i", (int64_t)mark->origin)) == STATUS_OK) {
        status = config_put(sql, mark->instance, EVACUATION_ORIGIN, name, err);
    }
    free(name);
    return status;
}

int held_mark_home(struct transfer *transfer, struct held *held, struct error *err)
{
    struct mark mark = {.instance = held->id, .origin = transfer->member};
    return settings_get(&held->instance->own.config, EVACUATION_ORIGIN) != NULL ? STATUS_OK : daemon_write(the_daemon, NULL, write_mark, &mark, NULL, NULL, NULL, err);
}

int held_stop(struct transfer *transfer, struct held *held, bool home, bool force, bool *ran, struct error *err)
{
    struct instance *instance = held->instance;
    int64_t code = instance_live_status(instance, held->spec, &held->arena);
    *ran = evacuation_ran(code_alive(code) || instance_restarts_itself(instance), instance->power.state, &instance->own.config, transfer->name);
    outcomes_entry(&transfer->outcomes, instance)->was_running |= *ran && !instance_stays_stopped(instance);
    struct mark mark = {.instance = instance->id, .ran = *ran && !instance->power.stored};
    mark.origin = home && settings_get(&instance->own.config, EVACUATION_ORIGIN) == NULL ? transfer->member : 0; /* the first origin stays */
    int status = mark.ran || mark.origin != 0 ? daemon_write(the_daemon, NULL, write_mark, &mark, NULL, NULL, NULL, err) : STATUS_OK;
    if (status != STATUS_OK || code == CODE_STOPPED) {
        return status;
    }
    transfer_decided(transfer);
    transfer_progress(transfer, "Stopping", instance, NULL, NULL);
    bool saved = false;
    status = held->saves_state ? held_stop_with_state(transfer, held, &saved, err) : STATUS_OK;
    if (status == STATUS_OK && !saved) {
        status = instance_shut_down(instance->member, held->spec, force || code == CODE_FROZEN ? 0 : instance_shutdown_s(&instance->expanded.config), true, err);
    }
    if (status == STATUS_OK) {
        instance_status_note(the_daemon, instance->member, instance->project, instance->name, CODE_STOPPED);
        instance_event(force || saved ? "instance-stopped" : "instance-shutdown", instance, op_requestor(transfer->op), NULL);
        op_tell(transfer->op);
        crash_point("transfer:stopped");
    }
    return status;
}

int held_plan_stop(struct transfer *transfer, struct held *held, bool home, struct error *err)
{
    held->stop_home = home;
    held->stop_due = code_alive(instance_live_status(held->instance, held->spec, &held->arena));
    outcomes_entry(&transfer->outcomes, held->instance)->was_running |= held->stop_due && !instance_stays_stopped(held->instance);
    if (stop_order_enter(held, err) != STATUS_OK) {
        return (int)err->code;
    }
    return held->stop_due ? STATUS_OK : held_stop(transfer, held, home, false, &held->ran, err);
}

int held_finish_stop(struct transfer *transfer, struct held *held, struct error *err)
{
    if (!held->stop_due) {
        return STATUS_OK;
    }
    held->stop_due = false;
    const int status = instance_settle_stop_in_move(held->instance, held->spec, &held->arena, err); /* the guest may have powered off meanwhile */
    if (status != STATUS_OK || held_stop(transfer, held, held->stop_home, false, &held->ran, err) != STATUS_OK) {
        return (int)err->code;
    }
    held->ran = held->ran || power_should_run(held->instance->power.state); /* or crashed */
    return STATUS_OK;
}

bool held_ran(struct transfer *transfer, struct held *held)
{
    return !instance_stays_stopped(held->instance) &&
           evacuation_ran(code_alive(instance_live_status(held->instance, held->spec, &held->arena)) || instance_restarts_itself(held->instance), held->instance->power.state, &held->instance->own.config, transfer->name);
}

bool held_starts(const struct held *held, bool ran)
{
    return !instance_stays_stopped(held->instance) && evacuation_starts(ran, held->instance->power.state, &held->instance->expanded.config);
}

bool held_rests(struct held *held)
{
    return power_should_run(held->instance->power.state) && instance_live_status(held->instance, held->spec, &held->arena) == CODE_STOPPED;
}

struct due_stop {
    struct transfer *transfer;
    struct held *held;
};

static int stop_for_move(void *ud, struct error *err)
{
    const struct due_stop *due = ud;
    return stop_order_wait(due->transfer, due->held, true, err) == STATUS_OK ? held_finish_stop(due->transfer, due->held, err) : (int)err->code;
}

void held_undo_stop(struct transfer *transfer, struct held *held)
{
    const struct instance_name name = {held->instance->project, held->instance->name};
    struct instance *now = NULL;
    Covey__Internal__V1__InstanceSpec *spec = NULL;
    struct error why = ERROR_INIT;
    if (!held->ran || held->stop_due) {
        return;
    }
    const int status = instance_find(name.project, name.name, &held->arena, &now, &spec, &why); /* only its row says where it may run */
    if (status == STATUS_OK) {
        spec->operation = held->spec->operation;
        held->instance = now;
        held->spec = spec;
    }
    if (status != STATUS_OK || (held_rests(held) && held_start(transfer, held, &why) != STATUS_OK)) {
        log_warn("evacuation.restart", "instance=%s project=%s error=\"%s\"", name.name, name.project, why.text);
    }
    held->stop_due = code_alive(instance_live_status(held->instance, held->spec, &held->arena));
    held->ran = !held->stop_due;
}

int held_move(struct transfer *transfer, struct held *held, uint64_t target, struct error *err)
{
    if (op_taken_up(transfer->op) && held->spec->pool != NULL && !pool_driver_remote(held->spec->pool->driver)) {
        held_undo_stop(transfer, held); /* of an earlier leader, whose copy begins again */
    }
    bool moved = false;
    const int live = held_move_live(transfer, held, target, &moved, err);
    if (live != STATUS_OK || moved) {
        return live;
    }
    const struct destination to = {.member = target,
                                   .abandoned = transfer->abandoned && held->instance->member == transfer->member,
                                   .restored = target == transfer->member,
                                   .stop = held->stop_due ? stop_for_move : NULL,
                                   .stop_ud = &(struct due_stop){transfer, held}};
    transfer_decided(transfer);
    int status = instance_move_to(transfer->op, held->instance, &to, err);
    if (status == STATUS_OK) {
        crash_point("transfer:moved");
    } else {
        outcomes_explain(&transfer->outcomes, held->instance, arena_printf(&held->arena, "the move failed: %s", err->text));
    }
    return status == STATUS_OK ? held_reload(transfer, held, err) : status;
}

int held_start(struct transfer *transfer, struct held *held, struct error *err)
{
    transfer_progress(transfer, "Starting", held->instance, NULL, NULL);
    outcomes_entry(&transfer->outcomes, held->instance)->was_running |= power_should_run(held->instance->power.state);
    int status = instance_start(transfer->op, held->instance, held->spec, &held->arena, err);
    if (status == STATUS_OK) {
        stop_order_note_up(held);
        instance_event("instance-started", held->instance, op_requestor(transfer->op), NULL);
        op_tell(transfer->op);
    } else if (instance_stays_stopped(held->instance) && !transfer_continues(err)) {
        outcomes_entry(&transfer->outcomes, held->instance)->was_running = false; /* a user has stopped it meanwhile */
        *err = (struct error)ERROR_INIT;
        return STATUS_OK;
    } else {
        outcomes_explain(&transfer->outcomes, held->instance, arena_printf(&held->arena, "the start failed: %s", err->text));
    }
    return status;
}

static int write_forget(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    return config_put(sql, *(const int64_t *)ud, EVACUATION_ORIGIN, NULL, err);
}

int held_forget_origin(struct transfer *transfer, struct held *held, struct error *err)
{
    return daemon_write(the_daemon, NULL, write_forget, &held->id, NULL, NULL, NULL, err);
}

int transfer_start_moved(struct transfer *transfer, int (*start)(struct transfer *transfer, struct held *held, struct error *err), struct error *err)
{
    struct instance_name *list = NULL;
    size_t count = 0;
    int status = transfer_list(transfer, true, &list, &count, err);
    for (size_t i = 0; i < count && status == STATUS_OK; i++) {
        struct held held;
        status = held_take(transfer, &list[i], &held, err);
        if (status == STATUS_OK && held.instance->member_state == MEMBER_CREATED && held_rests(&held)) {
            status = start(transfer, &held, err);
        } else if (status == STATUS_OK && op_taken_up(transfer->op)) { /* the former leader may just have started it */
            stop_order_note_up(&held);
        }
        held_release(&held);
        status = status == STATUS_NOT_FOUND ? STATUS_OK : status;
    }
    return status;
}
