/* See snapshot_names.h. */
#include "snapshot_names.h"

#include "server/base/keys.h"
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

int snapshot_name_check(const char *name, struct error *err)
{
    const char *why = NULL;
    if (name[0] == '\0') {
        why = "Cannot be empty";
    } else if (strchr(name, '/') != NULL) {
        why = "Cannot contain \"/\"";
    } else if (strpbrk(name, " \t\n\r") != NULL) {
        why = "Cannot contain white space";
    } else if (strlen(name) > SNAPSHOT_NAME_BYTES_MAX) {
        why = "Cannot be longer than 63 bytes";
    } else if (strcmp(name, ".") == 0 || strcmp(name, "..") == 0) {
        why = "Cannot be \".\" or \"..\"";
    }
    return why == NULL ? STATUS_OK : error_set(err, STATUS_INVALID_ARGUMENT, "Invalid snapshot name: %s", why);
}

/* Layouts show how the reference time 2006-01-02 15:04:05 would look. */
static const struct {
    const char *layout, *format;
} layouts[] = {{"2006", "%Y"}, {"January", "%B"}, {"Jan", "%b"}, {"Monday", "%A"}, {"Mon", "%a"},
               {"MST", "UTC"}, {"01", "%m"},      {"02", "%d"},  {"15", "%H"},     {"03", "%I"},
               {"04", "%M"},   {"05", "%S"},      {"06", "%y"},  {"PM", "%p"}};

static void add_date(struct buf *out, const char *layout, size_t len, int64_t now_ns)
{
    time_t seconds = (time_t)(now_ns / 1000000000);
    struct tm now;
    gmtime_r(&seconds, &now);
    for (size_t at = 0; at < len;) {
        size_t i = 0, count = sizeof layouts / sizeof *layouts;
        while (i < count && strncmp(layout + at, layouts[i].layout, strlen(layouts[i].layout)) != 0) {
            i++;
        }
        char text[32];
        if (i == count || at + strlen(layouts[i].layout) > len) {
            buf_add(out, layout + at++, 1);
            continue;
        }
        buf_add(out, text, strftime(text, sizeof text, layouts[i].format, &now));
        at += strlen(layouts[i].layout);
    }
}

/* `{{ creation_date|date:'LAYOUT' }}`, the one thing that patterns are documented to have; *at behind it. */
static bool expand(const char **at, int64_t now_ns, struct buf *out)
{
    static const char *const parts[] = {"{{", "creation_date", "|", "date", ":"};
    const char *c = *at;
    for (size_t i = 0; i < sizeof parts / sizeof *parts; i++) {
        if (!str_prefix(c, parts[i])) {
            return false;
        }
        c += strlen(parts[i]);
        c += strspn(c, " ");
    }
    char quote[] = {*c, '\0'};
    const char *end = *c == '\'' || *c == '"' ? strpbrk(c + 1, quote) : NULL;
    if (end == NULL) {
        return false;
    }
    add_date(out, c + 1, (size_t)(end - c - 1), now_ns);
    end++;
    end += strspn(end, " ");
    *at = end + 2;
    return str_prefix(end, "}}");
}

int snapshot_pattern(const char *pattern, int64_t now_ns, char out[SNAPSHOT_NAME_BYTES_MAX + 1], size_t *index,
                     struct error *err)
{
    struct buf name = {0};
    *index = SIZE_MAX;
    for (const char *c = pattern; *c != '\0';) {
        if (str_prefix(c, "{{") || str_prefix(c, "{%")) {
            if (!expand(&c, now_ns, &name)) {
                buf_free(&name);
                return error_set(err, STATUS_INVALID_ARGUMENT,
                                 "snapshots.pattern: only {{ creation_date|date:'2006-01-02_15-04-05' }} is known "
                                 "here, not \"%.40s\"",
                                 c);
            }
        } else if (str_prefix(c, "%d")) {
            if (*index != SIZE_MAX) {
                buf_free(&name);
                return error_set(err, STATUS_INVALID_ARGUMENT, "Snapshot pattern may contain '%%d' only once");
            }
            *index = name.len;
            c += 2;
        } else {
            buf_add(&name, c++, 1);
        }
    }
    int status =
        name.len == 0 && *index != SIZE_MAX ? STATUS_OK : snapshot_name_check(name.data != NULL ? name.data : "", err);
    if (status == STATUS_OK) {
        snprintf(out, SNAPSHOT_NAME_BYTES_MAX + 1, "%s", name.data != NULL ? name.data : "");
    }
    buf_free(&name);
    return status;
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
