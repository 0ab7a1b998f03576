/* See held.h. */
#include "held.h"

#include "phases.h"
#include "server/cluster/agents.h"
#include "server/cluster/members.h"
#include "server/core/operations/warn.h"
#include "server/services/instances/machines/saved_state.h"
#include "server/services/instances/run/halted.h"
#include "server/services/instances/run/power.h"
#include "stop_order.h"
#include <inttypes.h>
#include <stdlib.h>

#define ORIGIN_KEY "volatile.evacuate.origin"

static int read_instance(struct sql *sql, void *ud, struct error *err)
{
    struct held *held = ud;
    struct instance *instance = NULL;
    Covey__Internal__V1__InstanceSpec *spec = NULL;
    int64_t rows = 0;
    if (sql_get_int(sql, &rows, err, "SELECT count(*) FROM instances WHERE id = ?1", "i", held->id) != STATUS_OK ||
        (rows > 0 && (instance_load_id(sql, held->id, &held->arena, &instance, err) != STATUS_OK ||
                      instance_agent_spec(sql, instance, &held->arena, &spec, err) != STATUS_OK))) {
        return (int)err->code;
    }
    held->gone = instance == NULL || instance->phase != PHASE_CREATED;
    if (spec != NULL) {
        spec->operation = held->op != NULL ? (char *)op_uuid(held->op) : spec->operation;
        held->instance = instance;
        held->spec = spec;
    }
    return STATUS_OK;
}

int held_load(struct held *held, struct error *err)
{
    return daemon_read(the_daemon, DB_LINEARIZABLE, read_instance, held, NULL, err);
}

int held_forgive_deletion(struct held *held, int status, struct error *err)
{
    if (status == STATUS_OK || relocation_resumes_after(err) || held_load(held, ERROR_IGNORED) != STATUS_OK ||
        !held->gone) {
        return status;
    }
    *err = (struct error)ERROR_INIT;
    return STATUS_OK;
}

/* In a resumed operation, the guest may have been obeying the earlier run. */
bool held_has_ended(struct held *held)
{
    return !op_taken_up(held->op) && instance_awaits_deletion(held->instance, held->spec, &held->arena);
}

/* The sweep leaves the instances of an evacuated member alone. */
static int settle_exit(struct held *held, struct error *err)
{
    if (!held_has_ended(held)) {
        return instance_settle_stop(held->instance, held->spec, &held->arena, err);
    }
    if (instance_delete_ended(held->instance, held->spec, &held->arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    return held_load(held, err);
}

int held_open(struct held *held, struct error *err)
{
    covey_assert(held->job != NULL);
    if (held_load(held, err) != STATUS_OK) {
        return (int)err->code;
    }
    return held->gone ? STATUS_OK : settle_exit(held, err);
}

void held_release(struct held *held)
{
    stop_order_leave(held);
    job_end(&held->job);
    arena_clear(&held->arena);
}

int64_t held_status(struct held *held)
{
    return instance_live_status(held->instance, held->spec, &held->arena);
}

bool held_rests(struct held *held)
{
    return power_should_run(held->instance->power.state) && held_status(held) == CODE_STOPPED;
}

void held_show_progress(struct held *held, const char *verb, const char *preposition, const char *place)
{
    if (held->owner != NULL) {
        held->owner->show_progress(held, verb, preposition, place);
    }
}

/* ---- the home member ---- */

static int write_home(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct held *held = ud;
    char *name = NULL;
    if (held->home != 0 &&
        sql_get_text(sql, &name, err, "SELECT name FROM nodes WHERE id = ?1", "i", (int64_t)held->home) != STATUS_OK) {
        return (int)err->code;
    }
    const int status = config_put(sql, held->id, ORIGIN_KEY, name, err);
    free(name);
    return status;
}

int held_mark_home(struct held *held, struct error *err)
{
    if (held->home == 0 || settings_get(&held->instance->own.config, ORIGIN_KEY) != NULL) {
        return STATUS_OK;
    }
    return daemon_write(the_daemon, NULL, write_home, held, NULL, NULL, NULL, err);
}

int held_forget_home(struct held *held, struct error *err)
{
    held->home = 0;
    return daemon_write(the_daemon, NULL, write_home, held, NULL, NULL, NULL, err);
}

/* ---- pauses ---- */

static int write_pause(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    buf_puts(result, ((const struct held *)ud)->pause == PAUSE_KEPT ? "1" : "0");
    return STATUS_OK;
}

/* A step is written once, so a later run of the operation gets the result of the first. */
static int exchange_pause(struct held *held, struct error *err)
{
    struct buf stored = {0};
    const char *step = arena_printf(&held->arena, "paused-%" PRId64, held->id);
    const int status = op_write(held->op, step, write_pause, held, &stored, err);
    if (status == STATUS_OK && held->pause == PAUSE_UNKNOWN) {
        held->pause = stored.len > 0 && stored.data[0] == '1' ? PAUSE_KEPT : PAUSE_NONE;
    }
    buf_free(&stored);
    return status;
}

int held_keep_pause(struct held *held, struct error *err)
{
    held->pause = held_status(held) == CODE_FROZEN ? PAUSE_KEPT : PAUSE_NONE;
    return held->pause == PAUSE_KEPT ? exchange_pause(held, err) : STATUS_OK;
}

static int pause_again(struct held *held, struct error *err)
{
    const struct instance *instance = held->instance;
    if (held->pause == PAUSE_UNKNOWN && op_taken_up(held->op) && exchange_pause(held, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (held->pause != PAUSE_KEPT) {
        return STATUS_OK;
    }
    if (power_pause(instance->member, held->spec, true, &held->arena, err) != STATUS_OK) {
        return error_prefix(err, "The instance has started on %s, but could not be paused again",
                            instance->member_name);
    }
    instance_event("instance-paused", instance, op_requestor(held->op), NULL);
    op_warn(held->op, "The paused instance %s has been restarted, and paused again.", instance->name);
    return STATUS_OK;
}

/* ---- stops and starts ---- */

static int send_stop(struct held *held, enum held_stop_kind kind, struct error *err)
{
    const struct instance *instance = held->instance;
    if (kind == HELD_SAVE_STATE) {
        Covey__Internal__V1__StopInstanceRequest request = COVEY__INTERNAL__V1__STOP_INSTANCE_REQUEST__INIT;
        request.spec = held->spec;
        return saved_state_stop(instance, request,
                                power_route(instance->member, held->spec, &held->arena, SAVED_STATE_MS), err);
    }
    const enum shutdown_kind clean = held->priority == STOP_SHUTDOWN ? SHUTDOWN_OF_HOST : SHUTDOWN_PLANNED;
    return instance_shut_down(held->job, instance, held->spec, kind == HELD_KILL ? SHUTDOWN_KILL : clean, err);
}

int held_stop(struct held *held, enum held_stop_kind kind, struct error *err)
{
    const struct instance *instance = held->instance;
    const int64_t code = held_status(held);
    if (held_mark_home(held, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (code == CODE_STOPPED) {
        /* The host then forgets an exit that an earlier run has caused, which the member's restore could misread. */
        const bool repeats = held->home != 0 && op_taken_up(held->op) && power_should_run(instance->power.state);
        return repeats ? send_stop(held, HELD_KILL, err) : STATUS_OK;
    }
    held_show_progress(held, "Stopping", NULL, NULL);
    if (send_stop(held, kind, err) != STATUS_OK) {
        return (int)err->code;
    }
    instance_status_note(the_daemon, instance->member, instance->project, instance->name, CODE_STOPPED);
    instance_event(kind == HELD_SHUT_DOWN ? "instance-shutdown" : "instance-stopped", instance, op_requestor(held->op),
                   NULL);
    if (held->owner != NULL) { /* its next write may be far away */
        op_tell(held->op);
    }
    crash_point(held->owner != NULL ? "transfer:stopped" : "migrate:stopped");
    return STATUS_OK;
}

/* An operation records only one start of an instance as its step, so `op` is NULL if another start may follow. */
static int start_instance(struct held *held, struct op *op, struct error *err)
{
    held_show_progress(held, "Starting", NULL, NULL);
    if (job_enter_phase(held->job, JOB_PHASE_ALONE, held->id, err) != STATUS_OK ||
        instance_start(op, held->instance, held->spec, &held->arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    stop_order_note_up(held);
    instance_event("instance-started", held->instance, op_requestor(held->op), NULL);
    op_tell(held->op);
    return STATUS_OK;
}

int held_start(struct held *held, struct error *err)
{
    struct error why = ERROR_INIT;
    if (held->owner != NULL && held->owner->await_start_order(held, err) != STATUS_OK) {
        return (int)err->code;
    }
    const int status = start_instance(held, held->op, &why);
    if (held->owner != NULL) {
        held->owner->note_start(held, &why);
    }
    if (status == STATUS_OK) {
        return pause_again(held, err);
    }
    if (instance_stays_stopped(held->instance) && !relocation_resumes_after(&why)) {
        return STATUS_OK;
    }
    *err = why;
    return status;
}

int held_restart(struct held *held, struct error *err)
{
    return start_instance(held, NULL, err) == STATUS_OK ? pause_again(held, err) : (int)err->code;
}
