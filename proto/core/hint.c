/* See hint.h. */
#include "hint.h"

#include "url.h"
#include <stdcountof.h>
#include <stdio.h>
#include <string.h>

int error_hint(struct error *err, const char *fmt, ...)
{
    char hint[ERROR_TEXT_MAX];
    va_list args;
    va_start(args, fmt);
    const int length = vsnprintf(hint, sizeof hint, fmt, args);
    va_end(args);
    const size_t used = strlen(err->text), separator = strlen("; ");
    /* Half a hint would mislead, and could end inside a UTF-8 character. */
    if (length > 0 && used + separator + (size_t)length < sizeof err->text) {
        memcpy(err->text + used, "; ", separator);
        memcpy(err->text + used + separator, hint, (size_t)length + 1);
    }
    return (int)err->code;
}

int error_hint_choices(struct error *err, const char *choices)
{
    struct buf list = {0};
    covey_assert(choices != NULL && *choices != '\0');
    for (const char *at = choices; *at != '\0';) {
        const size_t length = strcspn(at, " ");
        const char *next = at + length + strspn(at + length, " ");
        buf_printf(&list, "%s%.*s", at == choices ? "" : *next != '\0' ? ", " : " or ", (int)length, at);
        at = next;
    }
    error_hint(err, "use %s", list.data);
    buf_free(&list);
    return (int)err->code;
}

int error_choice(struct error *err, const char *choices, const char *fmt, ...)
{
    va_list args;
    va_start(args, fmt);
    error_vset(err, STATUS_INVALID_ARGUMENT, fmt, args);
    va_end(args);
    return error_hint_choices(err, choices);
}

int error_invalid_choice(struct error *err, const char *field, const char *choices, const char *fmt, ...)
{
    va_list args;
    va_start(args, fmt);
    error_vset(err, STATUS_INVALID_ARGUMENT, fmt, args);
    va_end(args);
    error_field(err, "%s", field);
    return error_hint_choices(err, choices);
}

int error_hint_fields(struct error *err, const ProtobufCMessageDescriptor *message)
{
    struct buf names = {0};
    for (unsigned i = 0; i < message->n_fields; i++) {
        if (!str_eq(message->fields[i].name, "etag")) { /* it travels in a header */
            buf_printf(&names, "%s ", message->fields[i].name);
        }
    }
    error_hint_choices(err, names.data);
    buf_free(&names);
    return (int)err->code;
}

/* Writes "/1.0/instances/c1?project=p" as `instance "c1" in project "p"`. */
static void describe_user(const char *url, struct buf *out, struct arena *arena)
{
    static const struct {
        const char *part, *type;
    } types[] = {{"/volumes/custom/", "volume"},  {"/1.0/instances/", "instance"},    {"/1.0/profiles/", "profile"},
                 {"/1.0/images/", "image"},       {"/1.0/networks/", "network"},      {"/1.0/network-acls/", "ACL"},
                 {"/1.0/network-zones/", "zone"}, {"/1.0/cluster/members/", "member"}};
    const char *project = url_project(arena, url);
    for (size_t i = 0; i < countof(types); i++) {
        const char *name = strstr(url, types[i].part);
        if (name == NULL) {
            continue;
        }
        name += strlen(types[i].part);
        buf_printf(out, "%s \"%s\"", types[i].type, url_decode(arena, name, strcspn(name, "?")));
        if (project != NULL) {
            buf_printf(out, " in project \"%s\"", project);
        }
        return;
    }
    buf_puts(out, strcspn(url, "?") == strlen("/1.0") ? "the server's configuration" : url);
}

int error_hint_users(struct error *err, char *const *urls, size_t named, size_t count)
{
    struct buf list = {0};
    struct arena arena;
    arena_init(&arena);
    covey_assert(named <= count && count > 0);
    named = named < HINT_ITEMS_MAX ? named : HINT_ITEMS_MAX;
    for (size_t i = 0; i < named; i++) {
        buf_puts(&list, i == 0 ? "" : i + 1 < count ? ", " : " and ");
        describe_user(urls[i], &list, &arena);
    }
    arena_clear(&arena);
    if (named == 0) {
        buf_puts(&list, "objects of other projects");
    } else if (named < count) {
        buf_printf(&list, " and %zu more", count - named);
    }
    error_hint(err, "used by %s", list.data);
    buf_free(&list);
    return (int)err->code;
}

size_t edit_distance(const char *a, const char *b)
{
    size_t rows[3][HINT_WORD_MAX + 1] = {0}; /* for this letter of `a` and the two before it */
    const size_t height = strlen(a), width = strlen(b);
    if (height > HINT_WORD_MAX || width > HINT_WORD_MAX) {
        return SIZE_MAX;
    }
    for (size_t j = 0; j <= width; j++) {
        rows[0][j] = j;
    }
    for (size_t i = 1; i <= height; i++) {
        size_t *row = rows[i % 3], *last = rows[(i + 2) % 3], *before = rows[(i + 1) % 3];
        row[0] = i;
        for (size_t j = 1; j <= width; j++) {
            const size_t replaced = last[j - 1] + (a[i - 1] != b[j - 1]);
            const size_t shorter = (last[j] < row[j - 1] ? last[j] : row[j - 1]) + 1;
            row[j] = replaced < shorter ? replaced : shorter;
            if (i > 1 && j > 1 && a[i - 1] == b[j - 2] && a[i - 2] == b[j - 1] && before[j - 2] + 1 < row[j]) {
                row[j] = before[j - 2] + 1;
            }
        }
    }
    return rows[height % 3][width];
}
