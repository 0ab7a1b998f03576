/* The transitions of the desired power state, and what a host's report or a daemon's start implies. */
#include <setjmp.h>
#include <stdarg.h>
#include <stdcountof.h>
#include <stddef.h>
#include <stdint.h>
/* cmocka wants the four above first */
#include <cmocka.h>

#include "server/services/instances/policy/power_rules.h"

enum {
    OFF = POWER_OFF,
    STARTING = POWER_STARTING,
    RUNNING = POWER_RUNNING,
    STOPPING = POWER_STOPPING,
    OVERDUE = POWER_OVERDUE,
    STOPPED = POWER_STOPPED,
    FAILED = POWER_FAILED,
    NONE = -1,
};

static void every_transition(void **state)
{
    /* The columns are off, starting, running, stopping, overdue, stopped and failed. */
    static const int expected[POWER_EVENTS][POWER_STATES] = {
        [POWER_NO_EVENT] = {NONE, NONE, NONE, NONE, NONE, NONE, NONE},
        [POWER_START] = {STARTING, STARTING, RUNNING, STARTING, RUNNING, STARTING, STARTING},
        [POWER_STOP] = {STOPPED, STOPPING, STOPPING, NONE, STOPPING, STOPPED, STOPPED},
        [POWER_RESUME] = {NONE, RUNNING, RUNNING, NONE, RUNNING, NONE, NONE},
        [POWER_AUTOSTART] = {RUNNING, RUNNING, RUNNING, NONE, RUNNING, NONE, RUNNING},
        [POWER_BOOT] = {RUNNING, RUNNING, RUNNING, RUNNING, RUNNING, RUNNING, RUNNING},
        [POWER_STARTED] = {RUNNING, RUNNING, RUNNING, NONE, RUNNING, RUNNING, RUNNING},
        [POWER_START_FAILED] = {NONE, FAILED, RUNNING, NONE, NONE, NONE, NONE},
        [POWER_GAVE_UP] = {NONE, FAILED, FAILED, NONE, NONE, NONE, NONE},
        [POWER_STOP_DONE] = {STOPPED, STOPPED, STOPPED, STOPPED, STOPPED, STOPPED, STOPPED},
        [POWER_STOP_REFUSED] = {NONE, NONE, NONE, RUNNING, RUNNING, NONE, NONE},
        [POWER_STOP_TIMED_OUT] = {NONE, NONE, NONE, OVERDUE, NONE, NONE, NONE},
        [POWER_EXITED] = {NONE, OFF, OFF, NONE, NONE, NONE, NONE},
    };
    for (enum power_state from = 0; from < POWER_STATES; from++) {
        assert_int_equal(power_state_parse(power_state_name(from)), from);
        for (enum power_event event = 0; event < POWER_EVENTS; event++) {
            enum power_state next = from;
            const int found = power_next(from, event, &next) ? (int)next : NONE;
            if (found != expected[event][from]) {
                fail_msg("event %d in state %s leads to %d", event, power_state_name(from), found);
            }
        }
    }
}

static void invariant_refuses_wrong_transitions(void **state)
{
    assert_false(power_transition_is_valid(POWER_STOPPED, POWER_AUTOSTART, POWER_RUNNING));
    assert_false(power_transition_is_valid(POWER_STOPPING, POWER_STARTED, POWER_RUNNING));
    assert_false(power_transition_is_valid(POWER_STOPPING, POWER_EXITED, POWER_OFF));
    assert_false(power_transition_is_valid(POWER_RUNNING, POWER_STOP, POWER_RUNNING));
    assert_false(power_transition_is_valid(POWER_RUNNING, POWER_EXITED, POWER_STOPPED));
}

static void reports(void **state)
{
    static const struct {
        struct power power;
        struct power_report host;
        enum power_event event;
    } rows[] = {
        {{.state = POWER_RUNNING, .generation = 3}, {.halted = true, .generation = 3}, POWER_EXITED},
        {{.state = POWER_RUNNING, .generation = 3},
         {.generation = 3},
         POWER_NO_EVENT}, /* a host shutdown or a power loss */
        {{.state = POWER_RUNNING, .generation = 4, .pending = true}, {.halted = true, .generation = 3}, POWER_NO_EVENT},
        {{.state = POWER_STARTING, .generation = 4}, {.halted = true, .generation = 3}, POWER_NO_EVENT},
        {{.state = POWER_RUNNING, .generation = 4, .error = "failed"},
         {.halted = true, .generation = 3},
         POWER_NO_EVENT},
        {{.state = POWER_RUNNING, .generation = 4},
         {.halted = true, .generation = 3},
         POWER_EXITED}, /* after a refused stop */
        {{.state = POWER_STOPPING, .generation = 4}, {.generation = 3}, POWER_STOP_DONE},
        {{.state = POWER_STOPPING, .generation = 4}, {.alive = true, .generation = 4}, POWER_NO_EVENT},
        {{.state = POWER_OVERDUE, .generation = 4}, {.halted = true, .generation = 4}, POWER_STOP_DONE},
        {{.state = POWER_OVERDUE, .generation = 4}, {.generation = 4}, POWER_NO_EVENT},
        {{.state = POWER_RUNNING, .generation = 4}, {.final_stop = true, .generation = 3}, POWER_NO_EVENT},
        {{.state = POWER_RUNNING, .generation = 0}, {.final_stop = true}, POWER_STOP_DONE}, /* by an earlier version */
        {{.state = POWER_RUNNING, .generation = 3},
         {.final_stop = true, .generation = 8},
         POWER_STOP_DONE}, /* a restored database */
        {{.state = POWER_FAILED, .generation = 3}, {.alive = true, .generation = 3}, POWER_STARTED},
        {{.state = POWER_RUNNING, .generation = 4, .error = "failed"},
         {.alive = true, .generation = 3},
         POWER_STARTED}, /* a restart has not reached the host */
    };
    for (size_t i = 0; i < countof(rows); i++) {
        if (power_observe(&rows[i].power, &rows[i].host) != rows[i].event) {
            fail_msg("row %zu", i);
        }
    }
}

static void late_results(void **state)
{
    static const struct {
        struct power power;
        enum power_event result;
        bool counts;
    } rows[] = {
        {{.state = POWER_RUNNING}, POWER_STOP_DONE, true},
        {{.state = POWER_FAILED}, POWER_STARTED, true},
        {{.state = POWER_RUNNING}, POWER_GAVE_UP, true},
        {{.state = POWER_STOPPED}, POWER_STARTED, false},
        {{.state = POWER_STOPPING, .pending = true}, POWER_STOP_DONE, true},
        {{.state = POWER_STARTING, .pending = true}, POWER_STARTED, true},
        {{.state = POWER_STARTING, .pending = true}, POWER_STOP_DONE, false},
        {{.state = POWER_STARTING, .pending = true}, POWER_GAVE_UP, false},
        {{.state = POWER_STOPPING, .pending = true}, POWER_STARTED, false},
    };
    for (size_t i = 0; i < countof(rows); i++) {
        if (power_late_result_counts(&rows[i].power, rows[i].result) != rows[i].counts) {
            fail_msg("row %zu", i);
        }
    }
}

static void contradictions(void **state)
{
    for (enum power_state now = 0; now < POWER_STATES; now++) {
        const bool stop_is_newest = now == POWER_STOPPING || now == POWER_OVERDUE || now == POWER_STOPPED;
        assert_int_equal(power_contradicts(now, POWER_START), stop_is_newest);
        assert_int_equal(power_contradicts(now, POWER_STOP), !stop_is_newest);
    }
}

static void daemon_start(void **state)
{
    static const struct {
        struct autostart_facts facts;
        enum power_event event;
    } rows[] = {
        {{.power = {.state = POWER_RUNNING}}, POWER_RESUME},
        {{.power = {.state = POWER_RUNNING}, .host = {.halted = true}}, POWER_NO_EVENT},
        {{.power = {.state = POWER_RUNNING}, .host = {.halted = true}, .autostart = "true"}, POWER_AUTOSTART},
        {{.power = {.state = POWER_RUNNING}, .host = {.final_stop = true}, .autostart = "true"}, POWER_NO_EVENT},
        {{.power = {.state = POWER_RUNNING}, .autostart = "false"}, POWER_NO_EVENT},
        {{.power = {.state = POWER_FAILED}, .booted = true}, POWER_NO_EVENT},
        {{.power = {.state = POWER_OFF}, .autostart = "true"}, POWER_AUTOSTART},
        {{.power = {.state = POWER_STOPPING}, .booted = true}, POWER_NO_EVENT},
        {{.power = {.state = POWER_STOPPED}, .autostart = "true"}, POWER_NO_EVENT},
        {{.power = {.state = POWER_STOPPED}, .autostart = "true", .booted = true}, POWER_BOOT},
        /* The member has died during an evacuation: its own, or one that had just moved the instance here. */
        {{.power = {.state = POWER_RUNNING},
          .autostart = "false",
          .origin = "n2",
          .location = "n2",
          .started_here = true},
         POWER_RESUME},
        {{.power = {.state = POWER_RUNNING}, .autostart = "false", .origin = "n1", .location = "n2"}, POWER_RESUME},
        {{.power = {.state = POWER_RUNNING},
          .autostart = "false",
          .origin = "n1",
          .location = "n2",
          .started_here = true},
         POWER_NO_EVENT},
        {{.power = {.state = POWER_STOPPED}, .origin = "n2", .location = "n2"}, POWER_NO_EVENT},
    };
    for (size_t i = 0; i < countof(rows); i++) {
        if (power_at_daemon_start(&rows[i].facts) != rows[i].event) {
            fail_msg("row %zu", i);
        }
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(every_transition), cmocka_unit_test(invariant_refuses_wrong_transitions),
        cmocka_unit_test(reports),          cmocka_unit_test(late_results),
        cmocka_unit_test(contradictions),   cmocka_unit_test(daemon_start)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
