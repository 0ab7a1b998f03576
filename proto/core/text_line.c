/* See text_line.h. */
#include "text_line.h"

#include <stdio.h>
#include <string.h>

enum { FORMAT_BYTES_MAX = 2048 };

size_t text_control_length(const char *text)
{
    const unsigned char *c = (const unsigned char *)text;
    if (c[0] != '\0' && (c[0] < ' ' || c[0] == 0x7f)) {
        return 1;
    }
    if (c[0] == 0xc2 && c[1] >= 0x80 && c[1] < 0xa0) {
        return 2;
    }
    const bool separates_or_overrides = c[0] == 0xe2 && c[1] == 0x80 && c[2] >= 0xa8 && c[2] <= 0xae;
    const bool isolates = c[0] == 0xe2 && c[1] == 0x81 && c[2] >= 0xa6 && c[2] <= 0xa9;
    return separates_or_overrides || isolates ? 3 : 0;
}

char *text_one_line(const char *text, struct arena *arena)
{
    char *line = arena_alloc(arena, strlen(text) + 1);
    for (char *out = line; *text != '\0'; out++) {
        const size_t control = text_control_length(text);
        if (control > 0) {
            *out = ' ';
            text += control;
        } else {
            *out = *text++;
        }
    }
    return line;
}

/* A space can also be a flag of a conversion. "+" is a flag too, and gives a text of the same length. */
int text_format_shadow(char *out, size_t size, const char *structure, const char *fmt, va_list args)
{
    char shadow[FORMAT_BYTES_MAX];
    const size_t length = strlen(fmt);
    covey_assert(length < sizeof shadow);
    memcpy(shadow, fmt, length + 1);
    for (char *at = strpbrk(shadow, structure); at != NULL; at = strpbrk(at, structure)) {
        *at = '+';
    }
    return vsnprintf(out, size, shadow, args);
}
