/* See encryption_keys.h. All keys have the same length, so none is a part of another. */
#include "encryption_keys.h"

#include <string.h>

const char *encryption_keys_of(const char *value)
{
    return value == NULL || str_eq(value, ENCRYPTION_NONE) ? "" : value;
}

static const char *append(const char *list, const char *more, struct arena *arena)
{
    return arena_printf(arena, "%s%s%s", list, *list != '\0' && *more != '\0' ? "," : "", more);
}

const char *encryption_keys_without(const char *list, const char *others, struct arena *arena)
{
    const char *rest = "";
    for (char *unread = arena_strdup(arena, encryption_keys_of(list)); unread != NULL;) {
        const char *key = strsep(&unread, ",");
        if (strstr(encryption_keys_of(others), key) == NULL && strstr(rest, key) == NULL) {
            rest = append(rest, key, arena);
        }
    }
    return rest;
}

const char *encryption_keys_join(const char *first, const char *second, struct arena *arena)
{
    return append(encryption_keys_of(first), encryption_keys_without(second, first, arena), arena);
}
