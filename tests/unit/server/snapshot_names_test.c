/* Names that snapshots get by themselves, and their ends. */
#include "server/services/volumes/snapshot_names.h"

#include "proto/rpc/registry.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

struct daemon *the_daemon; /* none: times are in UTC */

enum { NOON = 1000000000 * INT64_C(43200) }; /* of 1970-01-01 */

static void names_are_free_and_go_on(void **state)
{
    const char *there[] = {"snap0", "snap7", "snap7x", "snap-9", "day", "day-3", "x2y"};
    const struct snapshot_names taken = {there, sizeof there / sizeof *there};
    static const struct {
        const char *pattern, *expected;
    } cases[] = {{NULL, "snap8"},     {"", "snap8"},
                 {"new%d", "new0"},   {"%d", "0"},
                 {"x%dy", "x3y"},     {"new", "new"},
                 {"day", "day-4"},    {"snap0", "snap0-0"},
                 {"%d-end", "0-end"}, {"{{ creation_date|date:'15' }}", "12"}};
    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++) {
        char name[SNAPSHOT_NAME_BYTES_MAX + 1];
        struct error err = ERROR_INIT;
        assert_int_equal(snapshot_name_new(cases[i].pattern, NOON, &taken, name, &err), STATUS_OK);
        assert_string_equal(name, cases[i].expected);
    }
}

static void names_stay_short(void **state)
{
    char longest[SNAPSHOT_NAME_BYTES_MAX + 1], name[SNAPSHOT_NAME_BYTES_MAX + 1];
    const char *there[] = {longest};
    const struct snapshot_names none = {0}, taken = {there, 1};
    struct error err = ERROR_INIT;
    memset(longest, 'a', SNAPSHOT_NAME_BYTES_MAX);
    longest[SNAPSHOT_NAME_BYTES_MAX] = '\0';
    assert_int_equal(snapshot_name_new(longest, 0, &none, name, &err), STATUS_OK);
    assert_string_equal(name, longest);
    assert_int_equal(snapshot_name_new(longest, 0, &taken, name, &err), STATUS_INVALID_ARGUMENT);
    assert_int_equal(snapshot_name_new("a/%d", 0, &none, name, &err), STATUS_INVALID_ARGUMENT);
}

static void patterns_know_the_layouts_of_go(void **state)
{
    static const struct {
        const char *pattern, *expected;
    } cases[] = {{"{{creation_date|date:'2006-1-2_3.4.5pm'}}", "1970-1-1_12.0.0pm"},
                 {"{{ creation_date|time:\"15:04:05.000Z07:00\" }}", "12:00:00.250Z"},
                 {"{{ creation_date.Format(\"Jan_2006.01-0700\") }}", "Jan_1970.01+0000"},
                 {"at-{{ creation_date.Unix() }}", "at-43200"},
                 {"{{ creation_date.Year() }}-{{ creation_date.YearDay }}-%d", "1970-1-0"},
                 {"A{{ creation_date|date:'Mon'|lower }}", "Athu"}};
    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++) {
        char name[SNAPSHOT_NAME_BYTES_MAX + 1];
        struct error err = ERROR_INIT;
        const struct snapshot_names none = {0};
        assert_int_equal(snapshot_pattern_check(cases[i].pattern, &err), STATUS_OK);
        assert_int_equal(snapshot_name_new(cases[i].pattern, NOON + 250000000, &none, name, &err), STATUS_OK);
        assert_string_equal(name, cases[i].expected);
    }
}

static void patterns_must_work_on_every_day(void **state)
{
    static const char *const patterns[] = {
        "{{ creation_date|date:'Jan_2' }}", /* a space before one digit */
        "{{ creation_date|date:'Monday-January' }}-01234567890123456789012345678901234567890123456",
        "012345678901234567890123456789012345678901234567890123456789012%d", "{{ creation_date|date:'2006 }}"};
    for (size_t i = 0; i < sizeof patterns / sizeof *patterns; i++) {
        struct error err = ERROR_INIT;
        assert_int_equal(snapshot_pattern_check(patterns[i], &err), STATUS_INVALID_ARGUMENT);
    }
}

static void ends_are_counted_from_now(void **state)
{
    int64_t ends = -1;
    struct error err = ERROR_INIT;
    assert_int_equal(snapshot_expiry(NULL, NOON, &ends, &err), STATUS_OK);
    assert_int_equal(ends, 0);
    assert_int_equal(snapshot_expiry("2H", NOON, &ends, &err), STATUS_OK);
    assert_int_equal(ends, NOON + 7200 * INT64_C(1000000000));
    assert_int_equal(snapshot_expiry("2X", NOON, &ends, &err), STATUS_INVALID_ARGUMENT);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(names_are_free_and_go_on),        cmocka_unit_test(names_stay_short),
        cmocka_unit_test(patterns_know_the_layouts_of_go), cmocka_unit_test(patterns_must_work_on_every_day),
        cmocka_unit_test(ends_are_counted_from_now),
    };
    registry_init();
    return cmocka_run_group_tests(tests, NULL, NULL);
}
