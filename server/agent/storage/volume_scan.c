/* See volume_scan.h. */
#include "volume_scan.h"

#include <errno.h>
#include <fts.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <sys/statvfs.h>

enum {
    RESERVE_BYTES = 128 << 20, /* the helper that copies leaves this much free */
    OVERHEAD_DIVISOR = 10,     /* a file system is smaller than its device */
};

struct totals {
    int64_t bytes;
    struct timespec changed; /* the latest change time */
    bool complete;
};

static bool is_later(struct timespec a, struct timespec b)
{
    return a.tv_sec != b.tv_sec ? a.tv_sec > b.tv_sec : a.tv_nsec > b.tv_nsec;
}

static struct totals scan_files(const char *path, int options)
{
    struct totals totals = {.complete = true};
    char *root = xasprintf("%s/rootfs", path);
    FTS *walk = fts_open((char *const[]){root, NULL}, FTS_PHYSICAL | FTS_NOCHDIR | options, NULL);
    for (const FTSENT *entry; walk != NULL && (entry = fts_read(walk)) != NULL;) {
        if (entry->fts_info == FTS_NS || entry->fts_info == FTS_DNR || entry->fts_info == FTS_ERR) {
            totals.complete = false;
        } else if (entry->fts_info != FTS_DP) {
            const struct stat *file = entry->fts_statp;
            totals.bytes += file->st_blocks * S_BLKSIZE /
                            (S_ISREG(file->st_mode) && file->st_nlink > 1 ? (int64_t)file->st_nlink : 1);
            totals.changed = is_later(file->st_ctim, totals.changed) ? file->st_ctim : totals.changed;
        }
    }
    totals.complete = totals.complete && walk != NULL && errno == 0; /* fts_read() clears it at the end */
    if (walk != NULL) {
        fts_close(walk);
    }
    free(root);
    return totals;
}

int64_t volume_scan__copy_bytes(const struct pool *pool, const char *path)
{
    if (!pool->driver->sized) {
        return scan_files(path, FTS_XDEV).bytes;
    }
    struct statvfs fs;
    char *root = xasprintf("%s/rootfs", path);
    const int64_t bytes = statvfs(root, &fs) == 0 ? (int64_t)(fs.f_blocks * fs.f_frsize) : 0;
    free(root);
    return bytes + bytes / OVERHEAD_DIVISOR;
}

/* If the space is unknown, the copy is tried, and reports its own failure. */
bool volume_scan__fits(const struct pool *pool, int64_t bytes, int growth_percent)
{
    struct statvfs fs;
    int64_t used = 0, total = 0;
    if (pool->driver->sized) {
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
    const struct totals totals = scan_files(path, 0);
    return totals.complete && !is_later(totals.changed, volume.st_mtim);
}
