/* Times of messages: unix nanoseconds to and from google.protobuf.Timestamp. Pure. */
#ifndef COVEY_SERVER_BASE_TIMESTAMP_H
#define COVEY_SERVER_BASE_TIMESTAMP_H

#include "google/protobuf/timestamp.pb-c.h"
#include "proto/core/core.h"

/* In arena; NULL (not set) for 0 and before. */
Google__Protobuf__Timestamp *timestamp_make(int64_t unix_ns, struct arena *arena);
/* 0 when it is not set. INVALID_ARGUMENT names the field and the years that can be told. */
int timestamp_read(const Google__Protobuf__Timestamp *time, const char *field, int64_t *unix_ns, struct error *err);

#endif
