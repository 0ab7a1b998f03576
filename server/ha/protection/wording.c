/* The phrases that plans and reports share. */
#include "protection.h"

#include "server/model/schedule.h"
#include <inttypes.h>
#include <stdarg.h>
#include <stdcountof.h>
#include <stdio.h>

enum { MINUTE_S = 60, HOUR_S = 60 * MINUTE_S, DAY_S = 24 * HOUR_S };

const char *protection__schedule_text(const char *schedule, struct arena *arena)
{
    static const char *const known[][2] = {{"* * * * *", "every minute"},
                                           {"*/5 * * * *", "every 5 minutes"},
                                           {"*/15 * * * *", "every 15 minutes"},
                                           {"@hourly", "every hour"},
                                           {"@daily", "every day"},
                                           {"@weekly", "every week"},
                                           {"@monthly", "every month"},
                                           {"@never", "only on request"}};
    if (schedule_within_s(schedule) > 0) {
        return arena_printf(arena, "within %s of a change",
                            protection__duration_text(schedule_within_s(schedule), arena));
    }
    for (size_t i = 0; i < countof(known); i++) {
        if (str_eq(schedule, known[i][0])) {
            return known[i][1];
        }
    }
    return arena_printf(arena, "on the schedule \"%s\"", schedule);
}

const char *protection__duration_text(int64_t seconds, struct arena *arena)
{
    static const struct {
        int64_t seconds;
        const char *name;
    } units[] = {{DAY_S, "days"}, {HOUR_S, "h"}, {MINUTE_S, "min"}};
    for (size_t i = 0; i < countof(units); i++) {
        if (seconds >= 2 * units[i].seconds) {
            return arena_printf(arena, "%" PRId64 " %s", (seconds + units[i].seconds / 2) / units[i].seconds,
                                units[i].name);
        }
    }
    return arena_printf(arena, "%" PRId64 " s", seconds > 0 ? seconds : 1);
}

const char *protection__volumes_text(const struct volume *volumes, size_t count, struct arena *arena)
{
    const char *text = count == 1 ? "the volume" : "the volumes";
    for (size_t i = 0; i < count; i++) {
        text = arena_printf(arena, "%s%s %s/%s", text, i > 0 ? "," : "", volumes[i].pool, volumes[i].name);
    }
    return text;
}

void protection__add_text(char ***list, size_t *count, struct arena *arena, const char *fmt, ...)
{
    va_list arguments;
    va_start(arguments, fmt);
    const size_t size = (size_t)vsnprintf(NULL, 0, fmt, arguments) + 1;
    va_end(arguments);
    char *text = arena_alloc(arena, size);
    va_start(arguments, fmt);
    vsnprintf(text, size, fmt, arguments);
    va_end(arguments);
    *list = arena_grow(arena, *list, *count, sizeof text);
    (*list)[(*count)++] = text;
}
