/* See snapshot_pattern.h. LXD renders patterns as Pongo2 templates with the single variable creation_date, and dates by
 * the layouts of Go's time package, which show how 2006-01-02 15:04:05 -0700 would be written. */
#include "snapshot_pattern.h"

#include <ctype.h>
#include <stdcountof.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { FRACTION_DIGITS = 9 };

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

int snapshot_name_check_new(const char *name, struct error *err)
{
    if (snapshot_name_check(name, err) != STATUS_OK) {
        return (int)err->code;
    }
    return str_plain(name)
               ? STATUS_OK
               : error_set(err, STATUS_INVALID_ARGUMENT, "Invalid snapshot name: Cannot contain control characters");
}

/* ---- layouts of dates ---- */

/* An element precedes those that are a prefix of it. Formats are those of strftime(). */
static const struct {
    const char *layout, *format;
} date_elements[] = {
    {"2006", "%Y"}, {"_2006", "_%Y"}, {"January", "%B"}, {"Jan", "%b"}, {"Monday", "%A"}, {"Mon", "%a"},
    {"MST", "%Z"},  {"002", "%j"},    {"01", "%m"},      {"02", "%d"},  {"03", "%I"},     {"04", "%M"},
    {"05", "%S"},   {"06", "%y"},     {"15", "%H"},      {"1", "%-m"},  {"2", "%-d"},     {"_2", "%e"},
    {"3", "%-I"},   {"4", "%-M"},     {"5", "%-S"},      {"PM", "%p"},  {"pm", "%P"},
};

/* Each of the next three functions returns the length of the element at the start of `layout`, or 0. */
static size_t add_date_element(struct buf *out, const char *layout, const struct tm *now)
{
    for (size_t i = 0; i < countof(date_elements); i++) {
        if (str_prefix(layout, date_elements[i].layout)) {
            char text[32];
            buf_add(out, text, strftime(text, sizeof text, date_elements[i].format, now));
            return strlen(date_elements[i].layout);
        }
    }
    return 0;
}

static size_t add_zone_offset(struct buf *out, const char *layout, const struct tm *now)
{
    if ((*layout != 'Z' && *layout != '-') || !str_prefix(layout + 1, "07")) {
        return 0;
    }
    const size_t length = str_prefix(layout + 3, ":00") ? 6 : str_prefix(layout + 3, "00") ? 5 : 3;
    const long minutes = labs(now->tm_gmtoff) / 60;
    if (*layout == 'Z' && minutes == 0) {
        buf_puts(out, "Z");
        return length;
    }
    buf_printf(out, "%c%02ld", now->tm_gmtoff < 0 ? '-' : '+', minutes / 60);
    if (length > 3) {
        buf_printf(out, "%s%02ld", length == 6 ? ":" : "", minutes % 60);
    }
    return length;
}

/* ".000" keeps trailing zeros and ".999" drops them. */
static size_t add_fraction(struct buf *out, const char *layout, int64_t nanoseconds)
{
    if (*layout != '.' && *layout != ',') {
        return 0;
    }
    const size_t length = strspn(layout + 1, layout[1] == '9' ? "9" : "0");
    if (length == 0 || length > FRACTION_DIGITS || (layout[length + 1] >= '0' && layout[length + 1] <= '9')) {
        return 0;
    }
    char digits[24];
    snprintf(digits, sizeof digits, "%09lld", (long long)nanoseconds);
    size_t shown = length;
    while (layout[1] == '9' && shown > 0 && digits[shown - 1] == '0') {
        shown--;
    }
    if (shown > 0) {
        buf_printf(out, "%c%.*s", *layout, (int)shown, digits);
    }
    return length + 1;
}

static void add_date(struct buf *out, const char *layout, const struct tm *now, int64_t nanoseconds)
{
    while (*layout != '\0') {
        size_t length = add_fraction(out, layout, nanoseconds);
        if (length == 0) {
            length = add_zone_offset(out, layout, now);
        }
        if (length == 0) {
            length = add_date_element(out, layout, now);
        }
        if (length == 0) {
            length = 1;
            buf_add(out, layout, length);
        }
        layout += length;
    }
}

/* ---- expressions ---- */

/* Advances past `token` and the spaces before it. */
static bool accept_token(const char **at, const char *token)
{
    const char *start = *at + strspn(*at, " ");
    if (!str_prefix(start, token)) {
        return false;
    }
    *at = start + strlen(token);
    return true;
}

static bool add_quoted_date(const char **at, const struct tm *now, int64_t nanoseconds, struct buf *out)
{
    if (!accept_token(at, "'") && !accept_token(at, "\"")) {
        return false;
    }
    const char *end = strchr(*at, (*at)[-1]);
    if (end == NULL) {
        return false;
    }
    char *layout = xasprintf("%.*s", (int)(end - *at), *at);
    add_date(out, layout, now, nanoseconds);
    free(layout);
    *at = end + 1;
    return true;
}

/* Methods of Go's time.Time without arguments, as formats of strftime(). */
static const struct {
    const char *name, *format;
} date_methods[] = {
    {".YearDay", "%-j"}, {".Year", "%Y"},  {".Month", "%B"},   {".Weekday", "%A"},
    {".Day", "%-d"},     {".Hour", "%-H"}, {".Minute", "%-M"}, {".Second", "%-S"},
};

/* What follows creation_date: |date:'LAYOUT', |time:'LAYOUT', .Format("LAYOUT") or a method such as .Unix(). */
static bool add_formatted(const char **at, const struct tm *now, int64_t nanoseconds, struct buf *out)
{
    if (accept_token(at, "|")) {
        return (accept_token(at, "date") || accept_token(at, "time")) && accept_token(at, ":") &&
               add_quoted_date(at, now, nanoseconds, out);
    }
    if (accept_token(at, ".Format(")) {
        return add_quoted_date(at, now, nanoseconds, out) && accept_token(at, ")");
    }
    if (accept_token(at, ".Unix")) {
        struct tm copy = *now;
        buf_printf(out, "%lld", (long long)(timegm(&copy) - now->tm_gmtoff));
        if (accept_token(at, "Nano")) {
            buf_printf(out, "%09lld", (long long)nanoseconds);
        }
        accept_token(at, "()");
        return true;
    }
    for (size_t i = 0; i < countof(date_methods); i++) {
        if (accept_token(at, date_methods[i].name)) {
            char text[32];
            buf_add(out, text, strftime(text, sizeof text, date_methods[i].format, now));
            accept_token(at, "()");
            return true;
        }
    }
    return false;
}

/* Applies |lower and |upper to what `out` has from `start` on. */
static bool apply_filters(const char **at, struct buf *out, size_t start)
{
    while (accept_token(at, "|")) {
        const bool upper = accept_token(at, "upper");
        if (!upper && !accept_token(at, "lower")) {
            return false;
        }
        for (size_t i = start; i < out->len; i++) {
            const unsigned char letter = (unsigned char)out->data[i];
            out->data[i] = (char)(upper ? toupper(letter) : tolower(letter));
        }
    }
    return true;
}

static int expand_pattern(const char *pattern, const struct tm *now, int64_t nanoseconds, struct buf *name,
                          size_t *index, struct error *err)
{
    for (const char *at = pattern; *at != '\0';) {
        const char *start = at;
        const size_t length = name->len;
        if (str_prefix(at, "{{") || str_prefix(at, "{%")) {
            if (!accept_token(&at, "{{") || !accept_token(&at, "creation_date") ||
                !add_formatted(&at, now, nanoseconds, name) || !apply_filters(&at, name, length) ||
                !accept_token(&at, "}}")) {
                return error_set(err, STATUS_INVALID_ARGUMENT,
                                 "snapshots.pattern: only {{ creation_date|date:'2006-01-02_15-04-05' }} is supported, "
                                 "not \"%.40s\"",
                                 start);
            }
        } else if (str_prefix(at, "%d")) {
            if (*index != SIZE_MAX) {
                return error_set(err, STATUS_INVALID_ARGUMENT, "Snapshot pattern may contain '%%d' only once");
            }
            *index = name->len;
            at += 2;
        } else {
            buf_add(name, at++, 1);
        }
    }
    return STATUS_OK;
}

int snapshot_pattern_expand(const char *pattern, const struct tm *now, int64_t nanoseconds,
                            char out[SNAPSHOT_NAME_BYTES_MAX + 1], size_t *index, struct error *err)
{
    struct buf name = {0};
    *index = SIZE_MAX;
    int status = expand_pattern(pattern, now, nanoseconds, &name, index, err);
    const char *text = name.data != NULL ? name.data : "";
    if (status == STATUS_OK) {
        char *first = *index == SIZE_MAX ? xstrdup(text) : xasprintf("%.*s0%s", (int)*index, text, text + *index);
        status = snapshot_name_check(first, err);
        free(first);
    }
    if (status == STATUS_OK) {
        snprintf(out, SNAPSHOT_NAME_BYTES_MAX + 1, "%s", text);
    }
    buf_free(&name);
    return status;
}

int snapshot_pattern_check(const char *pattern, struct error *err)
{
    /* Wednesday, 27 September 2023, 23:59:59 has the longest names; on Sunday, 1 January 2023, "_2" has a space. */
    static const time_t samples[] = {1695859199, 1672531200};
    for (size_t i = 0; i < countof(samples); i++) {
        char name[SNAPSHOT_NAME_BYTES_MAX + 1];
        size_t index = 0;
        struct tm now;
        gmtime_r(&samples[i], &now);
        if (snapshot_pattern_expand(pattern, &now, 999999999, name, &index, err) != STATUS_OK ||
            (name[0] != '\0' && snapshot_name_check_new(name, err) != STATUS_OK)) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}
