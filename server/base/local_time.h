/* Time in the zone that the server key core.timezone names (UTC by default), for all schedules and dated names.
 * Thread: any; reads the zone's file at most once a minute. */
#ifndef COVEY_SERVER_BASE_LOCAL_TIME_H
#define COVEY_SERVER_BASE_LOCAL_TIME_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

/* strftime() of a time in that zone; %Z and %z are the zone's. */
size_t local_time_format(char *out, size_t size, const char *format, int64_t unix_s);
/* schedule_due_in() of server/host/schedule.h in that zone. */
bool local_time_due(const char *schedule, int64_t unix_minute, uint64_t who);

#endif
