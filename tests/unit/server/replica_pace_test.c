/* The pace of replica updates (server/ha/replicas/pace_rules.h), on a simulated clock. */
#include "server/ha/replicas/pace_rules.h"

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

struct daemon *the_daemon;

enum { ACCEPTED_MS = 5000, START_MS = 1000000, MANY = 3 * PACE_TURNS };

struct run {
    struct pace pace;
    int64_t now_ms;
    int64_t rest_ms; /* before the last turn */
};

static struct run begin_run(void)
{
    return (struct run){.pace = {.accepted_ms = ACCEPTED_MS, .covered_ms = START_MS}, .now_ms = START_MS};
}

static void take_turns(struct run *run, int count, enum pace_outcome outcome, int64_t took_ms)
{
    for (int i = 0; i < count; i++) {
        run->rest_ms = pace_due_ms(&run->pace) > run->now_ms ? pace_due_ms(&run->pace) - run->now_ms : 0;
        run->now_ms += run->rest_ms;
        pace_begin_turn(&run->pace, run->now_ms);
        run->now_ms += took_ms;
        pace_end_turn(&run->pace, outcome, run->now_ms);
    }
}

static void brief_updates_end_within_the_loss(void **state)
{
    for (int64_t took_ms = 0; took_ms <= ACCEPTED_MS / 3; took_ms += 100) {
        struct run run = begin_run();
        take_turns(&run, MANY, PACE_UPDATED, took_ms);
        assert_in_range(pace_loss_ms(&run.pace, run.now_ms), ACCEPTED_MS - 500, ACCEPTED_MS);
        assert_false(pace_is_behind(&run.pace, run.now_ms));
    }
}

static void slow_updates_rest_and_are_reported(void **state)
{
    struct run run = begin_run();
    take_turns(&run, MANY, PACE_UPDATED, 8000);
    assert_int_equal(run.rest_ms, 8000);
    assert_int_equal(pace_loss_ms(&run.pace, run.now_ms), 24000);
    assert_true(pace_is_behind(&run.pace, run.now_ms));

    take_turns(&run, MANY, PACE_UNCHANGED, 10);
    assert_in_range(run.rest_ms, ACCEPTED_MS / 2 - 10, ACCEPTED_MS);
    assert_true(pace_loss_ms(&run.pace, run.now_ms) <= ACCEPTED_MS);
    assert_false(pace_is_behind(&run.pace, run.now_ms));
}

static void one_slow_update_is_no_condition(void **state)
{
    struct run run = begin_run();
    take_turns(&run, MANY, PACE_UPDATED, 500);
    take_turns(&run, 1, PACE_UPDATED, 10000);
    for (int i = 0; i < PACE_TURNS; i++) {
        assert_true(pace_loss_ms(&run.pace, run.now_ms) > 10000);
        assert_false(pace_is_behind(&run.pace, run.now_ms));
        take_turns(&run, 1, PACE_UPDATED, 500);
        assert_true(run.rest_ms < ACCEPTED_MS / 2);
    }
}

static void update_that_does_not_end_is_reported(void **state)
{
    struct run run = begin_run();
    take_turns(&run, MANY, PACE_UPDATED, 500);
    pace_begin_turn(&run.pace, run.now_ms);
    assert_true(pace_is_behind(&run.pace, run.now_ms + 3 * (int64_t)ACCEPTED_MS));
}

static void failures_are_repeated_ever_later(void **state)
{
    struct run run = begin_run();
    take_turns(&run, MANY, PACE_FAILED, 100);
    assert_int_equal(run.rest_ms, PACE_MINUTE_MS);
    assert_int_equal(pace_loss_ms(&run.pace, run.now_ms), run.now_ms - START_MS);
    assert_true(pace_is_behind(&run.pace, run.now_ms));
    take_turns(&run, 2, PACE_UPDATED, 100);
    assert_true(run.rest_ms < ACCEPTED_MS);
}

static void skipped_turns_cover_nothing(void **state)
{
    struct run run = begin_run();
    take_turns(&run, 100, PACE_SKIPPED, 0);
    assert_int_equal(pace_loss_ms(&run.pace, run.now_ms), run.now_ms - START_MS);
    assert_true(pace_is_behind(&run.pace, run.now_ms));
}

static void long_checks_take_a_quarter_of_the_time(void **state)
{
    struct run run = begin_run();
    take_turns(&run, MANY, PACE_UNCHANGED, 3000);
    assert_int_equal(run.rest_ms, 9000);
    assert_true(pace_is_behind(&run.pace, run.now_ms));
}

static void costly_pools_get_no_frequent_turns(void **state)
{
    struct run run = begin_run();
    take_turns(&run, 1, PACE_TOO_COSTLY, 0);
    assert_int_equal(pace_due_ms(&run.pace), run.now_ms + PACE_MINUTE_MS);
    assert_int_equal(pace_loss_ms(&run.pace, run.now_ms), PACE_MINUTE_MS);
    assert_true(pace_is_behind(&run.pace, run.now_ms));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(update_that_does_not_end_is_reported),   cmocka_unit_test(brief_updates_end_within_the_loss),
        cmocka_unit_test(slow_updates_rest_and_are_reported),     cmocka_unit_test(one_slow_update_is_no_condition),
        cmocka_unit_test(failures_are_repeated_ever_later),       cmocka_unit_test(skipped_turns_cover_nothing),
        cmocka_unit_test(long_checks_take_a_quarter_of_the_time), cmocka_unit_test(costly_pools_get_no_frequent_turns),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
