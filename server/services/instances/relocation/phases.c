/* See phases.h. */
#include "phases.h"

#include "proto/core/core.h"

/* ---- when a phase is needed ---- */

static bool always(const struct relocation_state *state)
{
    return true;
}

static bool is_at_source(const struct relocation_state *state)
{
    return state->place == PLACE_SOURCE;
}

static bool runs_at_source(const struct relocation_state *state)
{
    return is_at_source(state) && state->activity == ACTIVITY_RUNNING;
}

static bool moves_data(const struct relocation_state *state)
{
    return is_at_source(state) && state->method != METHOD_REPLICA;
}

static bool may_start(const struct relocation_state *state)
{
    return state->place != PLACE_DELETED && state->method != METHOD_LIVE &&
           (state->activity == ACTIVITY_STOPPED || state->activity == ACTIVITY_UNKNOWN);
}

static bool inherits_start(const struct relocation_state *state)
{
    return state->boot_starts && state->place == PLACE_TARGET && state->activity == ACTIVITY_STOPPED;
}

static bool needs_restart(const struct relocation_state *state)
{
    return inherits_start(state) || (may_start(state) && state->starts && state->should_run);
}

static bool needs_start(const struct relocation_state *state)
{
    return needs_restart(state) || (may_start(state) && state->autostarts);
}

static bool needs_revival(const struct relocation_state *state)
{
    return state->revives && is_at_source(state) && state->activity == ACTIVITY_STOPPED && needs_restart(state);
}

static bool moves_live(const struct relocation_state *state)
{
    return runs_at_source(state) && (state->method == METHOD_LIVE || state->method == METHOD_LIVE_OR_COLD);
}

static bool needs_stop(const struct relocation_state *state)
{
    return moves_data(state) && state->method != METHOD_LIVE && state->activity != ACTIVITY_FENCED;
}

/* A cancellation counts until the switch. */
static const struct phase {
    const char *name;
    bool (*is_needed)(const struct relocation_state *state);
    enum relocation_phase next, after_failure;
    bool cancellable;
} phases[RELOCATION_END] = {
    [RELOCATION_CHOOSE] = {"choose", is_at_source, RELOCATION_REVIVE, RELOCATION_RESTART, true},
    [RELOCATION_REVIVE] = {"revive", needs_revival, RELOCATION_LIVE, RELOCATION_RESTART, true},
    [RELOCATION_LIVE] = {"live", moves_live, RELOCATION_PREPARE, RELOCATION_RESTART, true},
    [RELOCATION_PREPARE] = {"prepare", moves_data, RELOCATION_COPY, RELOCATION_RESTART, true},
    [RELOCATION_COPY] = {"copy", runs_at_source, RELOCATION_STOP, RELOCATION_DISCARD, true},
    [RELOCATION_STOP] = {"stop", needs_stop, RELOCATION_SYNC, RELOCATION_DISCARD, true},
    [RELOCATION_SYNC] = {"sync", moves_data, RELOCATION_SWITCH, RELOCATION_DISCARD, true},
    [RELOCATION_SWITCH] = {"switch", is_at_source, RELOCATION_FINISH, RELOCATION_DISCARD, true},
    [RELOCATION_FINISH] = {"finish", always, RELOCATION_START, RELOCATION_RESTART, false},
    [RELOCATION_START] = {"start", needs_start, RELOCATION_END, RELOCATION_END, false},
    [RELOCATION_DISCARD] = {"discard", always, RELOCATION_RESTART, RELOCATION_RESTART, false},
    [RELOCATION_RESTART] = {"restart", needs_restart, RELOCATION_END, RELOCATION_END, false},
};

const char *relocation_phase_name(enum relocation_phase phase)
{
    return phase < RELOCATION_END ? phases[phase].name : "end";
}

bool relocation_resumes_after(const struct error *err)
{
    return err->code == STATUS_UNKNOWN || (err->code != STATUS_OK && err->not_leader);
}

/* ---- the driver ---- */

static void note_success(struct relocation_state *state, enum relocation_phase phase)
{
    switch (phase) {
    case RELOCATION_LIVE:
        state->place = PLACE_TARGET;
        state->live = LIVE_DONE;
        break;
    case RELOCATION_SWITCH:
        state->place = PLACE_TARGET;
        state->activity = ACTIVITY_STOPPED;
        break;
    case RELOCATION_STOP:
        state->activity = ACTIVITY_STOPPED;
        break;
    case RELOCATION_REVIVE:
    case RELOCATION_START:
    case RELOCATION_RESTART:
        state->activity = ACTIVITY_RUNNING;
        break;
    default:
        break;
    }
}

/* An instance that does not start on its source can still move, and so can a machine that cannot move live. */
static bool tolerate_failure(struct relocation_state *state, enum relocation_phase phase, const struct error *why,
                             bool cancelled)
{
    if (state->place == PLACE_DELETED || (is_at_source(state) && (cancelled || state->no_target))) {
        return false;
    }
    if (phase != RELOCATION_LIVE || state->method != METHOD_LIVE_OR_COLD) {
        return phase == RELOCATION_REVIVE;
    }
    state->live = is_at_source(state) ? LIVE_FAILED : LIVE_FAILED_AFTER_SWITCH;
    state->live_failure = *why;
    state->no_target = false;
    if (state->place == PLACE_TARGET && state->activity == ACTIVITY_UNKNOWN) {
        state->activity = ACTIVITY_RUNNING; /* It is paused until its member answers, and must not boot. */
    }
    return true;
}

static int run_phase(const struct relocation_state *state, enum relocation_phase phase,
                     const struct relocation_steps *steps, void *ud, struct error *err)
{
    covey_assert((phase != RELOCATION_SYNC && phase != RELOCATION_SWITCH) || state->activity != ACTIVITY_RUNNING);
    covey_assert((phase != RELOCATION_FINISH && phase != RELOCATION_START) || state->place == PLACE_TARGET);
    if (phases[phase].cancellable && steps->is_cancelled(ud)) {
        return error_set(err, STATUS_CANCELLED, "The operation was cancelled");
    }
    return steps->run(ud, phase, err);
}

enum relocation_result relocation_drive(struct relocation_state *state, const struct relocation_steps *steps, void *ud,
                                        struct error *err)
{
    struct error first = ERROR_INIT;
    state->failed = RELOCATION_END;
    state->starts = state->starts || state->activity == ACTIVITY_RUNNING;
    for (enum relocation_phase phase = RELOCATION_CHOOSE, next; phase != RELOCATION_END; phase = next) {
        struct error why = ERROR_INIT, unobserved = ERROR_INIT;
        next = phases[phase].next;
        covey_assert(next > phase && phases[phase].after_failure > phase);
        if (!phases[phase].is_needed(state)) {
            continue;
        }
        if (run_phase(state, phase, steps, ud, &why) == STATUS_OK) {
            if (state->no_target && state->failed == RELOCATION_END) {
                return RELOCATION_STAYED;
            }
            note_success(state, phase);
            continue;
        }
        const bool observed = !relocation_resumes_after(&why) && steps->observe(ud, &unobserved) == STATUS_OK;
        if (relocation_resumes_after(&why) || relocation_resumes_after(&unobserved)) {
            *err = relocation_resumes_after(&why) ? why : unobserved;
            return RELOCATION_RESUMES;
        }
        if (observed && tolerate_failure(state, phase, &why, steps->is_cancelled(ud))) {
            continue;
        }
        state->starts = state->starts && observed; /* Only its row says where it may run. */
        state->boot_starts = state->boot_starts && observed;
        next = phases[phase].after_failure;
        if (state->failed == RELOCATION_END) {
            state->failed = phase;
            first = why;
        }
    }
    if (state->place == PLACE_DELETED) {
        return RELOCATION_GONE;
    }
    if (state->failed == RELOCATION_END) {
        return RELOCATION_MOVED;
    }
    *err = first;
    return RELOCATION_FAILED;
}
