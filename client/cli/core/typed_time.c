/* See typed_time.h. */
#include "typed_time.h"

#include "client/cli/core/command.h"
#include "proto/core/core.h"

#include <stdcountof.h>
#include <string.h>
#include <time.h>

/* `zone` is "", "UTC" or the local zone's abbreviation, which decides in the hour that a change of clocks repeats. */
static bool resolve(const struct tm *typed, const char *zone, int64_t *unix_s)
{
    for (int is_dst = -1; is_dst <= 1; is_dst++) {
        struct tm parts = *typed;
        parts.tm_isdst = is_dst;
        const bool is_utc = str_eq(zone, "UTC");
        *unix_s = is_utc ? timegm(&parts) : mktime(&parts);
        if (is_utc || *zone == '\0' || (str_eq(zone, parts.tm_zone) && parts.tm_hour == typed->tm_hour)) {
            return parts.tm_mday == typed->tm_mday; /* February 30 has become a day of March */
        }
    }
    return false;
}

bool typed_time_parse(const char *text, int64_t *unix_s)
{
    static const char *const formats[] = {"%Y-%m-%d",          "%Y-%m-%dT%H:%M", "%Y-%m-%dT%H:%M:%S", "%Y-%m-%d %H:%M",
                                          "%Y-%m-%d %H:%M:%S", "%Y/%m/%d",       "%Y/%m/%d %H:%M"};
    int32_t nanos = 0;
    if (time_parse_rfc3339_parts(text, unix_s, &nanos) == 0) {
        return true;
    }
    for (size_t i = 0; i < countof(formats); i++) {
        struct tm parts = {0};
        const char *end = strptime(text, formats[i], &parts);
        if (end != NULL && (*end == '\0' || *end == ' ') && resolve(&parts, end + strspn(end, " "), unix_s)) {
            return true;
        }
    }
    return false;
}

const char *typed_time_rfc3339(const char *text, char out[TYPED_TIME_SIZE])
{
    int64_t unix_s = 0;
    int64_t unix_ns = 0;
    if (time_parse_rfc3339(text, &unix_ns) == 0) {
        return text;
    }
    if (!typed_time_parse(text, &unix_s)) {
        return NULL;
    }
    time_rfc3339_parts(unix_s, 0, out, TYPED_TIME_SIZE);
    return time_parse_rfc3339(out, &unix_ns) == 0 ? out : NULL; /* the year may be out of range */
}

int typed_time_flag(const struct cli *cli, const char *id, char out[TYPED_TIME_SIZE], const char **time,
                    struct error *err)
{
    const char *text = cli_flag(cli, id);
    *time = text != NULL ? typed_time_rfc3339(text, out) : NULL;
    if (text != NULL && *time == NULL) {
        return error_set(err, STATUS_INVALID_ARGUMENT,
                         "--%s must be a time such as 2026-03-01, \"2026/03/01 12:00 UTC\" or 2026-03-01T12:00:00Z",
                         flag_find(id)->name);
    }
    return STATUS_OK;
}
