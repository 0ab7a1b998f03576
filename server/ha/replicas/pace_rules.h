/* When an instance with an accepted loss is next checked for changes, and what loss its updates achieve. Pure. Points
 * in time are on the caller's monotonic clock. */
#ifndef COVEY_SERVER_REPLICAS_PACE_RULES_H
#define COVEY_SERVER_REPLICAS_PACE_RULES_H

#include <stddef.h>
#include <stdint.h>

enum {
    PACE_TURNS = 4,         /* that are remembered */
    PACE_MINUTE_MS = 60000, /* a shorter loss also gets the updates of the schedule "* * * * *" */
};

enum pace_outcome {
    PACE_UNCHANGED,
    PACE_UPDATED,
    PACE_FAILED,
    PACE_SKIPPED,    /* another update has come first, or none is allowed now */
    PACE_TOO_COSTLY, /* a pool cannot send differences */
};

/* Set `accepted_ms` and `covered_ms`, and leave the rest zero. */
struct pace {
    int64_t accepted_ms;
    int64_t covered_ms; /* the replicas have all changes from before this time */

    int64_t rested_ms;           /* no turn begins earlier */
    int64_t began_ms, from_ms;   /* of the last turn, and `covered_ms` at that time */
    int64_t took_ms[PACE_TURNS]; /* of the last updates, newest first */
    int64_t loss_ms[PACE_TURNS]; /* what a failure just before the end of the last turns would have cost */
    unsigned failures;           /* in a row */
    bool is_too_costly;
};

/* A turn begins early enough for its update to end within the accepted loss. If updates take too long for that, the
 * instance rests for as long as the shorter of the last two has taken, so that it catches up after a single burst. */
int64_t pace_due_ms(const struct pace *pace);
void pace_begin_turn(struct pace *pace, int64_t now_ms);
void pace_end_turn(struct pace *pace, enum pace_outcome outcome, int64_t now_ms);

/* The most that a failure would have cost during the last turns, or would cost now. */
int64_t pace_loss_ms(const struct pace *pace, int64_t now_ms);
/* Whether that loss is well above the accepted one: repeatedly, or now, even if an update is running. */
bool pace_is_behind(const struct pace *pace, int64_t now_ms);

#endif
