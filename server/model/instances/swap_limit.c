/* See swap_limit.h. */
#include "swap_limit.h"

#include "proto/core/size.h"
#include <string.h>

int swap_limit_parse(const char *value, struct swap_limit *out)
{
    *out = (struct swap_limit){.allowed = true};
    if (value == NULL || parse_bool(value, &out->allowed) == 0) {
        return 0;
    }
    /* "1" is a boolean, so "2" must not mean two bytes. */
    if (value[strspn(value, "0123456789")] == '\0' || size_parse(value, &out->bytes) != 0) {
        return -1;
    }
    out->allowed = out->bytes > 0;
    return 0;
}
