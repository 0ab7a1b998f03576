/* See copy_space.h. */
#include "copy_space.h"

#include "proto/core/cleanup.h"
#include "server/agent/system/mounts.h"
#include "tree_size.h"
#include "volumes.h"

#include <limits.h>
#include <mntent.h>
#include <stdio.h>

int64_t copy_space__measure(const struct pool *pool, const char *id, int64_t ms)
{
    for (size_t kind = 0; kind < VOLUME_FOLDERS; kind++) {
        AUTO(free_memory) char *root = xasprintf("%s/%s/%s/rootfs", pool->folder, volumes__folder(kind), id);
        if (access(root, F_OK) == 0) {
            return tree_size__data_bytes(root, ms);
        }
    }
    return 0;
}

static bool has_compress_option(const char *directory)
{
    FILE *table = setmntent("/proc/self/mounts", "re");
    char line[4 * PATH_MAX];
    struct mntent entry;
    bool compresses = table == NULL;
    while (table != NULL && getmntent_r(table, &entry, line, sizeof line) != NULL) {
        if (str_eq(entry.mnt_dir, directory)) {
            compresses = hasmntopt(&entry, "compress") != NULL || hasmntopt(&entry, "compress-force") != NULL;
        }
    }
    if (table != NULL) {
        endmntent(table);
    }
    return compresses;
}

bool copy_space__compresses(const struct pool *pool)
{
    AUTO(arena_clear) struct arena arena;
    arena_init(&arena);
    AUTO(free_memory) char *directory = realpath(pool->folder, NULL);
    const struct mount *mount = directory != NULL ? mounts_find(mounts_read(&arena), directory) : NULL;
    return str_eq(pool->spec->driver, "zfs") || mount == NULL || str_eq(mount->type, "zfs") ||
           has_compress_option(mount->directory);
}
