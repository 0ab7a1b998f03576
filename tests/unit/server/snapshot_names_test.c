/* Generated names and expiry times of snapshots, and the cost of the queries for one snapshot. */
#include "server/services/instances/read/snapshots.h"

#include "memory_database.h"
#include "proto/rpc/registry.h"

#include <stdcountof.h>
#include <stdlib.h>

struct daemon *the_daemon; /* none: times are in UTC */

enum { NOON = 1000000000 * INT64_C(43200) }; /* of 1970-01-01 */

static struct sql *sql;
static struct arena arena;

static void add_snapshot(int64_t instance, const char *name, const char *operation)
{
    Covey__V1__InstanceSnapshot was = COVEY__V1__INSTANCE_SNAPSHOT__INIT;
    const struct snapshot snapshot = {.instance_id = instance, .name = name, .was = &was};
    assert_int_equal(snapshot_insert(sql, &snapshot, operation, ERROR_IGNORED), STATUS_OK);
}

static int new_name(int64_t instance, const char *pattern, int64_t now_ns, const char **name)
{
    return snapshot_name_new(sql, &instance_snapshot_table, instance, pattern, now_ns, &arena, name, ERROR_IGNORED);
}

static void names_are_free_and_go_on(void **state)
{
    const char *there[] = {"snap0", "snap7", "snap7x", "snap-9", "day", "day-3", "x2y", "n9", "n10"};
    for (size_t i = 0; i < countof(there); i++) {
        add_snapshot(1, there[i], "");
    }
    static const struct {
        const char *pattern, *expected;
    } cases[] = {{NULL, "snap8"},
                 {"", "snap8"},
                 {"new%d", "new0"},
                 {"%d", "0"},
                 {"x%dy", "x3y"},
                 {"new", "new"},
                 {"day", "day-4"},
                 {"snap0", "snap0-0"},
                 {"%d-end", "0-end"},
                 {"n%d", "n11"},
                 {"{{ creation_date|date:'15' }}", "12"}};
    for (size_t i = 0; i < countof(cases); i++) {
        const char *name = NULL;
        assert_int_equal(new_name(1, cases[i].pattern, NOON, &name), STATUS_OK);
        assert_string_equal(name, cases[i].expected);
    }
}

static void names_stay_short(void **state)
{
    char longest[SNAPSHOT_NAME_BYTES_MAX + 1];
    const char *name = NULL;
    memset(longest, 'a', SNAPSHOT_NAME_BYTES_MAX);
    longest[SNAPSHOT_NAME_BYTES_MAX] = '\0';
    assert_int_equal(new_name(2, longest, 0, &name), STATUS_OK);
    assert_string_equal(name, longest);
    add_snapshot(2, longest, "");
    assert_int_equal(new_name(2, longest, 0, &name), STATUS_INVALID_ARGUMENT);
    assert_int_equal(new_name(2, "a/%d", 0, &name), STATUS_INVALID_ARGUMENT);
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
    for (size_t i = 0; i < countof(cases); i++) {
        const char *name = NULL;
        assert_int_equal(snapshot_pattern_check(cases[i].pattern, ERROR_IGNORED), STATUS_OK);
        assert_int_equal(new_name(3, cases[i].pattern, NOON + 250000000, &name), STATUS_OK);
        assert_string_equal(name, cases[i].expected);
    }
}

static void patterns_must_work_on_every_day(void **state)
{
    static const char *const patterns[] = {
        "{{ creation_date|date:'Jan_2' }}", /* a space before one digit */
        "{{ creation_date|date:'Monday-January' }}-01234567890123456789012345678901234567890123456",
        "012345678901234567890123456789012345678901234567890123456789012%d", "{{ creation_date|date:'2006 }}"};
    for (size_t i = 0; i < countof(patterns); i++) {
        struct error err = ERROR_INIT;
        assert_int_equal(snapshot_pattern_check(patterns[i], &err), STATUS_INVALID_ARGUMENT);
    }
}

static void only_stored_names_have_control_characters(void **state)
{
    const char *name = NULL;
    assert_int_equal(snapshot_pattern_check("a\033%d", ERROR_IGNORED), STATUS_INVALID_ARGUMENT);
    assert_int_equal(new_name(1, "a\033%d", 0, &name), STATUS_OK);
    assert_int_equal(snapshot_name_check(name, ERROR_IGNORED), STATUS_OK);
    assert_int_equal(snapshot_name_check_new(name, ERROR_IGNORED), STATUS_INVALID_ARGUMENT);
}

static int expiry_of(const char *expression, int64_t now_ns, int64_t *out, struct error *err)
{
    struct setting setting = {SNAPSHOT_EXPIRY_KEY, expression};
    const struct settings config = {.items = &setting, .count = expression != NULL};
    return snapshot_expiry(&config, SNAPSHOT_EXPIRY_KEY, now_ns, out, err);
}

static void ends_are_counted_from_now(void **state)
{
    int64_t ends = -1;
    struct error err = ERROR_INIT;
    assert_int_equal(expiry_of(NULL, NOON, &ends, &err), STATUS_OK);
    assert_int_equal(ends, 0);
    assert_int_equal(expiry_of("2H", NOON, &ends, &err), STATUS_OK);
    assert_int_equal(ends, NOON + 7200 * INT64_C(1000000000));
    assert_int_equal(expiry_of("2X", NOON, &ends, &err), STATUS_INVALID_ARGUMENT);
}

/* Counts SQLite's instructions for adding, finding, completing, loading and deleting one snapshot. */
static int64_t steps_for_one_snapshot(void)
{
    const struct snapshot_table *table = &instance_snapshot_table;
    struct error err = ERROR_INIT;
    struct snapshot_row row;
    struct snapshot *loaded = NULL;
    const char *name = NULL;
    int64_t steps = 0, dropped = 0;
    count_steps_in(sql, &steps);
    assert_int_equal(new_name(4, "latest", 0, &name), STATUS_OK);
    add_snapshot(4, name, "op");
    struct snapshot_selection selection = {.operation = "op"};
    assert_int_equal(snapshot_row_find(sql, table, selection, &arena, &row, &err), STATUS_OK);
    selection.object = 4;
    assert_int_equal(snapshot_row_find(sql, table, selection, &arena, &row, &err), STATUS_OK);
    assert_int_equal(snapshot_row_store(sql, table, &row, "", &err), STATUS_OK);
    assert_int_equal(snapshot_load(sql, 4, name, &arena, &loaded, &err), STATUS_OK);
    const struct snapshot_filter filter = {.instance = 4, .name = name, .operation = ""};
    assert_int_equal(snapshots_drop(sql, &filter, &dropped, &err), STATUS_OK);
    assert_int_equal(dropped, 1);
    count_steps_in(sql, NULL);
    return steps;
}

static void cost_does_not_grow_with_other_snapshots(void **state)
{
    steps_for_one_snapshot(); /* prepares the statements */
    const int64_t alone = steps_for_one_snapshot();
    for (int i = 0; i < 1000; i++) {
        add_snapshot(4, arena_printf(&arena, "snap%d", i), "");
    }
    assert_in_range(steps_for_one_snapshot(), 1, 2 * alone);
}

static int open_database(void **state)
{
    arena_init(&arena);
    sql = open_memory_database("PRAGMA foreign_keys = OFF"); /* the snapshots of these tests have no instances */
    return 0;
}

static int close_database(void **state)
{
    sql_close(sql);
    arena_clear(&arena);
    return 0;
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(names_are_free_and_go_on),
        cmocka_unit_test(names_stay_short),
        cmocka_unit_test(patterns_know_the_layouts_of_go),
        cmocka_unit_test(patterns_must_work_on_every_day),
        cmocka_unit_test(only_stored_names_have_control_characters),
        cmocka_unit_test(ends_are_counted_from_now),
        cmocka_unit_test(cost_does_not_grow_with_other_snapshots),
    };
    registry_init();
    return cmocka_run_group_tests(tests, open_database, close_database);
}
