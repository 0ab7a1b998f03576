/* When snapshots.schedule is due: five fields as cron has them, or names like @daily. Pure; shared by the agent's rules
 * of keys and by controllers. */
#ifndef COVEY_SERVER_HOST_SCHEDULE_H
#define COVEY_SERVER_HOST_SCHEDULE_H

#include "proto/core/error.h"
#include <stdbool.h>
#include <stdint.h>

/* INVALID_ARGUMENT says which part is wrong. */
int schedule_check(const char *schedule, struct error *err);
struct zone; /* timezone.h */
/* Whether it is due in this minute (Unix time) by the clock of `zone` (NULL: UTC). `who` spreads the names over minutes
 * and hours, so that not all come at once. As in cron, a fixed time of day that daylight saving time skips is due right
 * after the jump, and one that occurs twice is due only the first time. */
bool schedule_due_in(const struct zone *zone, const char *schedule, int64_t unix_minute, uint64_t who);
/* Whether it asks for a snapshot at each start, too. */
bool schedule_at_start(const char *schedule);

#endif
