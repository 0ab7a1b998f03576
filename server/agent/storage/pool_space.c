/* See pool_space.h. */
#include "pool_space.h"

#include "backup_bases.h"
#include "server/agent/storage/drivers/disks.h"
#include "server/agent/storage/drivers/xfs_reserve.h"
#include "server/agent/system/host_context.h"
#include "server/model/storage/pool_fill.h"
#include "server/model/storage/xfs_pools.h"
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

static struct {
    pthread_mutex_t lock; /* protects the next field */
    json_t *directories;  /* its keys */
} full_pools = {.lock = PTHREAD_MUTEX_INITIALIZER};

static void note_fill(const char *directory, bool is_full)
{
    pthread_mutex_lock(&full_pools.lock);
    if (full_pools.directories == NULL) {
        full_pools.directories = json_object();
    }
    if (is_full) {
        json_object_set_new_nocheck(full_pools.directories, directory, json_true());
    } else {
        json_object_del(full_pools.directories, directory);
    }
    pthread_mutex_unlock(&full_pools.lock);
}

bool pool_space__is_almost_full(const char *path)
{
    const char *directory = NULL;
    const json_t *unused = NULL;
    bool found = false;
    pthread_mutex_lock(&full_pools.lock);
    json_object_foreach(full_pools.directories, directory, unused)
    {
        found = found || (str_prefix(path, directory) && path[strlen(directory)] == '/');
    }
    pthread_mutex_unlock(&full_pools.lock);
    return found;
}

static void react_to_fill(struct host *host, const PoolSpec *spec, bool is_full)
{
    struct pool pool;
    if (pool__open(host, spec, &pool, ERROR_IGNORED) == STATUS_OK) { /* the measurement has just opened it */
        note_fill(pool.folder, is_full);
        if (!is_full && pool_is_xfs(spec)) {
            xfs_reserve__fill(pool.folder);
        }
    }
    pool__close(&pool);
    backup_bases__tidy(host, spec, is_full);
}

void pool_space__measured(struct host *host, const PoolSpec *spec, Covey__V1__StoragePoolResources *resources)
{
    if (pool_observer != NULL) {
        resources->full_in_seconds =
            pool_observer->measured(spec->name, resources->space->used, resources->space->total);
    }
    react_to_fill(host, spec, pool_fill_is_almost_full(resources->space->used, resources->space->total));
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
