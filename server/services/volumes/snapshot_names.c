/* See snapshot_names.h. */
#include "snapshot_names.h"

#include "server/core/base/keys.h"
#include "server/core/base/local_time.h"
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

int snapshot_pattern(const char *pattern, int64_t now_ns, char out[SNAPSHOT_NAME_BYTES_MAX + 1], size_t *index,
                     struct error *err)
{
    char zone[TIMEZONE_ABBREVIATION_BYTES];
    struct tm now;
    local_time_split(now_ns / 1000000000, &now, zone);
    return snapshot_pattern_expand(pattern, &now, now_ns % 1000000000, out, index, err);
}

/* ---- those of an object ---- */

int snapshot_names_load(struct sql *sql, const char *query, int64_t id, struct arena *arena, struct snapshot_names *out,
                        struct error *err)
{
    struct sql_stmt *s = sql_query(sql, query, "i", id);
    *out = (struct snapshot_names){0};
    while (sql_next(s)) {
        out->items = arena_grow(arena, out->items, out->count, sizeof *out->items);
        out->items[out->count++] = arena_strdup(arena, sql_text(s, 0));
    }
    int status = sql_done(s, err);
    return status == STATUS_OK && out->count >= SNAPSHOTS_MAX
               ? error_set(err, STATUS_RESOURCE_EXHAUSTED, "more than %d snapshots of one object", SNAPSHOTS_MAX)
               : status;
}

bool snapshot_names_has(const struct snapshot_names *names, const char *name)
{
    for (size_t i = 0; i < names->count; i++) {
        if (strcmp(names->items[i], name) == 0) {
            return true;
        }
    }
    return false;
}

/* One more than the highest that stands at `index` of names that are else the same. */
static long long next_number(const struct snapshot_names *taken, const char *pattern, size_t index)
{
    long long next = 0;
    for (size_t i = 0; i < taken->count; i++) {
        const char *name = taken->items[i];
        char *end = NULL;
        if (strncmp(name, pattern, index) != 0 || name[index] < '0' || name[index] > '9') {
            continue;
        }
        long long number = strtoll(name + index, &end, 10);
        if (strcmp(end, pattern + index) == 0 && number >= next && number < INT64_MAX) {
            next = number + 1;
        }
    }
    return next;
}

int snapshot_name_new(const char *pattern, int64_t now_ns, const struct snapshot_names *taken,
                      char out[SNAPSHOT_NAME_BYTES_MAX + 1], struct error *err)
{
    enum { NUMBER_BYTES_MAX = 21 };
    char base[SNAPSHOT_NAME_BYTES_MAX + 2], name[sizeof base + NUMBER_BYTES_MAX];
    size_t index = 0;
    if (snapshot_pattern(str_empty(pattern) ? "snap%d" : pattern, now_ns, base, &index, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (index == SIZE_MAX && !snapshot_names_has(taken, base)) {
        snprintf(out, SNAPSHOT_NAME_BYTES_MAX + 1, "%.*s", SNAPSHOT_NAME_BYTES_MAX, base);
        return STATUS_OK;
    }
    if (index == SIZE_MAX) { /* the same name again: NAME-0, NAME-1 … */
        index = strlen(base) + 1;
        base[index - 1] = '-';
        base[index] = '\0';
    }
    snprintf(name, sizeof name, "%.*s%lld%s", (int)index, base, next_number(taken, base, index), base + index);
    int status = snapshot_name_check(name, err);
    snprintf(out, SNAPSHOT_NAME_BYTES_MAX + 1, "%.*s", SNAPSHOT_NAME_BYTES_MAX, name);
    return status;
}

int snapshot_expiry(const char *expression, int64_t now_ns, int64_t *out, struct error *err)
{
    *out = 0;
    return str_empty(expression) || expiry_add(expression, now_ns, out) == 0
               ? STATUS_OK
               : error_set(err, STATUS_INVALID_ARGUMENT, "Invalid value for snapshots.expiry: \"%.64s\"", expression);
}
