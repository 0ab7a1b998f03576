/* See volume_limit.h. */
#include "volume_limit.h"

#include "proto/core/size.h"

int volume_limit_check(const char *name, int64_t bytes, int64_t stored_bytes, struct error *err)
{
    if (bytes <= VOLUME_BYTES_MAX || bytes <= stored_bytes) {
        return STATUS_OK;
    }
    return error_set(err, STATUS_INVALID_ARGUMENT, "%s must be at most " VOLUME_BYTES_MAX_TEXT ", but is %lld bytes",
                     name, (long long)bytes);
}

static int64_t bytes_of(const char *size)
{
    int64_t bytes = 0;
    return size != NULL && size_parse(size, &bytes) == 0 ? bytes : 0;
}

int volume_limit_check_text(const char *name, const char *size, const char *stored, struct error *err)
{
    return volume_limit_check(name, bytes_of(size), bytes_of(stored), err);
}
