/* Snapshot names and the patterns (snapshots.pattern) that produce them. Pure. */
#ifndef COVEY_SERVER_MODEL_SNAPSHOT_PATTERN_H
#define COVEY_SERVER_MODEL_SNAPSHOT_PATTERN_H

#include "proto/core/core.h"
#include <time.h>

enum { SNAPSHOT_NAME_BYTES_MAX = 63 };

int snapshot_name_check(const char *name, struct error *err);
/* For a name that a user chooses now. Stored, copied and imported names may contain control characters. */
int snapshot_name_check_new(const char *name, struct error *err);

/* Expands the dates in `pattern` for the broken-down time `now`, whose tm_gmtoff and tm_zone are set, and its fraction
 * of a second. "%d" is left out; *index is its position in `out`, or SIZE_MAX without one. */
int snapshot_pattern_expand(const char *pattern, const struct tm *now, int64_t nanoseconds,
                            char out[SNAPSHOT_NAME_BYTES_MAX + 1], size_t *index, struct error *err);

/* Refuses a pattern that would give an invalid name on any day of the year. */
int snapshot_pattern_check(const char *pattern, struct error *err);

#endif
