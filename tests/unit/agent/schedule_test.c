/* Schedules: what is due when, and what is refused. */
#include "server/model/schedule.h"

#include "proto/core/core.h"
#include <setjmp.h>
#include <stdarg.h>
#include <stdcountof.h>
#include <stddef.h>
/* cmocka wants the three above first */
#include <cmocka.h>

enum { THURSDAY = 29766240 + 9 * 60 + 30 }; /* 2026-08-06 09:30 UTC, in minutes */

static void due(void **state)
{
    static const struct {
        const char *schedule;
        bool due;
    } cases[] = {
        {"* * * * *", true},
        {"30 9 * * *", true},
        {"31 9 * * *", false},
        {"*/15 * * * *", true},
        {"*/7 * * * *", false},
        {"0,30 8-10 * * *", true},
        {"30 9 6 8 *", true},
        {"30 9 7 8 *", false},
        {"30 9 * * thu", true},
        {"30 9 * * 4", true},
        {"30 9 * * 1-3", false},
        {"30 9 1 * thu", true},
        {"30 9 * aug 0", false},
        {"@never", false},
        {"@midnight", false},
        {"20/10 9 * * *", true},
        {"@hourly, @never", true},
        {"@daily", true},
        {"@DAILY", true},
        {"30 9 ? * thu", true},
        {"30 9 1 * ?", false},
        {"@weekly,@monthly", false},
        {"  30  9 * * *  ", true},
        {"@startup", false},
        {"@startup, 30 5,9 * * *", true},
        {"5 1,2 * * *, 30 9 * * *", true},
    };
    const uint64_t who = 9 * 60 + 30; /* whose minute and hour these are */
    for (size_t i = 0; i < countof(cases); i++) {
        struct error err = ERROR_INIT;
        assert_int_equal(schedule_check(cases[i].schedule, &err), STATUS_OK);
        if (schedule_due_in(NULL, cases[i].schedule, THURSDAY, who) != cases[i].due) {
            fail_msg("\"%s\" should%s be due", cases[i].schedule, cases[i].due ? "" : " not");
        }
    }
}

static void at_start(void **state)
{
    assert_true(schedule_at_start("@startup") && schedule_at_start("10 5,6 * * *, @startup"));
    assert_false(schedule_at_start("@daily, 10 5,6 * * *") || schedule_at_start(""));
}

static void never_due(void **state)
{
    static const char *const never[] = {"@NEVER", "@never, @startup", "0 0 30 2 *", "0 0 31 apr,jun ?"};
    static const char *const others[] = {"0 0 29 2 *",         "0 0 31 2 mon", "0 0 31 2-3 *",
                                         "0 0 31 2 *, @daily", "* * * * *",    "61"};
    for (size_t i = 0; i < countof(never); i++) {
        assert_true(schedule_never_due(never[i]));
    }
    for (size_t i = 0; i < countof(others); i++) {
        assert_false(schedule_never_due(others[i]));
    }
}

static void warning(void **state)
{
    static const char *const keys[] = {"snapshots.schedule",
                                       "backups.schedule",
                                       "backups.rehearsal.schedule",
                                       "replica.schedule",
                                       "volume.snapshots.schedule",
                                       "backups.database.schedule",
                                       "backups.target.off.verify_schedule",
                                       "backups.target.off.prune_schedule"};
    static const char *const harmless[] = {"", "@never", "@startup", "0 0 29 2 *", "0 0 31 4 mon", "61"};
    struct arena arena;
    arena_init(&arena);
    for (size_t i = 0; i < countof(keys); i++) {
        assert_non_null(schedule_warning(keys[i], "0 0 31 4 *", &arena));
    }
    for (size_t i = 0; i < countof(harmless); i++) {
        assert_null(schedule_warning("snapshots.schedule", harmless[i], &arena));
    }
    assert_null(schedule_warning("user.schedule", "0 0 31 4 *", &arena));
    assert_null(schedule_warning("environment.schedule", "0 0 31 4 *", &arena));
    assert_string_equal(
        schedule_warning("backups.schedule", "@weekly, 0 0 30 feb *", &arena),
        "The expression \"0 0 30 feb *\" in backups.schedule never fires, because no such date exists.");
    arena_clear(&arena);
}

static void longest_gap(void **state)
{
    assert_int_equal(schedule_longest_gap_minutes("*/15 * * * *"), 15);
    assert_int_equal(schedule_longest_gap_minutes("@daily"), 24 * 60);
    assert_int_equal(schedule_longest_gap_minutes("0 3 * * 1-5, 0 3 * * sat"), 2 * 24 * 60);
    assert_int_equal(schedule_longest_gap_minutes("@monthly"), 31 * 24 * 60);
    assert_true(schedule_longest_gap_minutes("@never") == INT64_MAX);
}

static void refused(void **state)
{
    static const char *const cases[] = {
        "",          "* * * *",   "* * * * * *", "60 * * * *",  "* 24 * * *", "* * 0 * *",  "* * * 13 *",
        "* * * * 8", "a * * * *", "5-1 * * * *", "*/0 * * * *", "@often",     "1, * * * *", "@daily,@soon"};
    for (size_t i = 0; i < countof(cases); i++) {
        struct error err = ERROR_INIT;
        assert_int_equal(schedule_check(cases[i], &err), STATUS_INVALID_ARGUMENT);
        assert_false(schedule_due_in(NULL, cases[i], THURSDAY, 0) && cases[i][0] != '@');
    }
}

static void accepted_loss(void **state)
{
    static const char *const wrong[] = {"@within",      "@within 4s",         "@within 25h",        "@within -5",
                                        "@within soon", "@within 5s, @daily", "@daily, @within 5s", "@startup"};
    assert_int_equal(schedule_within_s("@within 5s"), 5);
    assert_int_equal(schedule_within_s("@within 2min"), 120);
    assert_int_equal(schedule_within_s("@within 24h"), SCHEDULE_WITHIN_S_MAX);
    assert_int_equal(schedule_within_s("* * * * *"), 0);
    assert_int_equal(schedule_check_replicas("@within 5s", ERROR_IGNORED), STATUS_OK);
    assert_int_equal(schedule_check_replicas("@hourly", ERROR_IGNORED), STATUS_OK);
    assert_int_equal(schedule_check_backups("@within 5s", ERROR_IGNORED), STATUS_INVALID_ARGUMENT);
    for (size_t i = 0; i < countof(wrong); i++) {
        assert_int_equal(schedule_check_replicas(wrong[i], ERROR_IGNORED), STATUS_INVALID_ARGUMENT);
        assert_int_equal(schedule_within_s(wrong[i]), 0);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(due),          cmocka_unit_test(at_start),
                                       cmocka_unit_test(never_due),    cmocka_unit_test(warning),
                                       cmocka_unit_test(longest_gap),  cmocka_unit_test(refused),
                                       cmocka_unit_test(accepted_loss)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
