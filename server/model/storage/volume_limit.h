/* The limit for the size of a disk or a volume. Pure. */
#ifndef COVEY_SERVER_MODEL_STORAGE_VOLUME_LIMIT_H
#define COVEY_SERVER_MODEL_STORAGE_VOLUME_LIMIT_H

#include "proto/core/core.h"

/* Sixteen times the largest disk of other hypervisors. A larger size is a typing error. */
constexpr int64_t VOLUME_BYTES_MAX = INT64_C(1) << 50;
#define VOLUME_BYTES_MAX_TEXT "1PiB"

/* INVALID_ARGUMENT if the size exceeds both the limit and `stored_bytes`, which an earlier version may have accepted.
 * `name` is the subject of the error. */
int volume_limit_check(const char *name, int64_t bytes, int64_t stored_bytes, struct error *err);
/* The same for settings. A value that is NULL or no size counts as 0. */
int volume_limit_check_text(const char *name, const char *size, const char *stored, struct error *err);

#endif
