/* See key_column.h. */
#include "key_column.h"

#include <ctype.h>
#include <stdlib.h>
#include <string.h>

/* Returns the length of the field at `at`, which ends at a colon or at `end`. */
static size_t field_length(const char *at, const char *end)
{
    const char *colon = memchr(at, ':', (size_t)(end - at));
    return (size_t)((colon != NULL ? colon : end) - at);
}

/* -1 is no limit, and 0 the width of the header. */
static bool parse_width(const char *at, const char *end, struct key_column *out)
{
    int64_t width = 0;
    char *text = xasprintf("%.*s", (int)(end - at), at);
    const bool valid = parse_i64(text, -1, INT32_MAX, &width) == 0;
    free(text);
    if (width >= 0) {
        out->width = width == 0 ? out->header_length : (size_t)width;
    }
    return valid;
}

int key_column_parse(const char *entry, size_t length, struct key_column *out, struct error *err)
{
    const char *at = entry, *end = entry + length;
    *out = (struct key_column){.device = str_prefix(entry, "devices:")};
    if (out->device || str_prefix(entry, "config:")) {
        at += field_length(at, end) + 1;
    }
    out->key = out->header = at;
    out->key_length = out->header_length = field_length(at, end);
    at += out->key_length;
    if (at == end) {
        return STATUS_OK;
    }
    const size_t header_length = field_length(++at, end);
    if (header_length > 0) {
        out->header = at;
        out->header_length = header_length;
    }
    at += header_length;
    if (at == end && header_length == 0) {
        return error_set(err, STATUS_INVALID_ARGUMENT,
                         "Invalid name in '%.*s', empty string is only allowed when defining maxWidth", (int)length,
                         entry);
    }
    if (at != end && !parse_width(at + 1, end, out)) {
        return error_set(err, STATUS_INVALID_ARGUMENT,
                         "Invalid max width (must be -1, 0 or a positive integer) in '%.*s'", (int)length, entry);
    }
    return STATUS_OK;
}

char *key_column_header(const struct key_column *column)
{
    char *header = xasprintf("%.*s", (int)column->header_length, column->header);
    for (char *at = header; *at != '\0'; at++) {
        *at = (char)(*at == '.' || *at == '_' ? ' ' : toupper((unsigned char)*at)); /* as lxc prints it */
    }
    return header;
}

char *key_column_text(const struct key_column *column, const json_t *instance)
{
    char *key = xasprintf("%.*s", (int)column->key_length, column->key), *option = key;
    const json_t *settings = json_object_get(instance, "expanded_config");
    if (column->device) {
        const char *device = strsep(&option, ".");
        settings = json_object_get(json_object_get(instance, "expanded_devices"), device);
    }
    const char *value = option != NULL ? json_text(settings, option) : "";
    free(key);
    size_t length = column->width > 0 ? strnlen(value, column->width) : strlen(value);
    while (length > 0 && ((unsigned char)value[length] & 0xc0) == 0x80) {
        length--; /* do not cut within a UTF-8 character */
    }
    return xasprintf("%.*s", (int)length, value);
}
