/* See pace_rules.h. */
#include "pace_rules.h"

#include <string.h>

enum {
    MARGIN_MS = 250,
    CHECK_REST_FACTOR = 3, /* looking for changes takes at most a quarter of the time */
    BURST_MS = 5000,       /* by which one update may be late without a report */
    RETRY_MS = 2000,
    RETRY_DOUBLINGS_MAX = 5, /* about a minute */
};

static int64_t larger(int64_t a, int64_t b)
{
    return a > b ? a : b;
}

static int64_t smaller(int64_t a, int64_t b)
{
    return a < b ? a : b;
}

static int64_t largest(const int64_t list[PACE_TURNS])
{
    int64_t result = 0;
    for (size_t i = 0; i < PACE_TURNS; i++) {
        result = larger(result, list[i]);
    }
    return result;
}

static void remember(int64_t list[PACE_TURNS], int64_t value)
{
    memmove(list + 1, list, (PACE_TURNS - 1) * sizeof *list);
    list[0] = value;
}

int64_t pace_due_ms(const struct pace *pace)
{
    const int64_t lead_ms = smaller(largest(pace->took_ms) + MARGIN_MS, pace->accepted_ms / 2);
    return larger(pace->covered_ms + pace->accepted_ms - lead_ms, pace->rested_ms);
}

void pace_begin_turn(struct pace *pace, int64_t now_ms)
{
    pace->began_ms = now_ms;
    pace->from_ms = pace->covered_ms;
}

void pace_end_turn(struct pace *pace, enum pace_outcome outcome, int64_t now_ms)
{
    const int64_t took_ms = now_ms - pace->began_ms;
    int64_t rest_ms = RETRY_MS;
    switch (outcome) {
    case PACE_UNCHANGED:
        rest_ms = CHECK_REST_FACTOR * took_ms;
        break;
    case PACE_UPDATED:
        rest_ms = smaller(took_ms, pace->took_ms[0]);
        remember(pace->took_ms, took_ms);
        break;
    case PACE_FAILED:
        rest_ms = larger(took_ms, (int64_t)RETRY_MS << smaller(pace->failures++, RETRY_DOUBLINGS_MAX));
        break;
    case PACE_TOO_COSTLY:
        rest_ms = PACE_MINUTE_MS;
        break;
    case PACE_SKIPPED:
        pace->rested_ms = now_ms + rest_ms;
        return;
    }
    if (outcome == PACE_UNCHANGED || outcome == PACE_UPDATED) {
        pace->covered_ms = larger(pace->covered_ms, pace->began_ms);
        pace->failures = 0;
    }
    pace->is_too_costly = outcome == PACE_TOO_COSTLY;
    pace->rested_ms = now_ms + smaller(rest_ms, PACE_MINUTE_MS);
    remember(pace->loss_ms, pace->is_too_costly ? PACE_MINUTE_MS : now_ms - pace->from_ms);
}

int64_t pace_loss_ms(const struct pace *pace, int64_t now_ms)
{
    return larger(largest(pace->loss_ms), now_ms - pace->covered_ms);
}

bool pace_is_behind(const struct pace *pace, int64_t now_ms)
{
    const int64_t tolerated_ms = pace->accepted_ms + smaller(pace->accepted_ms / 2, PACE_MINUTE_MS);
    size_t late = 0;
    for (size_t i = 0; i < PACE_TURNS; i++) {
        late += pace->loss_ms[i] > tolerated_ms;
    }
    return pace->is_too_costly || late >= PACE_TURNS - 1 || now_ms - pace->covered_ms > tolerated_ms + BURST_MS;
}
