/* See mounts.h. */
#include "mounts.h"

#include <limits.h>
#include <mntent.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

struct mounts {
    struct mount *list;
    size_t count;
};

struct mounts *mounts_read(struct arena *arena)
{
    return mounts_read_of("self", arena);
}

const struct mount *mounts_list(const struct mounts *mounts, size_t *count)
{
    *count = mounts->count;
    return mounts->list;
}

struct mounts *mounts_read_of(const char *process, struct arena *arena)
{
    enum { LINE_BYTES = 8192 };
    struct mounts *mounts = arena_alloc(arena, sizeof *mounts);
    FILE *file = setmntent(arena_printf(arena, "/proc/%s/mounts", process), "re");
    char line[LINE_BYTES];
    struct mntent entry;
    while (file != NULL && getmntent_r(file, &entry, line, sizeof line) != NULL) {
        mounts->list = arena_grow(arena, mounts->list, mounts->count, sizeof *mounts->list);
        mounts->list[mounts->count++] =
            (struct mount){arena_strdup(arena, entry.mnt_dir), arena_strdup(arena, entry.mnt_fsname),
                           arena_strdup(arena, entry.mnt_type)};
    }
    if (file != NULL) {
        endmntent(file);
    }
    return mounts;
}

/* The longest match wins, and among equal ones the last, which hides the others. */
const struct mount *mounts_find(const struct mounts *mounts, const char *directory)
{
    const struct mount *found = NULL;
    for (size_t i = 0; i < mounts->count; i++) {
        const struct mount *mount = &mounts->list[i];
        size_t len = strcmp(mount->directory, "/") == 0 ? 0 : strlen(mount->directory);
        bool holds =
            strncmp(mount->directory, directory, len) == 0 && (directory[len] == '/' || directory[len] == '\0');
        found = holds && (found == NULL || strlen(mount->directory) >= strlen(found->directory)) ? mount : found;
    }
    return found;
}

const char *mounts_resolve_parent(const char *path, struct arena *arena)
{
    char parent[PATH_MAX];
    const char *name = strrchr(path, '/');
    if (name == NULL || name == path || realpath(arena_strndup(arena, path, (size_t)(name - path)), parent) == NULL) {
        return path;
    }
    return arena_printf(arena, "%s%s", str_eq(parent, "/") ? "" : parent, name);
}

bool mounts_is_mount_point(const char *path)
{
    struct arena arena;
    arena_init(&arena);
    const char *resolved = mounts_resolve_parent(path, &arena);
    const struct mount *mount = mounts_find(mounts_read(&arena), resolved);
    const bool found = mount != NULL && str_eq(mount->directory, resolved);
    arena_clear(&arena);
    return found;
}
