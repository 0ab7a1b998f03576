/* See extent_diff.h. */
#include "extent_diff.h"

#include "proto/core/core.h"
#include <linux/btrfs.h>
#include <linux/fiemap.h>
#include <linux/fs.h>
#include <linux/magic.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/stat.h>
#include <sys/statfs.h>

enum {
    BATCH_EXTENTS = 512,
    SAMPLE_EXTENTS = 8,
    RANGES_FIRST = 16,
    /* Any other flag, such as those of compressed, inline and delayed data, makes the address meaningless. */
    PLAIN_FLAGS = FIEMAP_EXTENT_LAST | FIEMAP_EXTENT_SHARED | FIEMAP_EXTENT_UNWRITTEN,
};

/* A part of a file's map, which describes all bytes from the requested offset to `end`. */
struct batch {
    struct fiemap *map;
    uint64_t end;
    size_t next;              /* the first extent that has not been passed */
    uint32_t flags, capacity; /* of the request */
};

/* The bytes from an offset to `end`. */
struct stretch {
    enum { STRETCH_ZEROS, STRETCH_SHARED, STRETCH_OTHER } kind;
    uint64_t address, end;
};

struct comparison {
    int before, after;
    uint64_t unit, size; /* `size` is that of `after` */
    bool is_exact;
    struct batch old, new, old_again;
    struct extent_diff *diff;
};

static uint64_t smaller(uint64_t a, uint64_t b)
{
    return a < b ? a : b;
}

/* ---- whether addresses can be compared ---- */

/* Each subvolume has a device number of its own. */
static bool are_on_one_btrfs(int a, int b)
{
    struct btrfs_ioctl_fs_info_args first = {0}, second = {0};
    return ioctl(a, BTRFS_IOC_FS_INFO, &first) == 0 && ioctl(b, BTRFS_IOC_FS_INFO, &second) == 0 &&
           memcmp(first.fsid, second.fsid, sizeof first.fsid) == 0;
}

/* The addresses of a realtime file belong to another device. */
static bool is_on_xfs_data_device(int fd)
{
    struct fsxattr attributes;
    return ioctl(fd, FS_IOC_FSGETXATTR, &attributes) == 0 && (attributes.fsx_xflags & FS_XFLAG_REALTIME) == 0;
}

static bool share_addresses(const int fds[2], const struct stat st[2], bool *is_xfs)
{
    struct statfs first, second;
    if (!S_ISREG(st[0].st_mode) || !S_ISREG(st[1].st_mode) || fstatfs(fds[0], &first) < 0 ||
        fstatfs(fds[1], &second) < 0 || first.f_type != second.f_type) {
        return false;
    }
    *is_xfs = first.f_type == XFS_SUPER_MAGIC;
    if (*is_xfs) {
        return st[0].st_dev == st[1].st_dev && is_on_xfs_data_device(fds[0]) && is_on_xfs_data_device(fds[1]);
    }
    return (uint32_t)first.f_type == BTRFS_SUPER_MAGIC && are_on_one_btrfs(fds[0], fds[1]);
}

static bool has_stayed(int fd, const struct stat *was)
{
    struct stat now;
    return fstat(fd, &now) == 0 && now.st_size == was->st_size && now.st_ctim.tv_sec == was->st_ctim.tv_sec &&
           now.st_ctim.tv_nsec == was->st_ctim.tv_nsec;
}

/* ---- maps ---- */

/* The flush gives blocks to data that is only in the page cache. Most files have few extents, so clearing the map
 * would take longer than reading it. */
static struct batch batch_create(uint32_t capacity)
{
    return (struct batch){.map = xmalloc(sizeof(struct fiemap) + capacity * sizeof(struct fiemap_extent)),
                          .flags = FIEMAP_FLAG_SYNC,
                          .capacity = capacity};
}

static bool batch_read(struct batch *batch, int fd, uint64_t from, uint64_t to)
{
    struct fiemap *map = batch->map;
    *map = (struct fiemap){
        .fm_start = from, .fm_length = to - from, .fm_flags = batch->flags, .fm_extent_count = batch->capacity};
    if (ioctl(fd, FS_IOC_FIEMAP, map) < 0) {
        return false;
    }
    uint64_t end = 0;
    for (size_t i = 0; i < map->fm_mapped_extents; i++) {
        if (map->fm_extents[i].fe_logical < end) {
            return false;
        }
        end = map->fm_extents[i].fe_logical + map->fm_extents[i].fe_length;
    }
    batch->next = 0;
    batch->end = map->fm_mapped_extents < batch->capacity ? to : smaller(end, to);
    return batch->end > from;
}

/* `again` may have a smaller capacity. */
static bool batch_repeats(const struct batch *again, const struct batch *first)
{
    const size_t count = again->map->fm_mapped_extents;
    return count == smaller(first->map->fm_mapped_extents, again->capacity) &&
           memcmp(again->map->fm_extents, first->map->fm_extents, count * sizeof(struct fiemap_extent)) == 0;
}

/* `at` never decreases between two calls. */
static struct stretch batch_stretch_at(struct batch *batch, uint64_t at)
{
    const struct fiemap_extent *extents = batch->map->fm_extents;
    const size_t count = batch->map->fm_mapped_extents;
    while (batch->next < count && extents[batch->next].fe_logical + extents[batch->next].fe_length <= at) {
        batch->next++;
    }
    if (batch->next == count) {
        return (struct stretch){STRETCH_ZEROS, 0, batch->end};
    }
    const struct fiemap_extent *extent = &extents[batch->next];
    if (extent->fe_logical > at) {
        return (struct stretch){STRETCH_ZEROS, 0, extent->fe_logical};
    }
    const uint64_t end = extent->fe_logical + extent->fe_length;
    if ((extent->fe_flags & ~(uint32_t)PLAIN_FLAGS) != 0) {
        return (struct stretch){STRETCH_OTHER, 0, end};
    }
    if ((extent->fe_flags & FIEMAP_EXTENT_UNWRITTEN) != 0) {
        return (struct stretch){STRETCH_ZEROS, 0, end};
    }
    return (struct stretch){(extent->fe_flags & FIEMAP_EXTENT_SHARED) != 0 ? STRETCH_SHARED : STRETCH_OTHER,
                            extent->fe_physical + (at - extent->fe_logical), end};
}

/* ---- the comparison ---- */

static void add_range(const struct comparison *comparison, uint64_t from, uint64_t to)
{
    struct extent_diff *diff = comparison->diff;
    const uint64_t unit = comparison->unit;
    const uint64_t start = from - from % unit, end = smaller(to + (unit - to % unit) % unit, comparison->size);
    if (diff->count > 0) {
        struct differing_range *last = &diff->ranges[diff->count - 1];
        if (diff->count == EXTENT_DIFF_RANGES_MAX) {
            last->length = comparison->size - last->offset;
            return;
        }
        if (start <= last->offset + last->length) {
            last->length = end - last->offset;
            return;
        }
    }
    if (diff->count == diff->capacity) {
        diff->capacity = diff->capacity > 0 ? 2 * diff->capacity : RANGES_FIRST;
        diff->ranges = xrealloc(diff->ranges, diff->capacity * sizeof *diff->ranges);
    }
    diff->ranges[diff->count++] = (struct differing_range){start, end - start};
}

static void compare_batches(struct comparison *comparison, uint64_t at, uint64_t end)
{
    while (at < end) {
        const struct stretch old = batch_stretch_at(&comparison->old, at), new = batch_stretch_at(&comparison->new, at);
        const uint64_t next = smaller(smaller(old.end, new.end), end);
        if (old.kind != new.kind || old.kind == STRETCH_OTHER || old.address != new.address) {
            add_range(comparison, at, next);
        }
        at = next;
    }
}

/* A balance or a defragmentation moves data without a write, and frees its blocks. The second look at `before` proves
 * that it still had its blocks when `after` was mapped. XFS has no balance, and xfs_fsr exchanges all blocks of a file
 * at once, so a few extents show that. A guess needs no proof, and flushes the file only once: its writers would
 * otherwise have their pages written again for each batch. */
static bool compare_maps(struct comparison *comparison, uint64_t common_bytes)
{
    for (uint64_t at = 0; at < common_bytes;) {
        if (!batch_read(&comparison->old, comparison->before, at, common_bytes) ||
            !batch_read(&comparison->new, comparison->after, at, comparison->old.end) ||
            (comparison->is_exact && !batch_read(&comparison->old_again, comparison->before, at, common_bytes))) {
            return false;
        }
        if (!comparison->is_exact) {
            comparison->new.flags = 0;
        }
        if (!comparison->is_exact || batch_repeats(&comparison->old_again, &comparison->old)) {
            compare_batches(comparison, at, comparison->new.end);
        } else {
            add_range(comparison, at, comparison->new.end);
        }
        at = comparison->new.end;
    }
    if (common_bytes < comparison->size) {
        add_range(comparison, common_bytes, comparison->size);
    }
    return true;
}

static bool compare_files(int before, int after, uint64_t unit, bool is_exact, struct extent_diff *out)
{
    struct stat st[2];
    bool is_xfs = false;
    covey_assert(unit > 0);
    *out = (struct extent_diff){0};
    if (fstat(before, &st[0]) < 0 || fstat(after, &st[1]) < 0 ||
        !share_addresses((int[]){before, after}, st, &is_xfs)) {
        return false;
    }
    struct comparison comparison = {.before = before,
                                    .after = after,
                                    .unit = unit,
                                    .size = (uint64_t)st[1].st_size,
                                    .is_exact = is_exact,
                                    .old = batch_create(BATCH_EXTENTS),
                                    .new = batch_create(BATCH_EXTENTS),
                                    .old_again = batch_create(is_xfs ? SAMPLE_EXTENTS : BATCH_EXTENTS),
                                    .diff = out};
    const bool known = compare_maps(&comparison, smaller((uint64_t)st[0].st_size, comparison.size)) &&
                       (!is_exact || (has_stayed(before, &st[0]) && has_stayed(after, &st[1])));
    free(comparison.old.map);
    free(comparison.new.map);
    free(comparison.old_again.map);
    if (!known) {
        extent_diff_free(out);
    }
    return known;
}

bool extent_diff_find(int before, int after, uint64_t unit, struct extent_diff *out)
{
    return compare_files(before, after, unit, true, out);
}

bool extent_diff_guess(int before, int after, uint64_t unit, struct extent_diff *out)
{
    return compare_files(before, after, unit, false, out);
}

uint64_t extent_diff_address(int fd, uint64_t offset)
{
    struct batch batch = batch_create(1);
    const uint64_t address = batch_read(&batch, fd, offset, offset + 1) ? batch_stretch_at(&batch, offset).address : 0;
    free(batch.map);
    return address;
}

uint64_t extent_diff_step(int fd, uint64_t from, uint64_t to)
{
    struct batch batch = batch_create(BATCH_EXTENTS);
    batch.flags = 0;
    const uint64_t end = batch_read(&batch, fd, from, to) ? batch.end : to;
    free(batch.map);
    return end;
}

bool extent_diff_touches(const struct extent_diff *diff, uint64_t offset, uint64_t length)
{
    size_t low = 0, high = diff->count; /* the first range that ends after `offset` is between these */
    while (low < high) {
        const size_t middle = low + (high - low) / 2;
        if (diff->ranges[middle].offset + diff->ranges[middle].length <= offset) {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    return length > 0 && low < diff->count && diff->ranges[low].offset < offset + length;
}

void extent_diff_free(struct extent_diff *diff)
{
    free(diff->ranges);
    *diff = (struct extent_diff){0};
}
