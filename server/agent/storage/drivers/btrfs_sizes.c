/* Measures a volume in its subvolumes' trees, which needs no quotas and loads no inodes. Any thread. */
#include "sizes.h"

#include "proto/core/cleanup.h"

#include <btrfsutil.h>
#include <endian.h>
#include <fcntl.h>
#include <linux/btrfs.h>
#include <linux/btrfs_tree.h>
#include <string.h>
#include <sys/ioctl.h>

enum {
    SEARCH_BYTES = 256 * 1024,
    BLOCK_BYTES = 4096, /* stat(2) rounds small files up to this */
    HASH_FACTOR = 1000003,
};

/* Finds the first subvolume directly in `parent` whose ID is above `after`. *child is 0 if there is none. */
static bool find_child(int fd, uint64_t parent, uint64_t after, uint64_t *child)
{
    struct btrfs_ioctl_search_args search = {.key = {.tree_id = BTRFS_ROOT_TREE_OBJECTID,
                                                     .min_objectid = parent,
                                                     .max_objectid = parent,
                                                     .min_type = BTRFS_ROOT_REF_KEY,
                                                     .max_type = BTRFS_ROOT_REF_KEY,
                                                     .min_offset = after + 1,
                                                     .max_offset = UINT64_MAX,
                                                     .max_transid = UINT64_MAX,
                                                     .nr_items = 1}};
    struct btrfs_ioctl_search_header header;
    if (ioctl(fd, BTRFS_IOC_TREE_SEARCH, &search) != 0) {
        return false;
    }
    memcpy(&header, search.buf, sizeof header);
    *child = search.key.nr_items == 1 ? header.offset : 0;
    return true;
}

/* Advances *id through the subvolumes in `top`, depth first, and sets it to 0 after the last. */
static bool next_subvolume(int fd, uint64_t top, uint64_t *id)
{
    uint64_t at = *id, after = 0;
    while (find_child(fd, at, after, id)) {
        struct btrfs_util_subvolume_info info;
        if (*id != 0 || at == top) {
            return true;
        }
        if (btrfs_util_subvolume_info_fd(fd, at, &info) != BTRFS_UTIL_OK || info.parent_id == 0) {
            return false; /* it has been deleted or moved away */
        }
        after = at;
        at = info.parent_id;
    }
    return false;
}

/* Unlike `generation`, `ctransid` stays the same when a snapshot is taken. */
uint64_t btrfs__generation(const char *path)
{
    AUTO(close_descriptor) const int fd = open(path, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    uint64_t top = 0, hash = 0;
    if (fd < 0 || btrfs_util_subvolume_id_fd(fd, &top) != BTRFS_UTIL_OK) {
        return 0;
    }
    for (uint64_t id = top; id != 0;) {
        struct btrfs_util_subvolume_info info;
        if (btrfs_util_subvolume_info_fd(fd, id, &info) != BTRFS_UTIL_OK || !next_subvolume(fd, top, &id)) {
            return 0;
        }
        hash = (hash * HASH_FACTOR + info.id) * HASH_FACTOR + info.ctransid;
    }
    return hash != 0 ? hash : 1;
}

/* An inode's own item precedes its other items, so the next search skips those of the last inode. */
static void add_inodes(const struct btrfs_ioctl_search_args_v2 *search, struct volume_count *count)
{
    const char *at = (const char *)search->buf;
    for (uint32_t i = 0; i < search->key.nr_items; i++) {
        struct btrfs_ioctl_search_header header;
        struct btrfs_inode_item inode;
        memcpy(&header, at, sizeof header);
        at += sizeof header;
        if (header.type == BTRFS_INODE_ITEM_KEY && header.len >= sizeof inode) {
            memcpy(&inode, at, sizeof inode);
            count->bytes += (int64_t)((le64toh(inode.nbytes) + BLOCK_BYTES - 1) / BLOCK_BYTES * BLOCK_BYTES);
        }
        at += header.len;
        count->position = header.objectid + 1;
    }
}

bool btrfs__count(const char *path, struct volume_count *count)
{
    AUTO(close_descriptor) const int fd = open(path, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    AUTO(free_memory) struct btrfs_ioctl_search_args_v2 *search = xmalloc(sizeof *search + SEARCH_BYTES);
    uint64_t top = 0;
    if (fd < 0 || btrfs_util_is_subvolume_fd(fd) != BTRFS_UTIL_OK ||
        btrfs_util_subvolume_id_fd(fd, &top) != BTRFS_UTIL_OK) {
        return false;
    }
    count->part = count->part != 0 ? count->part : top;
    search->key = (struct btrfs_ioctl_search_key){.tree_id = count->part,
                                                  .min_objectid = count->position,
                                                  .max_objectid = BTRFS_LAST_FREE_OBJECTID,
                                                  .max_type = UINT8_MAX,
                                                  .max_offset = UINT64_MAX,
                                                  .max_transid = UINT64_MAX,
                                                  .nr_items = UINT32_MAX};
    search->buf_size = SEARCH_BYTES;
    if (ioctl(fd, BTRFS_IOC_TREE_SEARCH_V2, search) != 0) {
        return false;
    }
    add_inodes(search, count);
    if (search->key.nr_items == 0) {
        count->position = 0;
        if (!next_subvolume(fd, top, &count->part)) {
            return false;
        }
        count->done = count->part == 0;
    }
    return true;
}
