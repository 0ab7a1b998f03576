/* See name_list.h. */
#include "name_list.h"

#include <string.h>

void name_list_add(struct buf *list, const char *name)
{
    if (list->len > 0) {
        buf_puts(list, ",");
    }
    for (const uint8_t *p = (const uint8_t *)name; *p != '\0'; p++) {
        if (*p == '%' || *p == ',' || *p <= ' ' || *p >= 0x7f) {
            buf_printf(list, "%%%02x", (unsigned)*p);
        } else {
            buf_add(list, p, 1);
        }
    }
}

static void decode_in_place(char *name)
{
    char *out = strchr(name, '%');
    for (const char *in = out; in != NULL && *in != '\0'; out++) {
        uint8_t byte = 0;
        const bool complete = in[0] == '%' && in[1] != '\0' && in[2] != '\0';
        if (complete && hex_decode((const char[]){in[1], in[2], '\0'}, &byte, 1) == 0) {
            *out = (char)byte;
            in += 3;
        } else {
            *out = *in++;
        }
    }
    if (out != NULL) {
        *out = '\0';
    }
}

char **name_list_parse(const char *text, struct arena *arena)
{
    size_t count = 1;
    for (const char *comma = strchr(text, ','); comma != NULL; comma = strchr(comma + 1, ',')) {
        count++;
    }
    char **names = arena_alloc(arena, (count + 1) * sizeof *names), **next = names, *rest = NULL;
    for (char *name = strtok_r(arena_strdup(arena, text), ",", &rest); name != NULL;
         name = strtok_r(NULL, ",", &rest)) {
        decode_in_place(name);
        *next++ = name;
    }
    return names;
}
