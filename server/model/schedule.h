/* Schedules for snapshots, backups and replicas: five-field cron expressions, or names such as @daily. Pure. */
#ifndef COVEY_SERVER_MODEL_SCHEDULE_H
#define COVEY_SERVER_MODEL_SCHEDULE_H

#include "proto/core/error.h"
#include <stdint.h>

/* INVALID_ARGUMENT says which part is wrong. */
int schedule_check(const char *schedule, struct error *err);
/* The same, without @startup. */
int schedule_check_backups(const char *schedule, struct error *err);
/* The same for replicas, which may also have an accepted loss instead, such as "@within 5s". */
int schedule_check_replicas(const char *schedule, struct error *err);
enum { SCHEDULE_WITHIN_S_MIN = 5, SCHEDULE_WITHIN_S_MAX = 86400 };
/* The seconds of such a schedule, which is due in no minute. 0 for any other text. */
int64_t schedule_within_s(const char *schedule);
struct zone; /* timezone.h */
/* Whether the schedule is due in this minute (Unix time) by the clock of `zone` (NULL means UTC). `who` identifies the
 * object, and spreads names such as @daily over minutes and hours so that not all objects are due at once. As in cron,
 * a fixed time of day that daylight saving time skips is due right after the jump, and one that occurs twice is due
 * only the first time. */
bool schedule_due_in(const struct zone *zone, const char *schedule, int64_t unix_minute, uint64_t who);
/* Whether the schedule is valid, but is due in no minute of any year, such as "@never" or "0 0 31 2 *". */
bool schedule_never_due(const char *schedule);
/* The longest time between two due minutes, without daylight saving time. INT64_MAX if the schedule is due less than
 * twice in five years, or is invalid. Takes some milliseconds. */
int64_t schedule_longest_gap_minutes(const char *schedule);
struct arena;
/* For a configuration key of any object: a warning if the key is a schedule and one of its expressions matches no date,
 * such as "0 0 31 4 *". Otherwise NULL. Such values stay valid, because released versions accept them. */
const char *schedule_warning(const char *key, const char *value, struct arena *arena);
/* Whether the schedule contains @startup. */
bool schedule_at_start(const char *schedule);

#endif
