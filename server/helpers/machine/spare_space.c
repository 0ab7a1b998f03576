/* See spare_space.h. The state of a thin pool comes from the kernel, because LVM's programs are too slow to be run
 * several times a second. The formats are those of the kernel's admin-guide/device-mapper/thin-provisioning.rst. */
#include "spare_space.h"

#include "proto/core/core.h"
#include <fcntl.h>
#include <linux/dm-ioctl.h>
#include <linux/magic.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/ioctl.h>
#include <sys/param.h>
#include <sys/stat.h>
#include <sys/sysmacros.h>
#include <sys/vfs.h>
#include <unistd.h>

enum {
    MARGIN_BYTES = 256 << 20, /* more than a host writes between two fast checks */
    MARGIN_DIVISOR = 32,      /* a small pool has this share as its margin */
    ZFS_MAGIC = 0x2fc12fc1,
    SECTOR_BYTES = 512,
};

/* The kernel's response for a device that has one target. */
struct mapping {
    struct dm_ioctl header;
    struct dm_target_spec target;
    char text[512];
};

static int64_t margin_of(int64_t total)
{
    return MIN(total / MARGIN_DIVISOR, MARGIN_BYTES);
}

/* Without copy-on-write, only the disk's holes need space. */
static int64_t measure_file_system(const struct statfs *fs, const struct stat *file)
{
    const bool copies = fs->f_type == BTRFS_SUPER_MAGIC || fs->f_type == ZFS_MAGIC;
    const int64_t holes = copies ? INT64_MAX : file->st_size - file->st_blocks * S_BLKSIZE;
    const int64_t margin = margin_of((int64_t)fs->f_blocks * fs->f_bsize);
    return (int64_t)fs->f_bavail * fs->f_bsize - MIN(holes, margin);
}

/* Reads the status, or with DM_STATUS_TABLE_FLAG the table. False unless the device is a target of this type. */
static bool read_mapping(int control, dev_t device, uint32_t flags, const char *type, struct mapping *out)
{
    *out = (struct mapping){.header = {.version = {DM_VERSION_MAJOR},
                                       .data_size = sizeof *out - 1,
                                       .data_start = sizeof out->header,
                                       .flags = flags | DM_NOFLUSH_FLAG,
                                       .dev = device}};
    return ioctl(control, DM_TABLE_STATUS, out) == 0 && (out->header.flags & DM_BUFFER_FULL_FLAG) == 0 &&
           out->header.target_count == 1 && str_eq(out->target.target_type, type);
}

/* Reads numbers that are separated by one character each. */
static bool parse_numbers(const char *text, int64_t *numbers, size_t count)
{
    for (size_t i = 0; i < count; i++) {
        char *end = NULL;
        numbers[i] = strtoll(text, &end, 10);
        if (end == text || *end == '\0') {
            return false;
        }
        text = end + 1;
    }
    return true;
}

/* Any write may need a new block, because a snapshot may share the old one. */
static int64_t measure_thin_pool(int control, dev_t volume)
{
    enum { TRANSACTION, METADATA_USED, METADATA_TOTAL, DATA_USED, DATA_TOTAL, FIELDS };
    struct mapping mapping;
    int64_t pool[2], status[FIELDS];
    if (!read_mapping(control, volume, DM_STATUS_TABLE_FLAG, "thin", &mapping) ||
        !parse_numbers(mapping.text, pool, 2) ||
        !read_mapping(control, makedev((unsigned)pool[0], (unsigned)pool[1]), 0, "thin-pool", &mapping) ||
        !parse_numbers(mapping.text, status, FIELDS) || status[DATA_TOTAL] <= 0) {
        return INT64_MAX;
    }
    if (status[METADATA_TOTAL] - status[METADATA_USED] < status[METADATA_TOTAL] / MARGIN_DIVISOR) {
        return -1;
    }
    const int64_t total = (int64_t)mapping.target.length * SECTOR_BYTES;
    return (status[DATA_TOTAL] - status[DATA_USED]) * (total / status[DATA_TOTAL]) - margin_of(total);
}

int64_t spare_space__measure(int fd)
{
    struct statfs fs;
    struct stat file;
    if (fstatfs(fd, &fs) < 0 || fstat(fd, &file) < 0) {
        return 0;
    }
    const int64_t spare = measure_file_system(&fs, &file);
    char link[64];
    snprintf(link, sizeof link, "/sys/dev/block/%u:%u/dm", major(file.st_dev), minor(file.st_dev));
    /* Opening the control node would make the kernel try to load device-mapper. */
    const int control = access(link, F_OK) == 0 ? open("/dev/" DM_DIR "/" DM_CONTROL_NODE, O_RDWR | O_CLOEXEC) : -1;
    if (control < 0) {
        return spare;
    }
    const int64_t below = measure_thin_pool(control, file.st_dev);
    close(control);
    return MIN(spare, below);
}
