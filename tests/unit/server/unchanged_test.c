/* The rule for taking a file as unchanged. */
#include "server/model/unchanged.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdio.h>

#include <cmocka.h>

static const struct unchanged_baseline at_100_s = {.epoch = 7, .taken_ns = INT64_C(100500000000)};

static void only_old_times_are_settled(void **state)
{
    assert_true(unchanged_is_settled(at_100_s, (struct timespec){98, 499999999}));
    assert_false(unchanged_is_settled(at_100_s, (struct timespec){98, 500000000}));
    assert_false(unchanged_is_settled(at_100_s, (struct timespec){5000, 0}));
    assert_false(unchanged_is_settled((struct unchanged_baseline){.epoch = 7}, (struct timespec){-9, 0}));
    assert_true(unchanged_predates(at_100_s, (struct timespec){100, 1}));
    assert_false(unchanged_predates(at_100_s, (struct timespec){100, 0}));
}

static void baselines_continue_within_an_epoch(void **state)
{
    const int64_t later_ns = at_100_s.taken_ns + 1;
    assert_true(unchanged_continues(at_100_s, (struct unchanged_baseline){7, later_ns}));
    assert_false(unchanged_continues(at_100_s, (struct unchanged_baseline){8, later_ns}));
    assert_false(unchanged_continues((struct unchanged_baseline){7, later_ns}, at_100_s));
    assert_false(unchanged_continues((struct unchanged_baseline){7, 0}, at_100_s));
    assert_false(unchanged_continues(at_100_s, (struct unchanged_baseline){7, 0}));
}

static void epochs_belong_to_a_directory(void **state)
{
    const struct unchanged_baseline of_proc = unchanged_baseline_of("/proc", 1);
    assert_int_not_equal(of_proc.epoch, 0);
    assert_int_equal(of_proc.taken_ns, 0);
    assert_int_equal(unchanged_baseline_of("/proc", 2).epoch, of_proc.epoch);
    assert_int_not_equal(unchanged_baseline_of("/usr", 1).epoch, of_proc.epoch);
    assert_int_equal(unchanged_baseline_of("/proc/missing", 1).epoch, 0);
}

static void each_file_has_one_turn_and_each_turn_a_share(void **state)
{
    enum { FILES = 3000, FIRST_RUN = 17 };
    unsigned shares[UNCHANGED_TURNS] = {0};
    for (unsigned file = 0; file < FILES; file++) {
        char path[32];
        unsigned turns = 0;
        snprintf(path, sizeof path, "/srv/%u", file);
        for (unsigned run = 0; run < UNCHANGED_TURNS; run++) {
            const bool is_due = unchanged_is_due(path, FIRST_RUN + run);
            turns += is_due;
            shares[run] += is_due;
        }
        assert_int_equal(turns, 1);
    }
    for (unsigned run = 0; run < UNCHANGED_TURNS; run++) {
        assert_in_range(shares[run], FILES / UNCHANGED_TURNS / 2, FILES / UNCHANGED_TURNS * 2);
    }
}

static void a_baseline_survives_as_text(void **state)
{
    char text[UNCHANGED_TEXT_SIZE];
    unchanged_format(at_100_s, text);
    assert_int_equal(unchanged_parse(text).epoch, at_100_s.epoch);
    assert_int_equal(unchanged_parse(text).taken_ns, at_100_s.taken_ns);
    text[3] = 'x';
    assert_int_equal(unchanged_parse(text).taken_ns, 0);
    assert_int_equal(unchanged_parse("").taken_ns, 0);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(only_old_times_are_settled),   cmocka_unit_test(baselines_continue_within_an_epoch),
        cmocka_unit_test(epochs_belong_to_a_directory), cmocka_unit_test(each_file_has_one_turn_and_each_turn_a_share),
        cmocka_unit_test(a_baseline_survives_as_text),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
