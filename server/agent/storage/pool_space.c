/* See pool_space.h. */
#include "pool_space.h"

#include "backup_bases.h"
#include "server/agent/storage/drivers/disks.h"
#include "server/agent/system/host_context.h"
#include "volume_sizes.h"

#include <dirent.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/statvfs.h>

#define LOOP_SUFFIX ".img"

static const struct pool_observer *pool_observer;

void pool_space_observe(const struct pool_observer *observer)
{
    pool_observer = observer;
}

void pool_space__measured(struct host *host, const PoolSpec *spec, Covey__V1__StoragePoolResources *resources)
{
    if (pool_observer != NULL) {
        resources->full_in_seconds =
            pool_observer->measured(spec->name, resources->space->used, resources->space->total);
    }
    backup_bases__tidy(host, spec, resources->space->used, resources->space->total);
    volume_sizes__refresh(host, spec);
}

void pool_space__deleted(const char *pool)
{
    if (pool_observer != NULL) {
        pool_observer->deleted(pool);
    }
}

struct loop_file {
    struct loop_shortage shortage;
    uint64_t disk;
    int64_t unwritten_bytes;
};

static bool read_loop_file(const struct host *host, const char *name, struct arena *arena, struct loop_file *out)
{
    const size_t length = strlen(name), suffix = strlen(LOOP_SUFFIX);
    if (name[0] == '.' || length <= suffix || !str_eq(name + length - suffix, LOOP_SUFFIX)) {
        return false;
    }
    const char *pool = arena_strndup(arena, name, length - suffix);
    char *owned = loop__path(host, pool);
    const char *path = arena_strdup(arena, owned);
    struct stat file;
    struct statvfs disk;
    free(owned);
    if (stat(path, &file) != 0 || !S_ISREG(file.st_mode) || statvfs(path, &disk) != 0) {
        return false; /* the checks of the pool and of the state directory report that */
    }
    *out = (struct loop_file){.shortage = {.pool = pool,
                                           .path = path,
                                           .size_bytes = file.st_size,
                                           .available_bytes = (int64_t)(disk.f_bavail * disk.f_frsize)},
                              .disk = file.st_dev,
                              .unwritten_bytes = file.st_size - file.st_blocks * S_BLKSIZE};
    return out->unwritten_bytes > 0;
}

size_t pool_space_find_short_loops(const struct host *host, struct arena *arena, struct loop_shortage **out)
{
    struct loop_file *files = NULL;
    size_t count = 0, short_count = 0;
    DIR *directory = opendir(arena_printf(arena, "%s/disks", host->state_dir));
    *out = NULL;
    if (directory == NULL) {
        return 0;
    }
    for (const struct dirent *entry; (entry = readdir(directory)) != NULL;) {
        struct loop_file file;
        if (read_loop_file(host, entry->d_name, arena, &file)) {
            files = arena_grow(arena, files, count, sizeof file);
            files[count++] = file;
        }
    }
    closedir(directory);
    for (size_t i = 0; i < count; i++) {
        struct loop_shortage shortage = files[i].shortage;
        shortage.missing_bytes = -shortage.available_bytes;
        for (size_t other = 0; other < count; other++) {
            shortage.missing_bytes += files[other].disk == files[i].disk ? files[other].unwritten_bytes : 0;
        }
        if (shortage.missing_bytes > 0) {
            *out = arena_grow(arena, *out, short_count, sizeof shortage);
            (*out)[short_count++] = shortage;
        }
    }
    return short_count;
}
