/* The files of the usage history: averages, expiry, their size, and damage. */
#include "server/services/history/series.h"

#include <fcntl.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include <cmocka.h>

struct daemon *the_daemon;

enum { DAY_S = 86400, START_S = 20000 * DAY_S };

static char directory[] = "/tmp/covey-history-XXXXXX";
static struct series_step steps[SERIES_STEPS_MAX];

static void add(const char *path, int64_t time_s, double cpu)
{
    struct error err = ERROR_INIT;
    assert_int_equal(series_add(path, time_s, (double[QUANTITIES]){[QUANTITY_CPU] = cpu}, &err), STATUS_OK);
}

/* Fills `steps`, and returns how many have a value. */
static size_t read_range(const char *path, const char *name, int64_t now_s)
{
    struct error err = ERROR_INIT;
    struct series_range range;
    size_t filled = 0;
    memset(steps, 0, sizeof steps);
    assert_int_equal(series_range_parse(name, now_s, &range, &err), STATUS_OK);
    assert_int_equal(series_read(path, &range, steps, &err), STATUS_OK);
    for (size_t i = 0; i < SERIES_STEPS_MAX; i++) {
        filled += steps[i].weight > 0;
    }
    return filled;
}

static void steps_have_averages_and_gaps(void **state)
{
    assert_int_equal(read_range("short", "1h", START_S), 0);
    add("short", START_S, 1);
    add("short", START_S + 30, 3);
    add("short", START_S + 120, 8);
    assert_int_equal(read_range("short", "1h", START_S + 120), 2);
    assert_true(steps[57].sums[QUANTITY_CPU] == 4 && steps[57].weight == 2 && steps[58].weight == 0);
    assert_int_equal(read_range("short", "30d", START_S + 120), 1);
    assert_true(steps[359].sums[QUANTITY_CPU] == 12 && steps[359].weight == 3);
    assert_int_equal(read_range("short", "24h", START_S + 2 * DAY_S), 0);
    assert_int_equal(read_range("short", "7d", START_S + 2 * DAY_S), 1);
    assert_int_equal(read_range("short", "7d", START_S - 1), 0); /* the clock was set back */
}

static void a_long_series_has_a_fixed_size(void **state)
{
    struct stat info;
    const int64_t end_s = START_S + 40 * DAY_S;
    for (int64_t time_s = START_S; time_s < end_s; time_s += 60) {
        add("long", time_s, time_s < end_s - SERIES_KEPT_S ? 100 : 1);
    }
    assert_int_equal(stat("long", &info), 0);
    assert_int_equal(info.st_size, 103680);
    assert_int_equal(read_range("long", "24h", end_s - 1), 288);
    assert_int_equal(read_range("long", "30d", end_s - 1), 360);
    assert_true(steps[0].weight == 120 && steps[0].sums[QUANTITY_CPU] == 120);
}

static void damage_reads_as_gaps(void **state)
{
    char garbage[5001];
    memset(garbage, 0xff, sizeof garbage);
    assert_int_equal(file_write_atomic("damaged", garbage, sizeof garbage, 0600, ERROR_IGNORED), STATUS_OK);
    assert_int_equal(read_range("damaged", "24h", START_S), 0);
    add("damaged", START_S, 2);
    assert_int_equal(read_range("damaged", "1h", START_S), 1);
    assert_true(steps[59].sums[QUANTITY_CPU] == 2);
}

static void create_aged(const char *path, int64_t age_s)
{
    const struct timespec times[] = {{.tv_sec = START_S - age_s}, {.tv_sec = START_S - age_s}};
    add(path, START_S, 1);
    assert_int_equal(utimensat(AT_FDCWD, path, times, 0), 0);
}

static void a_sweep_deletes_expired_and_surplus_files(void **state)
{
    assert_int_equal(mkdir("swept", 0700), 0);
    create_aged("swept/new", 0);
    create_aged("swept/older", DAY_S);
    create_aged("swept/expired", SERIES_KEPT_S + 1);
    series_sweep("swept", START_S, 3);
    assert_true(access("swept/older", F_OK) == 0 && access("swept/expired", F_OK) != 0);
    series_sweep("swept", START_S, 1);
    assert_true(access("swept/new", F_OK) == 0 && access("swept/older", F_OK) != 0);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(steps_have_averages_and_gaps), cmocka_unit_test(a_long_series_has_a_fixed_size),
        cmocka_unit_test(damage_reads_as_gaps), cmocka_unit_test(a_sweep_deletes_expired_and_surplus_files)};
    if (mkdtemp(directory) == NULL || chdir(directory) != 0) {
        return 1;
    }
    const int failed = cmocka_run_group_tests(tests, NULL, NULL);
    dir_remove_all(directory, ERROR_IGNORED);
    return failed;
}
