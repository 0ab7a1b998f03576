/* See size.h. */
#include "size.h"

#include "core.h"
#include <stdcountof.h>
#include <string.h>

int size_parse(const char *text, int64_t *bytes)
{
    static const struct {
        const char *unit;
        int64_t factor;
    } units[] = {
        {"", 1},
        {"B", 1},
        {" bytes", 1},
        {"kB", 1000},
        {"MB", 1000000},
        {"GB", 1000000000},
        {"TB", 1000000000000},
        {"PB", 1000000000000000},
        {"EB", 1000000000000000000},
        {"KiB", INT64_C(1) << 10},
        {"MiB", INT64_C(1) << 20},
        {"GiB", INT64_C(1) << 30},
        {"TiB", INT64_C(1) << 40},
        {"PiB", INT64_C(1) << 50},
        {"EiB", INT64_C(1) << 60},
    };
    char digits[24];
    size_t n = text ? strspn(text, "0123456789") : 0;
    int64_t number;
    if (!n || n >= sizeof(digits))
        return -1;
    memcpy(digits, text, n);
    digits[n] = 0;
    if (parse_i64(digits, 0, INT64_MAX, &number))
        return -1;
    for (size_t i = 0; i < countof(units); i++) {
        if (!str_eq(text + n, units[i].unit))
            continue;
        if (number > INT64_MAX / units[i].factor)
            return -1;
        *bytes = number * units[i].factor;
        return 0;
    }
    return -1;
}
