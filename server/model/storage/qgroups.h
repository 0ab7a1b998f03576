/* The quota groups of btrfs, for the daemon and the helper that receives streams. A subvolume's own group has its ID.
 * `fd` is any directory of the file system. */
#ifndef COVEY_SERVER_MODEL_QGROUPS_H
#define COVEY_SERVER_MODEL_QGROUPS_H

#include <endian.h>
#include <linux/btrfs.h>
#include <linux/btrfs_tree.h>
#include <stddef.h>
#include <stdint.h>
#include <string.h>
#include <sys/ioctl.h>

/* The group 0 is that of the subvolume `fd`, and 0 bytes remove the limit. Returns -1 and sets errno on failure. */
static inline int qgroup_set_limit(int fd, uint64_t id, int64_t bytes)
{
    struct btrfs_ioctl_qgroup_limit_args args = {
        .qgroupid = id,
        .lim = {.flags = BTRFS_QGROUP_LIMIT_MAX_RFER, .max_rfer = bytes ? (uint64_t)bytes : UINT64_MAX}};
    return ioctl(fd, BTRFS_IOC_QGROUP_LIMIT, &args);
}

/* Reads the number at `offset` in a group's item of the quota tree, or returns -1. */
static inline int64_t qgroup_read_item(int fd, uint64_t group, uint32_t type, size_t offset)
{
    struct btrfs_ioctl_search_args args = {.key = {.tree_id = BTRFS_QUOTA_TREE_OBJECTID,
                                                   .min_type = type,
                                                   .max_type = type,
                                                   .min_offset = group,
                                                   .max_offset = group,
                                                   .max_transid = UINT64_MAX,
                                                   .nr_items = 1}};
    struct btrfs_ioctl_search_header header;
    uint64_t item = 0;
    if (ioctl(fd, BTRFS_IOC_TREE_SEARCH, &args) != 0 || args.key.nr_items != 1) {
        return -1;
    }
    memcpy(&header, args.buf, sizeof header);
    if (header.type != type || header.offset != group || header.len < offset + sizeof item) {
        return -1;
    }
    memcpy(&item, args.buf + sizeof header + offset, sizeof item);
    return (int64_t)le64toh(item);
}

static inline int64_t qgroup_used(int fd, uint64_t group)
{
    return qgroup_read_item(fd, group, BTRFS_QGROUP_INFO_KEY, offsetof(struct btrfs_qgroup_info_item, rfer));
}

#endif
