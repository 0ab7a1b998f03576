/* See login_expiry.h. */
#include "login_expiry.h"

#include "proto/core/time_units.h"
#include "server/model/expiry.h"

enum {
    LOGIN_SECONDS_MIN = 60 * 60,
    LOGIN_SECONDS_MAX = 365 * 24 * 60 * 60, /* browsers keep a cookie for 400 days at most */
};

/* Months and years count from a fixed date, so that a value always means the same. Returns 0 for an invalid one. */
static int64_t parse_seconds(const char *value)
{
    int64_t end_ns = 0;
    if (value == NULL || expiry_add(value, 0, &end_ns) != 0) {
        return 0;
    }
    const int64_t seconds = end_ns / NS_PER_S;
    return seconds >= LOGIN_SECONDS_MIN && seconds <= LOGIN_SECONDS_MAX ? seconds : 0;
}

int login_expiry_check(const char *value, struct error *err)
{
    if (parse_seconds(value) == 0) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "Value must be a time from 1H to 1y, such as 8H, 30d or 2w");
    }
    return STATUS_OK;
}

int64_t login_expiry_seconds(const char *value)
{
    const int64_t seconds = parse_seconds(value);
    return seconds != 0 ? seconds : parse_seconds(LOGIN_EXPIRY_DEFAULT);
}
