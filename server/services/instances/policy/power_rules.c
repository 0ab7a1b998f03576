/* See power_rules.h. */
#include "power_rules.h"

#include "proto/core/core.h"
#include <stdcountof.h>

#define FROM(state) (1U << POWER_##state)
#define FROM_SHOULD_RUN (FROM(STARTING) | FROM(RUNNING) | FROM(OVERDUE))
#define FROM_ANY ((1U << POWER_STATES) - 1)

static const struct {
    enum power_event event;
    unsigned from;
    enum power_state next;
} transitions[] = {
    {POWER_START, FROM_ANY & ~(FROM(RUNNING) | FROM(OVERDUE)), POWER_STARTING},
    {POWER_START, FROM(RUNNING) | FROM(OVERDUE), POWER_RUNNING},
    {POWER_STOP, FROM_SHOULD_RUN, POWER_STOPPING},
    {POWER_STOP, FROM(OFF) | FROM(STOPPED) | FROM(FAILED), POWER_STOPPED},
    {POWER_RESUME, FROM_SHOULD_RUN, POWER_RUNNING},
    {POWER_AUTOSTART, FROM_SHOULD_RUN | FROM(OFF) | FROM(FAILED), POWER_RUNNING},
    {POWER_BOOT, FROM_ANY, POWER_RUNNING},
    {POWER_STARTED, FROM_ANY & ~FROM(STOPPING), POWER_RUNNING},
    {POWER_START_FAILED, FROM(STARTING), POWER_FAILED},
    {POWER_START_FAILED, FROM(RUNNING), POWER_RUNNING},
    {POWER_GAVE_UP, FROM(STARTING) | FROM(RUNNING), POWER_FAILED},
    {POWER_STOP_DONE, FROM_ANY, POWER_STOPPED},
    {POWER_STOP_REFUSED, FROM(STOPPING) | FROM(OVERDUE), POWER_RUNNING},
    {POWER_STOP_TIMED_OUT, FROM(STOPPING), POWER_OVERDUE},
    {POWER_EXITED, FROM(STARTING) | FROM(RUNNING), POWER_OFF},
};

static const char *const names[POWER_STATES] = {
    [POWER_OFF] = "off",           [POWER_STARTING] = "starting", [POWER_RUNNING] = "running",
    [POWER_STOPPING] = "stopping", [POWER_STOPPED] = "stopped",   [POWER_FAILED] = "failed",
    [POWER_OVERDUE] = "overdue",
};

const char *power_state_name(enum power_state state)
{
    return names[state];
}

enum power_state power_state_parse(const char *name)
{
    for (int state = 0; state < POWER_STATES; state++) {
        if (str_eq(names[state], name)) {
            return (enum power_state)state;
        }
    }
    return POWER_STOPPED;
}

enum power_state power_state_derive(const char *last_state, int64_t used_ns)
{
    if (str_eq(last_state, "RUNNING")) {
        return POWER_RUNNING;
    }
    return used_ns > 0 ? POWER_STOPPED : POWER_OFF;
}

bool power_should_run(enum power_state state)
{
    return (FROM_SHOULD_RUN & (1U << state)) != 0;
}

bool power_stopped_by_user(enum power_state state)
{
    return state == POWER_STOPPING || state == POWER_STOPPED;
}

bool power_awaits_exit(enum power_state state)
{
    return state == POWER_STOPPING || state == POWER_OVERDUE;
}

bool power_is_request(enum power_event event)
{
    return event >= POWER_START && event <= POWER_BOOT;
}

bool power_transition_is_valid(enum power_state state, enum power_event event, enum power_state next)
{
    if (power_stopped_by_user(next)) {
        return event == POWER_STOP || event == POWER_STOP_DONE;
    }
    if (event == POWER_STOP) {
        return false;
    }
    /* Only a user or a boot ends a user's stop, unless the instance was not stopped after all. */
    const bool still_runs =
        state == POWER_STOPPING ? event == POWER_STOP_REFUSED || event == POWER_STOP_TIMED_OUT : event == POWER_STARTED;
    return !power_stopped_by_user(state) || event == POWER_START || event == POWER_BOOT || still_runs;
}

bool power_next(enum power_state state, enum power_event event, enum power_state *next)
{
    for (size_t i = 0; i < countof(transitions); i++) {
        if (transitions[i].event == event && (transitions[i].from & (1U << state)) != 0) {
            covey_assert(power_transition_is_valid(state, event, transitions[i].next));
            *next = transitions[i].next;
            return true;
        }
    }
    return false;
}

bool power_late_result_counts(const struct power *power, enum power_event result)
{
    if (power->pending) { /* it waits for the instance, so only a result that agrees with it counts */
        return (result == POWER_STOP_DONE && power->state == POWER_STOPPING) ||
               (result == POWER_STARTED && power->state == POWER_STARTING);
    }
    return result != POWER_STARTED || power->state != POWER_STOPPED;
}

bool power_contradicts(enum power_state state, enum power_event request)
{
    return (power_stopped_by_user(state) || state == POWER_OVERDUE) != (request == POWER_STOP);
}

enum power_event power_observe(const struct power *power, const struct power_report *report)
{
    const enum power_state state = power->state;
    if (power->pending) { /* the operation records its own result */
        return POWER_NO_EVENT;
    }
    if (report->alive) {
        const bool agrees = state == POWER_RUNNING && str_empty(power->error);
        return agrees || power_awaits_exit(state) ? POWER_NO_EVENT : POWER_STARTED;
    }
    /* The host is ahead if the database was restored from a backup. */
    const bool is_current = report->generation >= power->generation;
    if (state == POWER_STOPPING || (state == POWER_OVERDUE && report->halted) ||
        (report->final_stop && is_current && state != POWER_STOPPED)) {
        return POWER_STOP_DONE;
    }
    /* A request that was refused before it reached the host leaves the host behind, and the instance running. */
    const bool ran_on = state == POWER_RUNNING && str_empty(power->error);
    return report->halted && power_should_run(state) && (is_current || ran_on) ? POWER_EXITED : POWER_NO_EVENT;
}

enum power_event power_at_daemon_start(const struct autostart_facts *facts)
{
    enum power_state state = facts->power.state;
    bool autostart = false;
    /* The leader may not have received the host's report yet. */
    power_next(state, power_observe(&facts->power, &facts->host), &state);
    /* The member's death has interrupted an evacuation, after the stop here or before the start here. */
    if (power_should_run(state) && facts->origin != NULL &&
        (str_eq(facts->origin, facts->location) || !facts->started_here)) {
        return POWER_RESUME;
    }
    enum power_event event = POWER_RESUME;
    if (facts->autostart != NULL && parse_bool(facts->autostart, &autostart) == 0) {
        event = !autostart ? POWER_NO_EVENT : facts->booted ? POWER_BOOT : POWER_AUTOSTART;
    }
    return power_next(state, event, &state) ? event : POWER_NO_EVENT;
}
