/* See url.h. */
#include "url.h"

#include <string.h>

#define UNRESERVED "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-._~"

static void escape(struct buf *out, const char *text, const char *kept)
{
    do {
        const size_t length = strspn(text, kept);
        buf_add(out, text, length);
        text += length;
        if (*text != '\0') {
            buf_printf(out, "%%%02X", (unsigned char)*text++);
        }
    } while (*text != '\0');
}

void url_escape(struct buf *out, const char *text)
{
    escape(out, text, UNRESERVED);
}

void url_escape_segment(struct buf *out, const char *text)
{
    escape(out, text, UNRESERVED "$&+:=@");
}

char *url_format(struct arena *arena, const char *format, ...)
{
    const char *query = format + strcspn(format, "?&");
    struct buf url = {0};
    va_list names;
    va_start(names, format);
    for (const char *at = strchr(format, '%'); at != NULL; at = strchr(format, '%')) {
        covey_assert(at[1] == 's');
        buf_add(&url, format, (size_t)(at - format));
        (at > query ? url_escape : url_escape_segment)(&url, va_arg(names, const char *));
        format = at + strlen("%s");
    }
    va_end(names);
    buf_puts(&url, format);
    char *copy = arena_strdup(arena, url.data);
    buf_free(&url);
    return copy;
}

char *url_decode(struct arena *arena, const char *text, size_t length)
{
    char *decoded = arena_alloc(arena, length + 1), *out = decoded;
    for (size_t i = 0; i < length; i++) {
        uint8_t byte = 0;
        if (text[i] == '%' && i + 2 < length &&
            hex_decode((const char[]){text[i + 1], text[i + 2], '\0'}, &byte, 1) == 0 && byte != 0) {
            *out++ = (char)byte;
            i += 2;
        } else {
            *out++ = text[i];
        }
    }
    return utf8_valid(decoded, strlen(decoded)) ? decoded : arena_strndup(arena, text, length);
}

char *url_project(struct arena *arena, const char *url)
{
    const char *value = strstr(url, "?project=");
    if (value == NULL) {
        return NULL;
    }
    value += strlen("?project=");
    return url_decode(arena, value, strcspn(value, "&"));
}
