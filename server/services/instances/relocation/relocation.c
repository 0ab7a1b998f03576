/* See relocation.h. This is the work of each phase; phases.c decides which one comes next. */
#include "relocation.h"

#include "crash_watch.h"
#include "proto/rpc/refusal.h"
#include "server/agent/runtimes.h"
#include "server/cluster/members.h"
#include "server/core/operations/interrupt.h"
#include "server/core/operations/job_interrupts.h"
#include "server/services/instances/run/automatic_start.h"
#include "server/services/instances/run/due_start.h"
#include "server/services/instances/run/halted.h"
#include "server/services/pools/rules.h"
#include "stop_order.h"

enum {
    DETACH_MS = 200, /* the leader notices a member's death a moment after a call to it has failed */
    YIELD_MS = 3000, /* between two attempts of a live move; an operator often sends several changes */
    YIELDS_MAX = 5,  /* so that a stream of changes cannot prevent an evacuation */
};

struct relocation_work {
    struct relocation *relocation;
    struct relocation_state *state;
    struct held *held;
    const struct instance *source; /* the instance at the beginning */
    struct move *move;             /* from PREPARE until SWITCH or DISCARD */
    bool stopped;                  /* it was running when STOP began */
    bool start_is_recorded;
    bool has_ended; /* it is ephemeral, and has exited on its source */
};

/* ---- the facts ---- */

static bool source_would_start(const struct relocation_work *work)
{
    return !work->relocation->cancels_boot_start && !work->relocation->to.abandoned &&
           work->source->member_state == MEMBER_CREATED && !work->has_ended &&
           automatic_start_is_due(work->held->instance);
}

static void read_activity(struct relocation_work *work)
{
    struct relocation_state *state = work->state;
    /* After a user's stop in the meantime, the start is refused, and records that stop as done. */
    state->should_run = work->stopped || power_should_run(work->held->instance->power.state);
    if (work->relocation->to.abandoned && work->held->instance->member == work->source->member) {
        state->activity = ACTIVITY_FENCED;
        return;
    }
    const int64_t code = held_status(work->held);
    state->activity = code_alive(code) ? ACTIVITY_RUNNING : code == CODE_STOPPED ? ACTIVITY_STOPPED : ACTIVITY_UNKNOWN;
    work->has_ended |= code == CODE_STOPPED && !work->stopped && held_has_ended(work->held);
    state->should_run = state->should_run && !work->has_ended;
    state->boot_starts = source_would_start(work);
}

/* The guest may have powered off while its data was copied. */
static int refresh_activity(struct relocation_work *work, struct error *err)
{
    struct held *held = work->held;
    if (work->state->activity == ACTIVITY_RUNNING && !work->stopped && work->state->method != METHOD_LIVE &&
        instance_settle_stop_in_move(held->instance, held->spec, &held->arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    read_activity(work);
    return STATUS_OK;
}

static int observe(void *ud, struct error *err)
{
    struct relocation_work *work = ud;
    struct held *held = work->held;
    if (held_load(held, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (held->gone) {
        work->state->place = PLACE_DELETED;
        return STATUS_OK;
    }
    if (held->instance->member != work->source->member || held->instance->pool_id != work->source->pool_id) {
        work->state->place = PLACE_TARGET;
    }
    return refresh_activity(work, err);
}

static int read_in_service(struct sql *sql, void *ud, struct error *err)
{
    int64_t *member = ud;
    return sql_get_int(sql, member, err, "SELECT coalesce(max(id), 0) FROM nodes WHERE id = ?1 AND state = ?2", "ii",
                       *member, (int64_t)MEMBER_CREATED);
}

bool relocation_target_is_lost(uint64_t member)
{
    int64_t found = (int64_t)member;
    background_pause(DETACH_MS);
    return !attach_member_ready(member) ||
           (daemon_read(the_daemon, DB_LOCAL, read_in_service, &found, NULL, ERROR_IGNORED) == STATUS_OK && found == 0);
}

/* ---- the phases ---- */

static void end_move(struct relocation_work *work)
{
    move_end(work->move);
    work->move = NULL;
}

static int discard_volumes(struct relocation_work *work, struct error *err)
{
    if (work->move != NULL) {
        move_discard(work->move);
        end_move(work);
    }
    return held_load(work->held, err);
}

/* Only the source knows of the exit, so the target would neither delete the instance nor leave it stopped. */
static int delete_instead(struct relocation_work *work, struct error *err)
{
    struct held *held = work->held;
    const struct instance *ended = held->instance; /* a later load may show a request that comes too late */
    if (discard_volumes(work, err) != STATUS_OK ||
        instance_delete_ended(ended, held->spec, &held->arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    return error_set(err, STATUS_NOT_FOUND, "The ephemeral instance has shut down, and was deleted");
}

static int choose_target(struct relocation_work *work, struct error *err)
{
    if (work->has_ended) {
        return delete_instead(work, err);
    }
    if (stop_order_enter(work->held, err) != STATUS_OK) {
        return (int)err->code;
    }
    return work->relocation->choose != NULL ? work->relocation->choose(work->relocation, err) : STATUS_OK;
}

static int admit_changes(struct held *held, struct error *err)
{
    log_info("instance.relocation", "instance=%s project=%s text=\"the live move begins again after a change\"",
             held->instance->name, held->instance->project);
    if (job_enter_phase(held->job, JOB_PHASE_COPY, held->id, err) != STATUS_OK) {
        return (int)err->code;
    }
    background_pause(YIELD_MS);
    if (job_enter_phase(held->job, JOB_PHASE_ALONE, held->id, err) != STATUS_OK ||
        op_check_cancelled(held->op, err) != STATUS_OK) {
        return (int)err->code;
    }
    return held_load(held, err);
}

/* The target's QEMU starts with the machine's limits and devices, so a change needs a new attempt. */
static int move_live_yielding(struct held *held, const struct destination *to, struct error *err)
{
    for (int yields = 0;; yields++) {
        job_set_yielding(held->job, yields < YIELDS_MAX);
        const int status = move_live(held->op, held->instance, to, err);
        const bool has_yielded = job_set_yielding(held->job, false);
        if (!has_yielded || status != STATUS_ABORTED || err->cause != CAUSE_BUSY) {
            return status;
        }
        *err = (struct error)ERROR_INIT;
        if (admit_changes(held, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
}

static int move_running(struct relocation_work *work, struct error *err)
{
    struct held *held = work->held;
    struct destination to = work->relocation->to;
    if (!runtimes_can_move_live(held->instance->type)) {
        error_because(err, CAUSE_RUNNING, STATUS_FAILED_PRECONDITION,
                      "Failed stopping instance \"%s\": Unable to perform container live migration",
                      held->instance->name);
        return error_offer(err, OPTION_RESTART_TO_MOVE, "{} stops it and starts it there");
    }
    to.live = true;
    if (held_mark_home(held, err) != STATUS_OK || move_live_yielding(held, &to, err) != STATUS_OK) {
        /* Another target can then take the machine live. */
        work->state->no_target = work->state->method == METHOD_LIVE_OR_COLD && relocation_target_is_lost(to.member);
        return (int)err->code;
    }
    return STATUS_OK;
}

/* A running instance waits for its place in the start order here. Any later, the wait would lengthen its outage. */
static int prepare_volumes(struct relocation_work *work, struct error *err)
{
    struct held *held = work->held;
    if (work->state->activity == ACTIVITY_RUNNING) {
        stop_order_yield(held);
        if (held->owner != NULL && held->owner->await_start_order(held, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return move_begin(held->op, held->instance, &work->relocation->to, &work->move, err);
}

/* Ends when it is the instance's turn to stop. */
static int copy_in_use(struct relocation_work *work, struct error *err)
{
    struct crash_watch *watch = NULL;
    if (crash_watch_start(work->held->instance, &watch, err) != STATUS_OK) {
        return (int)err->code;
    }
    int status = move_copy_in_use(work->move, err);
    if (status == STATUS_OK) {
        status = stop_order_wait(work->held, true, err);
    }
    crash_watch_stop(watch);
    return status;
}

/* Before the stop, or before the switch if the source is fenced. A switch to a replica writes its own record. */
static int record_start(struct relocation_work *work, struct error *err)
{
    if (work->start_is_recorded || !work->state->starts || !work->state->should_run) {
        return STATUS_OK;
    }
    work->start_is_recorded = true;
    return due_start_record(work->held->op, work->held->id, err);
}

static int stop_source(struct relocation_work *work, struct error *err)
{
    /* Requests may have changed or stopped it during the copy. */
    if (work->state->activity != ACTIVITY_STOPPED &&
        (held_load(work->held, err) != STATUS_OK || refresh_activity(work, err) != STATUS_OK)) {
        return (int)err->code;
    }
    if (work->has_ended && work->state->activity == ACTIVITY_STOPPED) {
        return delete_instead(work, err);
    }
    if (work->state->activity == ACTIVITY_RUNNING) {
        work->stopped = work->state->should_run = work->state->starts = true;
        if (held_keep_pause(work->held, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    if (record_start(work, err) != STATUS_OK) {
        return (int)err->code;
    }
    return held_stop(work->held, HELD_SHUT_DOWN, err);
}

static int copy_rest(struct relocation_work *work, struct error *err)
{
    return move_copy_rest(work->move, err);
}

static int switch_place(struct relocation_work *work, struct error *err)
{
    if (op_end_cancellation(work->held->op, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (work->state->method == METHOD_REPLICA) {
        return work->relocation->commit(work->relocation, err);
    }
    if (record_start(work, err) != STATUS_OK || move_switch(work->move, err) != STATUS_OK) {
        return (int)err->code;
    }
    end_move(work);
    crash_point("transfer:moved");
    return STATUS_OK;
}

static int finish_arrival(struct relocation_work *work, struct error *err)
{
    if (held_load(work->held, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (work->held->gone) {
        return error_because(err, CAUSE_NO_INSTANCE, STATUS_NOT_FOUND, "Instance not found");
    }
    if (work->state->activity == ACTIVITY_RUNNING) {
        stop_order_note_up(work->held);
    }
    if (work->relocation->finish != NULL && work->relocation->finish(work->relocation, err) != STATUS_OK) {
        return (int)err->code;
    }
    work->state->boot_starts = source_would_start(work); /* the start may have been requested during the copy */
    return STATUS_OK;
}

static int start_target(struct relocation_work *work, struct error *err)
{
    return held_start(work->held, err);
}

/* A member whose daemon is down starts the instance when it returns. Waiting for it would hold up a failover. */
static int undo_stop(struct relocation_work *work, struct error *err)
{
    const struct instance *instance = work->held->instance;
    if (work->state->activity == ACTIVITY_UNKNOWN && !attach_member_ready(instance->member)) {
        return error_because(err, CAUSE_MEMBER_OFFLINE, STATUS_UNAVAILABLE, "Cluster member %s does not answer",
                             instance->member_name);
    }
    return held_restart(work->held, err);
}

/* What may run beside a phase. A start runs alone too, once it has its turn (held.c). */
static enum job_phase job_phase_of(const struct relocation_work *work, enum relocation_phase phase)
{
    switch (phase) {
    case RELOCATION_PREPARE:
    case RELOCATION_COPY:
        return JOB_PHASE_COPY;
    case RELOCATION_SYNC: /* a change would prolong the outage of an instance that the move has stopped */
        return work->stopped ? JOB_PHASE_STOP : JOB_PHASE_COPY;
    case RELOCATION_LIVE:
    case RELOCATION_FINISH:
        return JOB_PHASE_ALONE;
    default:
        return JOB_PHASE_STOP;
    }
}

static int run_step(void *ud, enum relocation_phase phase, struct error *err)
{
    static int (*const steps[RELOCATION_END])(struct relocation_work *, struct error *) = {
        [RELOCATION_CHOOSE] = choose_target,    [RELOCATION_REVIVE] = undo_stop,
        [RELOCATION_LIVE] = move_running,       [RELOCATION_PREPARE] = prepare_volumes,
        [RELOCATION_COPY] = copy_in_use,        [RELOCATION_STOP] = stop_source,
        [RELOCATION_SYNC] = copy_rest,          [RELOCATION_SWITCH] = switch_place,
        [RELOCATION_FINISH] = finish_arrival,   [RELOCATION_START] = start_target,
        [RELOCATION_DISCARD] = discard_volumes, [RELOCATION_RESTART] = undo_stop,
    };
    struct relocation_work *work = ud;
    const struct held *held = work->held;
    int status = job_enter_phase(held->job, job_phase_of(work, phase), held->id, err);
    if (status == STATUS_OK) {
        status = steps[phase](work, err);
    }
    if (status != STATUS_OK) {
        log_warn("instance.relocation", "instance=%s project=%s phase=%s error=\"%s\"", work->source->name,
                 work->source->project, relocation_phase_name(phase), err->text);
    }
    return status;
}

static bool is_cancelled(void *ud)
{
    return op_cancelled(((const struct relocation_work *)ud)->held->op);
}

enum relocation_result relocation_run(struct relocation *relocation, struct error *err)
{
    static const struct relocation_steps steps = {run_step, observe, is_cancelled};
    struct held *held = relocation->held;
    struct relocation_work work = {
        .relocation = relocation, .state = &relocation->state, .held = held, .source = held->instance};
    covey_assert(held->job != NULL);
    covey_assert((work.state->method == METHOD_REPLICA) == (relocation->commit != NULL));
    work.state->revives =
        op_taken_up(held->op) && held->spec->pool != NULL && !pool_driver_remote(held->spec->pool->driver);
    read_activity(&work);
    const enum relocation_result result = relocation_drive(work.state, &steps, &work, err);
    end_move(&work);
    if (result == RELOCATION_FAILED && err->code == STATUS_CANCELLED) {
        op_check_cancelled(held->op, err); /* names the emergency, if there is one */
    }
    if (result != RELOCATION_RESUMES) { /* a failure would show in the caller's next step */
        job_enter_phase(held->job, JOB_PHASE_STOP, held->id, ERROR_IGNORED);
    }
    return result;
}

int relocation_status(enum relocation_result result, const struct error *err)
{
    if (result != RELOCATION_FAILED && result != RELOCATION_RESUMES) {
        return STATUS_OK;
    }
    covey_assert(err->code != STATUS_OK);
    return (int)err->code;
}
