/* See machine_volume.h. A machine's volume has no quota, because the size of its disk already limits it. */
#include "machine_volume.h"

#include "disk.h"
#include "partition_table.h"
#include "proto/core/cleanup.h"
#include "server/agent/storage/drivers/raw_images.h"
#include "server/model/instances/instance_type.h"
#include "server/model/storage/file_flags.h"
#include <errno.h>
#include <fcntl.h>
#include <linux/magic.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <sys/vfs.h>
#include <unistd.h>

enum {
    DISK_UNIT_BYTES = 8192, /* as in LXD, so that a disk has the same size on both */
    STATE_BYTES = 16 << 20, /* for the files beside the disk */
    /* A file system needs a share of the disk's size and a constant. The constant includes the space that the helpers
     * leave free. */
    OVERHEAD_DIVISOR = 32,
    OVERHEAD_BYTES = 256 << 20,
    /* mkfs.ext4 gives a smaller file system so many inodes that the share would not suffice after it has grown. */
    CAPACITY_BYTES_MIN = 1 << 30,
    OPEN_DIRECTORY = O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC,
};

static int open_rootfs(const char *volume)
{
    char *path = xasprintf("%s/rootfs", volume);
    const int fd = open(path, OPEN_DIRECTORY), why = errno;
    free(path);
    errno = why;
    return fd;
}

int machine_volume__open_disk(const char *volume, bool writable, int *fd, struct error *err)
{
    return disk_file__open(NULL, volume, writable, fd, err);
}

static int open_in(int rootfs, const char *name, mode_t type)
{
    if (type == S_IFREG) { /* O_NONBLOCK has no effect on a regular file, and keeps a FIFO from blocking */
        return openat(rootfs, name, O_RDWR | O_CREAT | O_NOFOLLOW | O_NONBLOCK | O_CLOEXEC, 0600);
    }
    return mkdirat(rootfs, name, 0700) < 0 && errno != EEXIST ? -1 : openat(rootfs, name, OPEN_DIRECTORY);
}

static int open_state(const char *volume, const char *name, mode_t type, int *fd, struct error *err)
{
    struct stat st, owner;
    const int rootfs = open_rootfs(volume);
    int status = STATUS_OK;
    *fd = rootfs >= 0 ? open_in(rootfs, name, type) : -1;
    if (*fd < 0 || fstat(*fd, &st) < 0 || fstat(rootfs, &owner) < 0) {
        status = error_errno(err, errno, "Failed to open \"%s\" in the machine's volume", name);
    } else if ((st.st_mode & S_IFMT) != type) {
        status = error_set(err, STATUS_FAILED_PRECONDITION, "\"%s\" in the machine's volume is not a file", name);
    } else if (fchown(*fd, owner.st_uid, owner.st_gid) < 0) {
        status = error_errno(err, errno, "Failed to set the owner of \"%s\" in the machine's volume", name);
    }
    if (rootfs >= 0) {
        close(rootfs);
    }
    if (status != STATUS_OK && *fd >= 0) {
        close(*fd);
        *fd = -1;
    }
    return status;
}

int machine_volume__open_file(const char *volume, const char *name, int *fd, struct error *err)
{
    return open_state(volume, name, S_IFREG, fd, err);
}

int machine_volume__open_directory(const char *volume, const char *name, int *fd, struct error *err)
{
    return open_state(volume, name, S_IFDIR, fd, err);
}

/* ---- sizes ---- */

int64_t machine_volume__round(int64_t size)
{
    const int64_t missing = (DISK_UNIT_BYTES - size % DISK_UNIT_BYTES) % DISK_UNIT_BYTES;
    return size <= INT64_MAX - missing ? size + missing : size;
}

int64_t machine_volume__capacity(const struct pool *pool, int64_t disk_bytes)
{
    if (!pool->driver->sized) {
        return 0;
    }
    const int64_t overhead = disk_bytes / OVERHEAD_DIVISOR + OVERHEAD_BYTES;
    const int64_t capacity = disk_bytes <= INT64_MAX - overhead ? disk_bytes + overhead : INT64_MAX;
    return capacity > CAPACITY_BYTES_MIN ? capacity : CAPACITY_BYTES_MIN;
}

/* Takes `directory`. New files inherit the flag. Without it, the disk works, but becomes fragmented and slow. */
static void disable_copy_on_write(int directory)
{
    struct statfs fs;
    if (directory < 0) {
        return;
    }
    if (fstatfs(directory, &fs) == 0 && fs.f_type == BTRFS_SUPER_MAGIC &&
        !file_flags_disable_copy_on_write(directory)) {
        log_debug("volume.nocow", "errno=%d", errno);
    }
    close(directory);
}

/* Pools of several drivers can lie on btrfs. */
int machine_volume__prepare(const struct pool *pool, const char *volume, struct error *err)
{
    disable_copy_on_write(open(volume, OPEN_DIRECTORY));
    disable_copy_on_write(open_rootfs(volume)); /* exists only if it is a file system of its own */
    return pool->driver->volume_prepare_disk != NULL ? pool->driver->volume_prepare_disk(pool, volume, err) : STATUS_OK;
}

/* The file system never shrinks, so it may be larger than the disk needs. */
/* A file system without a fixed size holds any disk. */
static bool holds_disk(const struct pool *pool, const char *volume, int64_t disk_bytes)
{
    struct statfs fs;
    AUTO(free_memory) char *rootfs = xasprintf("%s/rootfs", volume);
    return !pool->driver->sized ||
           (statfs(rootfs, &fs) == 0 && (int64_t)fs.f_blocks * fs.f_bsize - STATE_BYTES >= disk_bytes);
}

static int grow_file_system(const struct pool *pool, const char *volume, int64_t disk_bytes, struct error *err)
{
    return holds_disk(pool, volume, disk_bytes)
               ? STATUS_OK
               : pool->driver->volume_resize(volume, machine_volume__capacity(pool, disk_bytes), err);
}

static int read_size(const char *volume, int64_t *bytes, struct error *err)
{
    *bytes = disk__size(volume);
    return *bytes >= 0 ? STATUS_OK : error_set(err, STATUS_FAILED_PRECONDITION, "The machine's volume has no disk");
}

int machine_volume__check_size(const char *volume, int64_t size, struct error *err)
{
    int64_t current = 0;
    if (read_size(volume, &current, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (size > 0 && machine_volume__round(size) < current - MACHINE_DISK_SLACK_BYTES) {
        return error_set(err, STATUS_FAILED_PRECONDITION,
                         "The root disk has %lld bytes and cannot be made smaller: set its size to at least that",
                         (long long)current);
    }
    return STATUS_OK;
}

/* Seeking fails beyond the largest file that the file system supports, and writes nothing. */
static int check_file_size(const char *volume, int64_t bytes, struct error *err)
{
    AUTO(close_descriptor) int fd = -1;
    if (machine_volume__open_disk(volume, false, &fd, err) != STATUS_OK) {
        return (int)err->code;
    }
    return lseek(fd, bytes, SEEK_SET) < 0 && errno == EINVAL
               ? error_errno(err, EFBIG, "This storage pool cannot hold a disk of %lld bytes", (long long)bytes)
               : STATUS_OK;
}

int machine_volume__check_growth(const struct pool *pool, const char *volume, int64_t size, int64_t *taken,
                                 struct error *err)
{
    const int64_t wanted = machine_volume__round(size);
    if (size == 0) {
        return STATUS_OK;
    }
    if (machine_volume__check_size(volume, size, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (raw_image__exists(volume) || wanted <= disk__size(volume)) {
        return STATUS_OK;
    }
    if (check_file_size(volume, wanted, err) != STATUS_OK) {
        return (int)err->code;
    }
    return holds_disk(pool, volume, wanted) || pool->driver->volume_check_resize == NULL
               ? STATUS_OK
               : pool->driver->volume_check_resize(pool, volume, machine_volume__capacity(pool, wanted), true, taken,
                                                   err);
}

int machine_volume__grow(const struct pool *pool, const char *volume, int64_t size, struct error *err)
{
    int64_t current = 0;
    if (machine_volume__check_size(volume, size, err) != STATUS_OK || read_size(volume, &current, err) != STATUS_OK) {
        return (int)err->code;
    }
    const int64_t wanted = size > 0 ? machine_volume__round(size) : current;
    if (!raw_image__exists(volume) && grow_file_system(pool, volume, wanted, err) != STATUS_OK) {
        return (int)err->code;
    }
    return wanted > current ? disk__resize(volume, wanted, err) : STATUS_OK;
}

int machine_volume__make_space(const struct pool *pool, const char *volume, int64_t bytes, struct error *err)
{
    int64_t disk_bytes = 0;
    if (read_size(volume, &disk_bytes, err) != STATUS_OK) {
        return (int)err->code;
    }
    return grow_file_system(pool, volume, (raw_image__exists(volume) ? 0 : disk_bytes) + bytes, err);
}

int machine_volume__size_new(const struct pool *pool, const char *volume, int64_t size, struct error *err)
{
    int64_t current = 0;
    if (read_size(volume, &current, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (size > 0 && machine_volume__round(size) < current) {
        return error_set(err, STATUS_INVALID_ARGUMENT, MACHINE_IMAGE_TOO_LARGE, (long long)current,
                         (long long)machine_volume__round(size));
    }
    const bool needs_default = size == 0 && current < MACHINE_DEFAULT_DISK_BYTES;
    if (machine_volume__grow(pool, volume, needs_default ? MACHINE_DEFAULT_DISK_BYTES : size, err) != STATUS_OK) {
        return (int)err->code;
    }
    return disk__size(volume) > current ? partition_table__follow_growth(pool->host, volume, err) : STATUS_OK;
}
