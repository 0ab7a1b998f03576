/* See timestamp.h. */
#include "timestamp.h"

#include "proto/core/time_units.h"

Google__Protobuf__Timestamp *timestamp_make(int64_t unix_ns, struct arena *arena)
{
    if (unix_ns <= 0) {
        return NULL;
    }
    Google__Protobuf__Timestamp *out = arena_alloc(arena, sizeof *out);
    google__protobuf__timestamp__init(out);
    out->seconds = unix_ns / NS_PER_S;
    out->nanos = (int32_t)(unix_ns % NS_PER_S);
    return out;
}

int timestamp_read(const Google__Protobuf__Timestamp *time, const char *field, int64_t *unix_ns, struct error *err)
{
    *unix_ns = 0;
    if (time == NULL || time->seconds == TIME_YEAR_ONE_S) {
        return STATUS_OK;
    }
    if (time->seconds < 0 || time->seconds >= INT64_MAX / NS_PER_S || time->nanos < 0 || time->nanos >= NS_PER_S) {
        return error_invalid(err, field, "%s must be between the years 1970 and 2261", field);
    }
    *unix_ns = time->seconds * NS_PER_S + time->nanos;
    return STATUS_OK;
}
