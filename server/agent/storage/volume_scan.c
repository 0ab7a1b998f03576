/* See volume_scan.h. */
#include "volume_scan.h"

#include "proto/core/cleanup.h"
#include "server/helpers/common/portable_files.h"
#include "server/model/instances/id_ranges.h"
#include "server/model/storage/pool_fill.h"
#include "tree_size.h"

#include "proto/core/time_units.h"
#include <errno.h>
#include <fts.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <sys/statvfs.h>

enum {
    RESERVE_BYTES = POOL_SPARE_BYTES,
    OVERHEAD_DIVISOR = 10, /* a file system is smaller than its device */
    STEP_MS = 1000,
};

static bool is_later(struct timespec a, struct timespec b)
{
    return a.tv_sec != b.tv_sec ? a.tv_sec > b.tv_sec : a.tv_nsec > b.tv_nsec;
}

/* The daemon replaces these files at any time. Those about the owners of files belong to the content. */
static bool is_marker(const FTSENT *entry)
{
    const char *name = entry->fts_name;
    return entry->fts_level == 1 && (str_prefix(name, VOLUME_MARKS) || str_prefix(name, BACKUP_CONFIG)) &&
           !str_eq(name, VOLUME_IDS) && !str_eq(name, VOLUME_SHIFT);
}

/* Whether no file was changed after `time`, and all could be examined. `top` is a `rootfs`, or else a volume. */
static bool all_files_predate(const char *top, bool is_volume, struct timespec time)
{
    FTS *walk = fts_open((char *const[]){(char *)top, NULL}, FTS_PHYSICAL | FTS_NOCHDIR, NULL);
    bool predate = walk != NULL;
    for (const FTSENT *entry; predate && (entry = fts_read(walk)) != NULL;) {
        const bool counts = entry->fts_info != FTS_DP && !(is_volume && (entry->fts_level == 0 || is_marker(entry)));
        predate = entry->fts_info != FTS_NS && entry->fts_info != FTS_DNR && entry->fts_info != FTS_ERR &&
                  (!counts || !is_later(entry->fts_statp->st_ctim, time));
    }
    predate = predate && errno == 0; /* fts_read() clears it at the end */
    if (walk != NULL) {
        fts_close(walk);
    }
    return predate;
}

/* Returns 0 if the size is unknown. The copy is then tried, and reports its own failure. */
static int64_t add_up_files(const char *root)
{
    struct tree_size *tree = tree_size__create(root);
    int64_t bytes = -1;
    while (!tree_size__step(tree, STEP_MS, &bytes)) {
    }
    tree_size__destroy(tree);
    return bytes > 0 ? bytes : 0;
}

int64_t volume_scan__copy_bytes(const struct pool *pool, const char *path)
{
    AUTO(free_memory) char *root = xasprintf("%s/rootfs", path);
    if (!pool->driver->sized) {
        return add_up_files(root);
    }
    struct statvfs fs;
    const int64_t bytes = statvfs(root, &fs) == 0 ? (int64_t)(fs.f_blocks * fs.f_frsize) : 0;
    return bytes + bytes / OVERHEAD_DIVISOR;
}

/* If the space is unknown, the copy is tried, and reports its own failure. */
bool volume_scan__fits(const struct pool *pool, int64_t bytes, int growth_percent)
{
    struct statvfs fs;
    int64_t used = 0, total = 0;
    if (pool->driver->sized || pool->driver->concurrent) {
        bytes += pool->driver->sized ? 0 : bytes / 100 * growth_percent + RESERVE_BYTES;
        return pool->driver->space(pool, &used, &total, ERROR_IGNORED) != STATUS_OK || bytes <= total - used;
    }
    return statvfs(pool->folder, &fs) != 0 ||
           bytes + bytes / 100 * growth_percent + RESERVE_BYTES <= (int64_t)(fs.f_bavail * fs.f_frsize);
}

/* No program can set a change time, and removing a file changes its directory. */
bool volume_scan__is_unchanged(const char *path)
{
    struct stat volume;
    if (stat(path, &volume) != 0) {
        return false;
    }
    AUTO(free_memory) char *root = xasprintf("%s/rootfs", path);
    return all_files_predate(root, false, volume.st_mtim);
}

bool volume_scan__predates(const char *path, struct unchanged_baseline baseline)
{
    const int64_t last_ns = baseline.taken_ns - 1;
    return last_ns > 0 && all_files_predate(path, true, (struct timespec){last_ns / NS_PER_S, last_ns % NS_PER_S});
}
