/* See retention.h. */
#include "retention.h"

#include <stdlib.h>
#include <time.h>

enum { DAY_S = 24 * 3600, WEEK_DAYS = 7, EPOCH_WEEKDAY = 3 /* 1970-01-01 was three days after a Monday */ };

static int64_t day_of(const struct retained *backup)
{
    return (backup->created_ms / 1000 + backup->east_s) / DAY_S;
}

static int64_t week_of(const struct retained *backup)
{
    return (day_of(backup) + EPOCH_WEEKDAY) / WEEK_DAYS;
}

static int64_t month_of(const struct retained *backup)
{
    const time_t local = (time_t)(day_of(backup) * DAY_S);
    struct tm parts = {0};
    gmtime_r(&local, &parts);
    return (int64_t)parts.tm_year * 12 + parts.tm_mon;
}

static void keep_periods(int64_t (*period_of)(const struct retained *), int64_t left, struct retained *backups,
                         size_t count)
{
    int64_t oldest = INT64_MAX;
    for (size_t i = 0; i < count && left > 0; i++) {
        const int64_t period = period_of(&backups[i]);
        if (period < oldest) {
            backups[i].keep = true;
            oldest = period;
            left--;
        }
    }
}

void retention_select(const struct retention *rule, struct retained *backups, size_t count)
{
    for (size_t i = 0; i < count; i++) {
        backups[i].keep = i == 0 || (int64_t)i < rule->last;
    }
    keep_periods(day_of, rule->daily, backups, count);
    keep_periods(week_of, rule->weekly, backups, count);
    keep_periods(month_of, rule->monthly, backups, count);
}

static int compare_times(const void *a, const void *b)
{
    const int64_t x = *(const int64_t *)a, y = *(const int64_t *)b;
    return (x > y) - (x < y);
}

void retention_keep_sets(int64_t *instances_ms, size_t instance_count, struct retained *backups, size_t count)
{
    if (instance_count == 0) {
        return;
    }
    qsort(instances_ms, instance_count, sizeof *instances_ms, compare_times);
    for (size_t i = 0; i < count; i++) {
        backups[i].keep = backups[i].keep || bsearch(&backups[i].created_ms, instances_ms, instance_count,
                                                     sizeof *instances_ms, compare_times) != NULL;
    }
}
