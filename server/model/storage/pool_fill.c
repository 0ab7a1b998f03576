/* See pool_fill.h. */
#include "pool_fill.h"

#include <inttypes.h>
#include <stdcountof.h>
#include <sys/param.h>

enum { HOUR_S = 3600, DAY_S = 24 * HOUR_S, PARTS = 4, PERCENT = 100, KIB = 1024, ONE_DIGIT_MAX = 9 };

unsigned pool_fill_percent(uint64_t used_bytes, uint64_t total_bytes)
{
    return total_bytes > 0 ? (unsigned)((long double)MIN(used_bytes, total_bytes) * PERCENT / total_bytes) : 0;
}

bool pool_fill_is_almost_full(uint64_t used_bytes, uint64_t total_bytes)
{
    return pool_fill_percent(used_bytes, total_bytes) >= POOL_FULL_PERCENT;
}

int64_t pool_fill_space_for_copy(uint64_t used_bytes, uint64_t total_bytes)
{
    return MAX((int64_t)(total_bytes - MIN(used_bytes, total_bytes)) - POOL_SPARE_BYTES, 0);
}

static double used_at(const struct pool_sample *samples, size_t count, int64_t unix_s)
{
    size_t at = 0;
    while (at + 1 < count && samples[at + 1].unix_s <= unix_s) {
        at++;
    }
    return samples[at].used_bytes;
}

/* Returns bytes per second, or 0 unless each part of the span has grown. The largest and the smallest part do not
 * count, so that a single copy does not pass for a trend. */
static double steady_growth(const struct pool_sample *samples, size_t count, int64_t span_s)
{
    const int64_t now_s = samples[count - 1].unix_s, part_s = span_s / PARTS;
    double sum = 0, least = 0, most = 0;
    for (int64_t part = 0; part < PARTS; part++) {
        const int64_t end_s = now_s - part * part_s;
        const double growth = used_at(samples, count, end_s) - used_at(samples, count, end_s - part_s);
        if (growth <= 0) {
            return 0;
        }
        least = part == 0 ? growth : MIN(least, growth);
        most = MAX(most, growth);
        sum += growth;
    }
    return (sum - least - most) / (PARTS - 2) / (double)part_s;
}

/* The span that gives the earliest time counts. */
int64_t pool_fill_forecast_s(const struct pool_sample *samples, size_t count, double total_bytes)
{
    static const int64_t spans_s[] = {POOL_GROWTH_S_MIN, HOUR_S, 6LL * HOUR_S, DAY_S, 4LL * DAY_S, 8LL * DAY_S};
    if (count == 0 || samples[count - 1].used_bytes >= total_bytes) {
        return 0;
    }
    const struct pool_sample now = samples[count - 1];
    int64_t earliest_s = 0;
    for (size_t i = 0; i < countof(spans_s); i++) {
        const int64_t span_s = MIN(spans_s[i], now.unix_s - samples[0].unix_s);
        const double growth = span_s >= POOL_GROWTH_S_MIN ? steady_growth(samples, count, span_s) : 0;
        const double left = total_bytes - now.used_bytes;
        const int64_t reach_s = span_s * (span_s < HOUR_S ? POOL_BRIEF_FACTOR : POOL_FORECAST_FACTOR);
        if (growth > 0 && left / growth <= (double)reach_s) {
            const int64_t seconds = (int64_t)(left / growth) + 1;
            earliest_s = earliest_s == 0 ? seconds : MIN(earliest_s, seconds);
        }
    }
    return earliest_s;
}

const char *pool_fill_size_text(int64_t bytes, struct arena *arena)
{
    static const char *const units[] = {"B", "KiB", "MiB", "GiB", "TiB", "PiB", "EiB"};
    double number = (double)bytes;
    size_t unit = 0;
    for (; number >= KIB; unit++) {
        number /= KIB;
    }
    return arena_printf(arena, "%.*f %s", unit > 0 && (int)number <= ONE_DIGIT_MAX ? 1 : 0, number, units[unit]);
}

const char *pool_fill_time_text(int64_t seconds, struct arena *arena)
{
    const int64_t hours = (seconds + HOUR_S / 2) / HOUR_S;
    if (seconds < HOUR_S) {
        return "less than an hour";
    }
    if (seconds >= (int64_t)2 * DAY_S) {
        return arena_printf(arena, "about %" PRId64 " days", (seconds + DAY_S / 2) / DAY_S);
    }
    return hours == 1 ? "about an hour" : arena_printf(arena, "about %" PRId64 " hours", hours);
}
