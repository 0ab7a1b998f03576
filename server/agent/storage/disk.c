/* See disk.h. The disk image is a sparse file, which is copied, sent and counted like any other file of a volume. */
#include "disk.h"

#include "machine_volume.h"
#include "proto/core/core.h"
#include "server/model/storage/raw_image_usage.h"
#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <sys/xattr.h>
#include <unistd.h>

enum { SECTOR_BYTES = 512 };

int disk__resize(const char *folder, int64_t bytes, struct error *err)
{
    char *path = xasprintf("%s/" VOLUME_DISK, folder), *top = xasprintf("%s/rootfs", folder);
    struct stat st = {0}, owner;
    int fd = open(path, O_RDWR | O_CREAT | O_NOFOLLOW | O_CLOEXEC, 0600);
    /* Helpers that copy the image run as the owner of the volume's directory. */
    int status = fd < 0 || fstat(fd, &st) < 0 || stat(top, &owner) < 0 || fchown(fd, owner.st_uid, owner.st_gid) < 0
                     ? error_errno(err, errno, "Failed to open the disk")
                     : STATUS_OK;
    if (status == STATUS_OK && (!S_ISREG(st.st_mode) || bytes < SECTOR_BYTES)) {
        status = error_set(err, STATUS_INVALID_ARGUMENT, "The size of a block volume must be at least %d bytes",
                           SECTOR_BYTES);
    }
    if (status == STATUS_OK && machine_volume__round(bytes) < st.st_size) {
        status = error_set(err, STATUS_FAILED_PRECONDITION, "The disk has %lld bytes and cannot be made smaller",
                           (long long)st.st_size);
    }
    if (status == STATUS_OK && bytes > st.st_size && ftruncate(fd, bytes) < 0) {
        status = error_errno(err, errno, "This storage pool cannot hold a disk of %lld bytes", (long long)bytes);
    }
    if (fd >= 0) {
        close(fd);
    }
    free(path);
    free(top);
    return status;
}

int64_t disk__size(const char *folder)
{
    char *path = xasprintf("%s/" VOLUME_DISK, folder);
    struct stat st;
    const int64_t size = lstat(path, &st) == 0 ? (int64_t)st.st_size : -1;
    free(path);
    return size;
}

int64_t disk__used(const char *folder)
{
    char *path = xasprintf("%s/" VOLUME_DISK, folder);
    struct stat st;
    const bool counted = lgetxattr(path, RAW_IMAGE_USAGE_ATTRIBUTE, NULL, 0) >= 0 || errno != EAGAIN;
    const bool known = counted && lstat(path, &st) == 0 && S_ISREG(st.st_mode);
    free(path);
    return known ? (int64_t)st.st_blocks * SECTOR_BYTES : -1;
}

struct disk_usage disk__usage(const struct pool *pool, const char *path)
{
    struct disk_usage usage = {-1, -1};
    int fd = -1;
    if (pool->driver->volume_open_disk(pool, path, false, &fd, ERROR_IGNORED) != STATUS_OK) {
        return usage;
    }
    usage.total = lseek(fd, 0, SEEK_END);
    usage.used = disk__used(path);
    close(fd);
    return usage;
}
