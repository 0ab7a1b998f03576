/* Parsers for rates and CPU limits; see device_rules.h. Pure. */
#include "proto/core/core.h"
#include "server/model/device_rules.h"

#include <ctype.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { CPU_NUMBER_MAX = 65535 };

int rate_parse(const char *text, int64_t *bits)
{
    char size[32];
    size_t length = text ? strlen(text) : 0, unit = strlen("bit");
    bool named = length > unit && str_eq(text + length - unit, "bit");
    snprintf(size, sizeof(size), "%.*s%s", (int)(length - (named ? unit : 0)), text ? text : "", named ? "B" : "");
    if (!named && (!text || text[strspn(text, "0123456789")]))
        return -1;
    return length < sizeof(size) ? size_parse(size, bits) : -1;
}

int io_rate_parse(const char *text, struct io_rate *out)
{
    char number[24];
    size_t length = strlen(text), unit = strlen("iops");
    *out = (struct io_rate){0};
    if (length <= unit || !str_eq(text + length - unit, "iops"))
        return size_parse(text, &out->bytes);
    snprintf(number, sizeof(number), "%.*s", (int)(length - unit), text);
    return length - unit < sizeof(number) ? parse_i64(number, 0, INT32_MAX, &out->operations) : -1;
}

int cpu_limit_parse(const char *text, int64_t *count, struct error *err)
{
    int64_t first = -1, last;
    *count = 0;
    if (text && parse_i64(text, 1, CPU_NUMBER_MAX, count) == 0)
        return STATUS_OK;
    *count = 0;
    const char *rest = text ? text : "";
    for (bool more = true; more;) { /* comma-separated N or N-M */
        char number[12];
        for (int end = 0; end < 2; end++) {
            size_t n = strspn(rest, "0123456789");
            if (!n || n >= sizeof(number))
                return error_set(err, STATUS_INVALID_ARGUMENT, "Invalid CPU limit syntax");
            memcpy(number, rest, n);
            number[n] = 0;
            if (parse_i64(number, 0, CPU_NUMBER_MAX, end ? &last : &first))
                return error_set(err, STATUS_INVALID_ARGUMENT, "Invalid CPU limit syntax");
            rest += n;
            if (end == 0 && *rest != '-')
                break;
            if (end == 0)
                rest++;
            else if (last < first)
                return error_set(err, STATUS_INVALID_ARGUMENT, "Invalid CPU limit syntax");
        }
        more = *rest == ',';
        if (more)
            rest++;
    }
    return *rest ? error_set(err, STATUS_INVALID_ARGUMENT, "Invalid CPU limit syntax") : STATUS_OK;
}
