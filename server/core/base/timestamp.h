/* Converts between Unix nanoseconds and google.protobuf.Timestamp. Pure. */
#ifndef COVEY_SERVER_BASE_TIMESTAMP_H
#define COVEY_SERVER_BASE_TIMESTAMP_H

#include "google/protobuf/timestamp.pb-c.h"
#include "proto/core/core.h"

/* Allocates in the arena. Returns NULL (not set) for a time of 0 or less. */
Google__Protobuf__Timestamp *timestamp_make(int64_t unix_ns, struct arena *arena);
/* The result is 0 if the time is not set. INVALID_ARGUMENT names the field and the supported years. */
int timestamp_read(const Google__Protobuf__Timestamp *time, const char *field, int64_t *unix_ns, struct error *err);

#endif
