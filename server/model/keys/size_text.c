/* See size_text.h. */
#include "size_text.h"

#include <stdcountof.h>

const char *size_text(int64_t bytes, struct arena *arena)
{
    static const char *const units[] = {"B", "KiB", "MiB", "GiB", "TiB"};
    size_t unit = 0;
    for (; bytes % 1024 == 0 && unit + 1 < countof(units); unit++) {
        bytes /= 1024;
    }
    return arena_printf(arena, "%lld%s", (long long)bytes, units[unit]);
}
