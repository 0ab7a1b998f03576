/* See retention.h. */
#include "retention.h"

#include "proto/core/core.h"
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

struct candidate {
    int64_t period;
    struct retained *backup;
};

struct tally {
    int64_t left;
    int64_t period; /* the earliest one so far */
};

/* From the latest period to the earliest. Each begins with its best backup. */
static int compare_candidates(const void *a, const void *b)
{
    const struct candidate *x = a, *y = b;
    if (x->period != y->period) {
        return x->period < y->period ? 1 : -1;
    }
    if (x->backup->is_flawed != y->backup->is_flawed) {
        return x->backup->is_flawed ? 1 : -1;
    }
    if (x->backup->is_inconsistent != y->backup->is_inconsistent) {
        return x->backup->is_inconsistent ? 1 : -1;
    }
    return (x->backup > y->backup) - (x->backup < y->backup);
}

/* Either the present clock is wrong or an earlier one was, so past and future periods are counted separately. */
static void keep_periods(int64_t (*period_of)(const struct retained *), int64_t periods, struct retained *backups,
                         size_t count)
{
    struct candidate *sorted = xmalloc((count + 1) * sizeof *sorted);
    struct tally past = {periods, INT64_MAX}, future = past;
    for (size_t i = 0; i < count; i++) {
        sorted[i] = (struct candidate){period_of(&backups[i]), &backups[i]};
    }
    qsort(sorted, count, sizeof *sorted, compare_candidates);
    for (size_t i = 0; i < count; i++) {
        struct tally *side = sorted[i].backup->is_future ? &future : &past;
        if (side->left > 0 && sorted[i].period < side->period) {
            sorted[i].backup->keep = true;
            side->period = sorted[i].period;
            side->left -= !sorted[i].backup->is_flawed;
        }
    }
    free(sorted);
}

void retention_select(const struct retention *rule, struct retained *backups, size_t count)
{
    int64_t counted = 0;
    for (size_t i = 0; i < count; i++) {
        backups[i].keep = i == 0 || counted < rule->last;
        counted += !backups[i].is_flawed && !backups[i].is_future;
    }
    keep_periods(day_of, rule->daily, backups, count);
    keep_periods(week_of, rule->weekly, backups, count);
    keep_periods(month_of, rule->monthly, backups, count);
}
