/* Detects changes from the numbers of transactions, without reading any file. Any thread. */
#include "btrfs.h"

#include <btrfsutil.h>
#include <endian.h>
#include <fcntl.h>
#include <linux/btrfs.h>
#include <linux/btrfs_tree.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <unistd.h>

/* A snapshot is taken at the very end of a transaction, and any later change gives the tree a higher generation. Even a
 * file without copy-on-write cannot be overwritten in place while the snapshot shares its data. */
static bool subvolume_equals(const char *path, const char *snapshot)
{
    struct btrfs_util_subvolume_info live, taken;
    return btrfs_util_subvolume_info(path, 0, &live) == BTRFS_UTIL_OK &&
           btrfs_util_subvolume_info(snapshot, 0, &taken) == BTRFS_UTIL_OK &&
           memcmp(live.uuid, taken.parent_uuid, sizeof live.uuid) == 0 && live.generation <= taken.otransid;
}

static bool inner_equals(const char *path, const struct inner_volume *live, const char *clone,
                         const struct inner_volume *cloned)
{
    char *one = xasprintf("%s/%s", path, live->path), *other = xasprintf("%s/%s", clone, cloned->path);
    const bool equal =
        str_eq(live->path, cloned->path) && live->read_only == cloned->read_only && subvolume_equals(one, other);
    free(one);
    free(other);
    return equal;
}

static int by_path(const void *a, const void *b)
{
    return strcmp(((const struct inner_volume *)a)->path, ((const struct inner_volume *)b)->path);
}

static bool list_sorted(const char *path, struct inner_volumes *out)
{
    if (btrfs__inner_list(path, out, ERROR_IGNORED) != STATUS_OK) {
        return false;
    }
    if (out->count > 1) {
        qsort(out->items, out->count, sizeof *out->items, by_path);
    }
    return true;
}

bool btrfs__equals_clone(const char *path, const char *clone)
{
    struct inner_volumes live = {0}, cloned = {0};
    bool equal = subvolume_equals(path, clone) && list_sorted(path, &live) && list_sorted(clone, &cloned) &&
                 live.count == cloned.count;
    for (size_t i = 0; equal && i < live.count; i++) {
        equal = inner_equals(path, &live.items[i], clone, &cloned.items[i]);
    }
    inner_volumes_free(&live);
    inner_volumes_free(&cloned);
    return equal;
}

/* The last step of a volume's creation changes its top directory. */
bool btrfs__was_modified(const char *path)
{
    struct btrfs_ioctl_search_args search = {.key = {.min_objectid = BTRFS_FIRST_FREE_OBJECTID,
                                                     .max_objectid = BTRFS_FIRST_FREE_OBJECTID,
                                                     .min_type = BTRFS_INODE_ITEM_KEY,
                                                     .max_type = BTRFS_INODE_ITEM_KEY,
                                                     .max_transid = UINT64_MAX,
                                                     .nr_items = 1}};
    struct btrfs_util_subvolume_info info;
    struct btrfs_inode_item top;
    const int fd = open(path, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (fd < 0) {
        return false;
    }
    const bool found = btrfs_util_subvolume_info_fd(fd, 0, &info) == BTRFS_UTIL_OK &&
                       ioctl(fd, BTRFS_IOC_TREE_SEARCH, &search) == 0 && search.key.nr_items == 1;
    close(fd);
    memcpy(&top, search.buf + sizeof(struct btrfs_ioctl_search_header), sizeof top);
    return found && info.ctransid > le64toh(top.transid);
}
