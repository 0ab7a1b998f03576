/* Filters: VALUE|NAME or VALUE|NAME:ARGUMENT. */
#include "render_private.h"
#include <ctype.h>
#include <stdckdint.h>
#include <stdcountof.h>
#include <string.h>

/* Returns the buffer as a new string value. Its cost has already been checked. */
static json_t *text_from(struct buf *text)
{
    json_t *value = json_stringn(text->data ? text->data : "", text->len);
    buf_free(text);
    return value;
}

static bool add_limited(struct render *r, struct buf *out, const char *text, size_t len)
{
    if (len > RENDER_OUTPUT_BYTES_MAX - out->len) {
        return render__fail(r, "a string is larger than %d bytes", RENDER_OUTPUT_BYTES_MAX);
    }
    buf_add(out, text, len);
    return render__spend(r, len);
}

static json_t *change_case(const json_t *value, bool upper, bool all)
{
    struct buf text = {0};
    value__print(value, &text);
    for (size_t i = 0; i < (all ? text.len : text.len > 0); i++) {
        unsigned char c = (unsigned char)text.data[i]; /* non-ASCII letters are unchanged */
        text.data[i] = (char)(c >= 128 ? c : upper ? toupper(c) : tolower(c));
    }
    return text_from(&text);
}

/* Removes the separator `cut`, or splits at it. */
static json_t *remove_or_split(const json_t *value, const char *cut, bool list)
{
    struct buf text = {0}, kept = {0};
    json_t *parts = json_array();
    value__print(value, &text);
    const char *at = text.data ? text.data : "", *next;
    while (*cut && (next = strstr(at, cut))) {
        buf_add(&kept, at, (size_t)(next - at));
        if (list) {
            json_array_append_new(parts, text_from(&kept));
        }
        at = next + strlen(cut);
    }
    buf_puts(&kept, at);
    json_t *last = text_from(&kept);
    buf_free(&text);
    if (!list) {
        json_decref(parts);
        return last;
    }
    json_array_append_new(parts, last);
    return parts;
}

static json_t *join_items(struct render *r, const json_t *list, const char *between)
{
    struct buf out = {0};
    size_t i;
    json_t *item;
    if (!json_is_array(list)) {
        return json_incref((json_t *)(uintptr_t)list);
    }
    json_array_foreach(list, i, item)
    {
        struct buf text = {0};
        value__print(item, &text);
        bool ok = (i == 0 || add_limited(r, &out, between, strlen(between))) &&
                  add_limited(r, &out, text.data ? text.data : "", text.len);
        buf_free(&text);
        if (!ok) {
            buf_free(&out);
            return NULL;
        }
    }
    return text_from(&out);
}

/* Adds numbers, and concatenates anything else. */
static json_t *add_values(struct render *r, const json_t *value, const json_t *argument)
{
    struct buf out = {0}, more = {0};
    if (json_is_integer(value) && json_is_integer(argument)) {
        int64_t sum = 0;
        if (ckd_add(&sum, value__integer(value), value__integer(argument))) {
            render__fail(r, "a number is too large");
            return NULL;
        }
        return json_integer(sum);
    }
    value__print(value, &out);
    value__print(argument, &more);
    bool ok = add_limited(r, &out, more.data ? more.data : "", more.len);
    buf_free(&more);
    if (!ok) {
        buf_free(&out);
        return NULL;
    }
    return text_from(&out);
}

static json_t *first_or_last(const json_t *value, bool last)
{
    size_t count = json_array_size(value), len = json_string_length(value);
    if (json_is_string(value) && len > 0) {
        const char *text = json_string_value(value);
        size_t from = last ? len - 1 : 0, to = last ? len : 1;
        while (last && from > 0 && ((unsigned char)text[from] & 0xc0) == 0x80) {
            from--;
        }
        while (!last && to < len && ((unsigned char)text[to] & 0xc0) == 0x80) {
            to++;
        }
        return json_stringn(text + from, to - from);
    }
    json_t *item = count ? json_array_get(value, last ? count - 1 : 0) : NULL;
    return item ? json_incref(item) : json_string("");
}

static json_t *value_length(const json_t *value)
{
    size_t count = json_is_object(value) ? json_object_size(value) : json_array_size(value);
    for (const char *p = json_string_value(value); p && *p; p++) {
        count += ((unsigned char)*p & 0xc0) != 0x80; /* counts characters */
    }
    return json_integer((json_int_t)count);
}

json_t *filter__apply(struct render *r, const char *name, const json_t *value, const json_t *argument)
{
    static const char *const with_argument[] = {"default", "default_if_none", "join", "split", "cut", "add"};
    bool wants = false;
    for (size_t i = 0; i < countof(with_argument); i++) {
        wants = wants || str_eq(name, with_argument[i]);
    }
    if (wants && !argument) {
        render__fail(r, "the filter \"%s\" takes an argument: |%s:\"VALUE\"", name, name);
        return NULL;
    }
    const char *text = json_string_value(argument) ? json_string_value(argument) : "";
    if (!render__spend(r, json_string_length(value))) {
        return NULL;
    }
    if (str_eq(name, "default") || str_eq(name, "default_if_none")) {
        bool missing = str_eq(name, "default") ? !value__is_true(value) : json_is_null(value);
        return json_incref((json_t *)(uintptr_t)(missing ? argument : value));
    }
    if (str_eq(name, "safe")) {
        return json_incref((json_t *)(uintptr_t)value);
    }
    if (str_eq(name, "lower") || str_eq(name, "upper") || str_eq(name, "capfirst")) {
        return change_case(value, !str_eq(name, "lower"), !str_eq(name, "capfirst"));
    }
    if (str_eq(name, "length")) {
        return value_length(value);
    }
    if (str_eq(name, "integer")) {
        return json_integer(value__integer(value));
    }
    if (str_eq(name, "first") || str_eq(name, "last")) {
        return first_or_last(value, str_eq(name, "last"));
    }
    if (str_eq(name, "split") || str_eq(name, "cut")) {
        return remove_or_split(value, text, str_eq(name, "split"));
    }
    if (str_eq(name, "join")) {
        return join_items(r, value, text);
    }
    if (str_eq(name, "add")) {
        return add_values(r, value, argument);
    }
    render__fail(r, "the filter \"%.50s\" is not supported", name);
    return NULL;
}
