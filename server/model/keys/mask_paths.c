/* See mask_paths.h. */
#include "mask_paths.h"

#include <string.h>

const char *mask_path_key(const char *path, const char *field)
{
    const size_t length = strlen(field);
    return strncmp(path, field, length) == 0 && path[length] == '.' ? path + length + 1 : NULL;
}

bool mask_key_is_quoted(const char *key)
{
    const size_t length = strlen(key);
    return length >= 2 && key[0] == '`' && key[length - 1] == '`';
}

static const char *unquote(const char *key, struct arena *arena)
{
    return mask_key_is_quoted(key) ? arena_strndup(arena, key + 1, strlen(key) - 2) : key;
}

bool mask_has(const Google__Protobuf__FieldMask *mask, const char *field)
{
    for (size_t i = 0; mask != NULL && i < mask->n_paths; i++) {
        if (strcmp(mask->paths[i], field) == 0) {
            return true;
        }
    }
    return mask == NULL;
}

bool mask_has_keys(const Google__Protobuf__FieldMask *mask)
{
    for (size_t i = 0; mask != NULL && i < mask->n_paths; i++) {
        if (strchr(mask->paths[i], '.') != NULL) {
            return true;
        }
    }
    return false;
}

const char **mask_keys(const Google__Protobuf__FieldMask *mask, const char *field, struct arena *arena)
{
    const size_t paths = mask != NULL ? mask->n_paths : 0;
    const char **keys = arena_alloc(arena, (paths + 1) * sizeof *keys);
    for (size_t i = 0, count = 0; i < paths; i++) {
        const char *key = mask_path_key(mask->paths[i], field);
        if (key != NULL) {
            keys[count++] = unquote(key, arena);
        }
    }
    return keys;
}
