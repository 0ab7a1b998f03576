/* How full a pool is, and the forecast of when it will be full. */
#include "server/model/storage/pool_fill.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

enum { HOUR_S = 3600, DAY_S = 24 * HOUR_S, SAMPLES = 500 };

/* The forecast after `seconds` of this usage, for a pool that then has `left` bytes free. */
static int64_t forecast(double (*used)(int64_t at_s), int64_t seconds, double left)
{
    struct pool_sample samples[SAMPLES + 1];
    for (int64_t i = 0; i <= SAMPLES; i++) {
        const int64_t at_s = seconds * i / SAMPLES;
        samples[i] = (struct pool_sample){at_s, used(at_s)};
    }
    return pool_fill_forecast_s(samples, SAMPLES + 1, used(seconds) + left);
}

static double byte_a_second(int64_t at_s)
{
    return (double)at_s;
}

static double constant(int64_t at_s)
{
    return 1000;
}

static double one_copy(int64_t at_s)
{
    return (at_s > DAY_S - HOUR_S ? 1e9 : 0) + (double)at_s / 1000;
}

/* A day's writes are deleted each night, except for a tenth. */
static double sawtooth(int64_t at_s)
{
    return (double)(at_s % DAY_S) + (double)(at_s - at_s % DAY_S) / 10;
}

static void only_a_full_pool_has_100_percent(void **state)
{
    assert_int_equal(pool_fill_percent(9999, 10000), 99);
    assert_int_equal(pool_fill_percent(90, 100), 90);
    assert_int_equal(pool_fill_percent(101, 100), 100);
    assert_int_equal(pool_fill_percent(UINT64_MAX / 4, UINT64_MAX / 2), 49);
    assert_int_equal(pool_fill_percent(0, 0), 0);
}

static void copies_leave_some_space(void **state)
{
    assert_int_equal(pool_fill_space_for_copy(10, POOL_SPARE_BYTES + 100), 90);
    assert_int_equal(pool_fill_space_for_copy(10, 100), 0);
    assert_int_equal(pool_fill_space_for_copy(101, 100), 0);
}

static void steady_growth_is_extended(void **state)
{
    assert_in_range(forecast(byte_a_second, DAY_S, 5 * DAY_S), 4 * DAY_S, 6 * DAY_S);
    assert_in_range(forecast(byte_a_second, 1000, HOUR_S), HOUR_S - 100, HOUR_S + 100);
    assert_in_range(forecast(sawtooth, 8 * DAY_S + 60, 2 * DAY_S), 15 * DAY_S, 25 * DAY_S);
}

static void weak_evidence_gives_no_forecast(void **state)
{
    assert_int_equal(pool_fill_forecast_s(NULL, 0, 100), 0);
    assert_int_equal(forecast(constant, DAY_S, 1), 0);
    assert_int_equal(forecast(one_copy, DAY_S, 1e8), 0);
    assert_int_equal(forecast(byte_a_second, POOL_GROWTH_S_MIN - 1, 10), 0);
    assert_int_equal(forecast(byte_a_second, 1000, 3 * HOUR_S), 0);
    assert_int_equal(forecast(byte_a_second, DAY_S, 40 * DAY_S), 0);
    assert_int_equal(forecast(byte_a_second, DAY_S, 0), 0);
}

static void texts_are_rounded(void **state)
{
    struct arena arena;
    arena_init(&arena);
    assert_string_equal(pool_fill_size_text(0, &arena), "0 B");
    assert_string_equal(pool_fill_size_text(1300 << 20, &arena), "1.3 GiB");
    assert_string_equal(pool_fill_size_text((38 << 20) + 1000, &arena), "38 MiB");
    assert_string_equal(pool_fill_size_text(INT64_MAX, &arena), "8.0 EiB");
    assert_string_equal(pool_fill_time_text(HOUR_S - 1, &arena), "less than an hour");
    assert_string_equal(pool_fill_time_text(HOUR_S, &arena), "about an hour");
    assert_string_equal(pool_fill_time_text(DAY_S, &arena), "about 24 hours");
    assert_string_equal(pool_fill_time_text(3 * DAY_S - HOUR_S, &arena), "about 3 days");
    arena_clear(&arena);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(only_a_full_pool_has_100_percent),
        cmocka_unit_test(copies_leave_some_space),
        cmocka_unit_test(steady_growth_is_extended),
        cmocka_unit_test(weak_evidence_gives_no_forecast),
        cmocka_unit_test(texts_are_rounded),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
