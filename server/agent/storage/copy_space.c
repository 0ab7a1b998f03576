/* See copy_space.h. */
#include "copy_space.h"

#include "drivers/layout.h"
#include "proto/core/cleanup.h"
#include "server/agent/system/mounts.h"
#include "tree_size.h"
#include "volumes.h"

#include <dirent.h>
#include <fcntl.h>
#include <limits.h>
#include <linux/fiemap.h>
#include <linux/fs.h>
#include <linux/openat2.h>
#include <mntent.h>
#include <stdio.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/param.h>
#include <sys/stat.h>
#include <sys/syscall.h>

enum {
    LARGE_BYTES = 1 << 20, /* the block count of a larger file may be far from its data */
    BLOCK_BYTES = 4096,
    CHUNK_BYTES = 64 << 10, /* the contents and extents of smaller files are not worth their system calls */
    EXTENTS_PER_CALL = 128,
    OPEN_FLAGS = O_RDONLY | O_NOFOLLOW | O_NONBLOCK | O_NOCTTY | O_NOATIME | O_CLOEXEC,
};

struct extent {
    uint64_t start, end;
};

struct measurement {
    int64_t until_ms;
    int earlier;        /* the files of the previous snapshot, or -1 */
    struct buf extents; /* of all volumes so far */
};

/* ---- whole files ---- */

/* A copy leaves out holes and preallocated blocks, but writes compressed and shared data in full. */
static int64_t data_of(int directory, const char *name, const struct statx *info)
{
    if (!S_ISREG(info->stx_mode) || info->stx_size < LARGE_BYTES) {
        return (int64_t)info->stx_blocks * S_BLKSIZE;
    }
    AUTO(close_descriptor) const int fd = openat(directory, name, OPEN_FLAGS);
    int64_t bytes = 0;
    for (off_t data = 0, hole = 0;
         (data = lseek(fd, hole, SEEK_DATA)) >= 0 && (hole = lseek(fd, data, SEEK_HOLE)) > data;) {
        bytes += hole - data;
    }
    return bytes;
}

static int64_t count_whole(void *ud, const struct tree_file *file)
{
    return data_of(file->directory, file->name, file->info) / MAX(file->info->stx_nlink, 1U);
}

/* ---- differences to the previous snapshot ---- */

/* Returns the bytes of the blocks that differ, unless they are zeros now. */
static int64_t compare_contents(int now, int before, int64_t until_ms)
{
    static const char zeros[BLOCK_BYTES];
    AUTO(free_memory) char *data = xmalloc(2 * (size_t)CHUNK_BYTES);
    char *former = data + CHUNK_BYTES;
    int64_t bytes = 0;
    for (off_t at = 0; time_mono_ms() < until_ms && (at = lseek(now, at, SEEK_DATA)) >= 0; at += CHUNK_BYTES) {
        const ssize_t length = pread(now, data, CHUNK_BYTES, at), common = pread(before, former, CHUNK_BYTES, at);
        for (ssize_t i = 0; common >= 0 && i + BLOCK_BYTES <= length; i += BLOCK_BYTES) {
            const bool is_same = i + BLOCK_BYTES <= common && memcmp(data + i, former + i, BLOCK_BYTES) == 0;
            bytes += is_same || memcmp(data + i, zeros, BLOCK_BYTES) == 0 ? 0 : BLOCK_BYTES;
        }
    }
    return bytes;
}

/* The growth still counts if the time is too short for a comparison. */
static int64_t count_changes(const struct tree_file *file, int directory, const struct statx *former, int64_t until_ms)
{
    const struct statx *info = file->info;
    if (!S_ISREG(former->stx_mode) || info->stx_size < CHUNK_BYTES ||
        (info->stx_size == former->stx_size && info->stx_mtime.tv_sec == former->stx_mtime.tv_sec &&
         info->stx_mtime.tv_nsec == former->stx_mtime.tv_nsec)) {
        return 0;
    }
    const int64_t growth = data_of(file->directory, file->name, info) - data_of(directory, file->name, former);
    AUTO(close_descriptor) const int now = openat(file->directory, file->name, OPEN_FLAGS);
    AUTO(close_descriptor) const int before = openat(directory, file->name, OPEN_FLAGS);
    const int64_t changed = before >= 0 ? compare_contents(now, before, until_ms) : 0;
    return MAX(growth, changed);
}

/* A further name of a file may need no data. */
static int64_t count_difference(void *ud, const struct tree_file *file)
{
    const struct measurement *in = ud;
    const struct open_how how = {.flags = O_PATH | O_DIRECTORY | O_CLOEXEC,
                                 .resolve = RESOLVE_BENEATH | RESOLVE_NO_XDEV | RESOLVE_NO_SYMLINKS};
    struct statx former;
    if (!S_ISREG(file->info->stx_mode) || file->info->stx_nlink > 1) {
        return 0;
    }
    AUTO(close_descriptor) const int directory = (int)syscall(SYS_openat2, in->earlier, file->path, &how, sizeof how);
    if (directory < 0 || statx(directory, file->name, AT_SYMLINK_NOFOLLOW, STATX_BASIC_STATS, &former) < 0) {
        return errno == ENOENT ? count_whole(ud, file) : 0;
    }
    return count_changes(file, directory, &former, in->until_ms);
}

/* ---- extents ---- */

/* A compressed extent has an unknown length on disk. Returns the bytes that have no address yet. */
static int64_t add_extent(struct measurement *in, const struct fiemap_extent *extent)
{
    if ((extent->fe_flags & FIEMAP_EXTENT_DELALLOC) != 0) {
        return (int64_t)extent->fe_length;
    }
    if ((extent->fe_flags & (FIEMAP_EXTENT_UNKNOWN | FIEMAP_EXTENT_UNWRITTEN | FIEMAP_EXTENT_NOT_ALIGNED)) == 0) {
        const uint64_t length = (extent->fe_flags & FIEMAP_EXTENT_ENCODED) != 0 ? BLOCK_BYTES : extent->fe_length;
        const struct extent range = {extent->fe_physical, extent->fe_physical + length};
        buf_add(&in->extents, &range, sizeof range);
    }
    return 0;
}

static int64_t collect_extents(void *ud, const struct tree_file *file)
{
    struct measurement *in = ud;
    if (!S_ISREG(file->info->stx_mode) || file->info->stx_size < CHUNK_BYTES) {
        return 0;
    }
    AUTO(close_descriptor) const int fd = openat(file->directory, file->name, OPEN_FLAGS);
    AUTO(free_memory) struct fiemap *map = xcalloc(1, sizeof *map + EXTENTS_PER_CALL * sizeof *map->fm_extents);
    int64_t bytes = 0;
    for (uint64_t at = 0; at < file->info->stx_size && time_mono_ms() < in->until_ms;) {
        *map = (struct fiemap){.fm_start = at, .fm_length = FIEMAP_MAX_OFFSET, .fm_extent_count = EXTENTS_PER_CALL};
        if (ioctl(fd, FS_IOC_FIEMAP, map) < 0 || map->fm_mapped_extents == 0) {
            break;
        }
        for (const struct fiemap_extent *one = map->fm_extents; one < map->fm_extents + map->fm_mapped_extents; one++) {
            bytes += add_extent(in, one);
            at = one->fe_logical + one->fe_length;
        }
    }
    return bytes / MAX(file->info->stx_nlink, 1U);
}

static int by_start(const void *left, const void *right)
{
    const struct extent *a = left, *b = right;
    return (a->start > b->start) - (a->start < b->start);
}

static int64_t add_up_distinct(struct buf *list)
{
    struct extent *extents = (void *)list->data;
    const size_t count = list->len / sizeof *extents;
    uint64_t bytes = 0, end = 0;
    if (count > 0) {
        qsort(extents, count, sizeof *extents, by_start);
    }
    for (size_t i = 0; i < count; i++) {
        bytes += MAX(end, extents[i].end) - MAX(end, extents[i].start);
        end = MAX(end, extents[i].end);
    }
    return (int64_t)bytes;
}

/* ---- volumes ---- */

/* Returns NULL if the volume is missing or not mounted. The caller frees the path. */
static char *find_files(const struct pool *pool, const char *id)
{
    for (size_t kind = 0; kind < VOLUME_FOLDERS; kind++) {
        char *root = xasprintf("%s/%s/%s/rootfs", pool->folder, volumes__folder(kind), id);
        if (access(root, F_OK) == 0) {
            return root;
        }
        free(root);
    }
    return NULL;
}

/* Each volume starts from the one before it. Leaving one out can only lower the sum. */
static int64_t measure_chain(struct measurement *in, const struct pool *pool, char *const *ids, size_t count)
{
    int64_t bytes = 0;
    for (size_t i = 0; i < count && time_mono_ms() < in->until_ms; i++) {
        AUTO(free_memory) char *root = find_files(pool, ids[i]);
        const int fd = root != NULL ? open(root, O_PATH | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC) : -1;
        if (fd >= 0) {
            bytes += tree_size__sum(root, in->until_ms - time_mono_ms(),
                                    in->earlier >= 0 ? count_difference : count_whole, in);
            close_descriptor(&in->earlier);
            in->earlier = fd;
        }
    }
    return bytes;
}

static int64_t measure_one(struct measurement *in, const struct pool *pool, const char *id, bool by_extents)
{
    AUTO(free_memory) char *root = time_mono_ms() < in->until_ms ? find_files(pool, id) : NULL;
    return root != NULL
               ? tree_size__sum(root, in->until_ms - time_mono_ms(), by_extents ? collect_extents : count_whole, in)
               : 0;
}

/* The volume comes first, so that many snapshots cannot hide its size. */
int64_t copy_space__measure(const struct pool *pool, char *const *ids, size_t count, enum copy_sharing sharing,
                            int64_t ms)
{
    struct measurement in = {.until_ms = time_mono_ms() + ms, .earlier = -1};
    int64_t bytes = measure_one(&in, pool, ids[count - 1], sharing == SHARING_EXTENTS);
    if (sharing == SHARING_SNAPSHOTS) {
        bytes += measure_chain(&in, pool, ids, count - 1);
    } else if (sharing == SHARING_CHAIN) {
        const int64_t chain_bytes = count > 1 ? measure_chain(&in, pool, ids, count) : 0;
        bytes = MAX(bytes, chain_bytes);
    } else {
        for (size_t i = 0; i + 1 < count; i++) {
            bytes += measure_one(&in, pool, ids[i], sharing == SHARING_EXTENTS);
        }
        bytes += add_up_distinct(&in.extents);
    }
    close_descriptor(&in.earlier);
    buf_free(&in.extents);
    return bytes;
}

/* ---- the receiving pool ---- */

bool copy_space__has_streams(const struct pool *pool)
{
    AUTO(free_memory)
    char *path = xasprintf("%s/%s", pool->folder, volumes__folder(COVEY__INTERNAL__V1__VOLUME_KIND__VOLUME_SNAPSHOT));
    DIR *directory = opendir(path);
    bool found = false;
    if (directory == NULL) {
        return false;
    }
    for (const struct dirent *entry = NULL; !found && (entry = readdir(directory)) != NULL;) {
        found = str_prefix(entry->d_name, VOLUME_UNFINISHED "got-"); /* see transfer/streams.c */
    }
    closedir(directory);
    return found;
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
