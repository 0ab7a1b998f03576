/* Time zones, compared with the C library's, and schedules across changes of daylight saving time. */
#include "server/model/timezone.h"

#include "proto/core/core.h"
#include "server/model/schedule.h"
#include <setjmp.h>
#include <stdarg.h>
#include <stdcountof.h>
#include <stddef.h>
#include <stdlib.h>
#include <time.h>
/* cmocka wants the standard headers first */
#include <cmocka.h>

static struct zone *load(const char *name)
{
    struct error err = ERROR_INIT;
    struct zone *zone = NULL;
    assert_int_equal(timezone_load(name, &zone, &err), STATUS_OK);
    return zone;
}

static int64_t utc(int year, int month, int day, int hour, int minute)
{
    struct tm time = {.tm_year = year - 1900, .tm_mon = month - 1, .tm_mday = day, .tm_hour = hour, .tm_min = minute};
    return timegm(&time);
}

static void compare_year(const struct zone *zone, const struct zone *library, int year)
{
    for (int64_t at = utc(year, 1, 1, 0, 0); at < utc(year + 1, 1, 1, 0, 0); at += 1800) {
        const struct zone_offset ours = timezone_offset(zone, at), theirs = timezone_offset(library, at);
        assert_int_equal(ours.east_s, theirs.east_s);
        assert_string_equal(ours.abbreviation, theirs.abbreviation);
    }
}

/* Files list transitions up to 2037 at most; the rule at their end decides 2044. */
static void offsets_match_the_c_library(void **state)
{
    static const char *const names[] = {"UTC",          "Europe/Berlin",       "Europe/Dublin", "America/St_Johns",
                                        "America/Nuuk", "Australia/Lord_Howe", "Asia/Tokyo",    "Asia/Jerusalem",
                                        "Etc/GMT+5",    "Africa/Casablanca"};
    struct zone *library = load("host");
    for (size_t i = 0; i < countof(names); i++) {
        struct zone *zone = load(names[i]);
        setenv("TZ", names[i], 1);
        compare_year(zone, library, 2026);
        compare_year(zone, library, 2044);
        timezone_free(zone);
    }
    timezone_free(library);
}

static void other_names_are_refused(void **state)
{
    static const char *const names[] = {"",          "Europe",     "Europe/",        "Mars/Olympus",  "europe/berlin",
                                        "localtime", "right/UTC",  "/etc/localtime", "Europe/../UTC", "zone.tab",
                                        "CET-1CEST", "Asia/Tokyo "};
    for (size_t i = 0; i < countof(names); i++) {
        struct error err = ERROR_INIT;
        assert_int_equal(timezone_check(names[i], &err), STATUS_INVALID_ARGUMENT);
    }
}

static void schedules_follow_daylight_saving_time(void **state)
{
    /* In Berlin, 01:00 UTC turns 02:00 into 03:00 on 29 March 2026, and 03:00 into 02:00 on 25 October. */
    static const struct {
        const char *schedule;
        int month, day, times, first_utc_minute; /* between 00:00 and 04:00 UTC */
    } cases[] = {
        {"30 2 * * *", 3, 28, 1, 90},  {"30 2 * * *", 3, 29, 1, 60},  {"30 2 * * *", 3, 30, 1, 30},
        {"30 2 * * *", 10, 25, 1, 30}, {"30 2 * * *", 10, 26, 1, 90}, {"0 3 * * *", 10, 25, 1, 120},
        {"30 * * * *", 3, 29, 4, 30},  {"30 * * * *", 10, 25, 4, 30}, {"@hourly", 10, 25, 4, 30},
        {"@daily", 10, 25, 1, 30},     {"@daily", 3, 29, 1, 60},      {"5/2147483647 3 * * *", 3, 30, 1, 65},
    };
    struct zone *zone = load("Europe/Berlin");
    for (size_t i = 0; i < countof(cases); i++) {
        const int64_t midnight = utc(2026, cases[i].month, cases[i].day, 0, 0) / 60;
        int times = 0, first = -1;
        for (int minute = 0; minute < 240; minute++) {
            if (schedule_due_in(zone, cases[i].schedule, midnight + minute, 150 /* 02:30 */) && times++ == 0) {
                first = minute;
            }
        }
        if (times != cases[i].times || first != cases[i].first_utc_minute) {
            fail_msg("case %zu: due %d times, first in minute %d", i, times, first);
        }
    }
    timezone_free(zone);
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(offsets_match_the_c_library),
                                       cmocka_unit_test(other_names_are_refused),
                                       cmocka_unit_test(schedules_follow_daylight_saving_time)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
