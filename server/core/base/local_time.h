/* Time in the zone that the server key core.timezone names (UTC by default), for all schedules and dated names.
 * Thread: any; reads the zone's file at most once a minute. */
#ifndef COVEY_SERVER_BASE_LOCAL_TIME_H
#define COVEY_SERVER_BASE_LOCAL_TIME_H

#include "server/model/timezone.h"
#include <stdint.h>
#include <time.h>

/* Like localtime_r() in that zone; out->tm_zone points to `zone`. */
void local_time_split(int64_t unix_s, struct tm *out, char zone[TIMEZONE_ABBREVIATION_BYTES]);
/* Calls schedule_due_in() of server/model/schedule.h with that zone. */
bool local_time_due(const char *schedule, int64_t unix_minute, uint64_t who);

#endif
