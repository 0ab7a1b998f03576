/* See progress.h. */
#include "progress.h"

#include "server/core/operations/typed.h"

#include <stdcountof.h>
#include <stdio.h>

/* "12.34MB", as LXD shows sizes. */
static void size_text(int64_t bytes, char *out, size_t size)
{
    static const char *const units[] = {"kB", "MB", "GB", "TB", "PB"};
    double value = (double)bytes / 1000;
    size_t unit = 0;
    while (value >= 1000 && unit + 1 < countof(units)) {
        value /= 1000;
        unit++;
    }
    if (bytes < 1000) {
        snprintf(out, size, "%lldB", (long long)bytes);
    } else {
        snprintf(out, size, "%.2f%s", value, units[unit]);
    }
}

void backup_report_progress(struct op *op, const char *key, int64_t bytes, int64_t since_ms)
{
    char done[32], speed[32], text[80];
    int64_t ms = time_mono_ms() - since_ms;
    size_text(bytes, done, sizeof done);
    size_text(ms > 0 ? bytes * 1000 / ms : 0, speed, sizeof speed);
    snprintf(text, sizeof text, "%s (%s/s)", done, speed);
    op_set_progress(op, key, text, bytes, 0);
}
