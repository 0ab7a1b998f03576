/* File systems of volumes that each have one of their own: how they are made, told apart, and get another size. Any thread; blocks on the disk. */
#include "disks.h"
#include <fcntl.h>
#include <linux/fs.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <unistd.h>

#define SIZE_DEFAULT (INT64_C(10) << 30) /* when nothing says one */

int64_t own_mount__size(const struct pool *pool, int64_t bytes)
{
    const char *usual = pools__key(pool->spec, "volume.size");
    int64_t found = 0;
    if (bytes > 0)
        return bytes;
    return usual && size_parse(usual, &found) == 0 && found > 0 ? found : SIZE_DEFAULT;
}

int own_mount__format(const char *device, const char *type, struct error *err)
{
    char *mkfs = xasprintf("mkfs.%s", type);
    int status = str_eq(type, "ext4") /* all of it is the volume's, and its inodes are made when they are needed */
                     ? RUN(NULL, err, mkfs, "-q", "-m", "0", "-E", "lazy_itable_init=1,nodiscard", device)
                     : RUN(NULL, err, mkfs, "-q", "-f", device);
    free(mkfs);
    return status;
}

int own_mount__tell_apart(const struct own_mount *mount, struct error *err)
{
    return str_eq(mount->type, "btrfs") ? RUN(NULL, err, "btrfstune", "-f", "-u", mount->device) : STATUS_OK;
}

int64_t own_mount__device_bytes(const char *device)
{
    uint64_t bytes = 0;
    int fd = open(device, O_RDONLY | O_CLOEXEC);
    if (fd >= 0 && ioctl(fd, BLKGETSIZE64, &bytes) < 0)
        bytes = 0;
    if (fd >= 0)
        close(fd);
    return (int64_t)bytes;
}

static int grow(const char *volume, const struct own_mount *mount, int64_t bytes, const struct own_device *device,
                struct error *err)
{
    char *root = xasprintf("%s/rootfs", volume);
    int status = device->resize(volume, mount, bytes, false, err);
    if (!status)
        status = str_eq(mount->type, "xfs")     ? RUN(NULL, err, "xfs_growfs", root)
                 : str_eq(mount->type, "btrfs") ? RUN(NULL, err, "btrfs", "filesystem", "resize", "max", root)
                                                : RUN(NULL, err, "resize2fs", mount->device);
    free(root);
    return status;
}

/* It moves what lies behind the new end: one that is killed at that leaves a damaged file system. */
static int shrink_files(const char *device, const char *blocks, struct error *err)
{
    const char *const command[] = {"resize2fs", device, blocks, NULL};
    return tool__run_for(command, NULL, NULL, HELPER_TRANSFER_MS_MAX, err);
}

/* ext4 is not mounted meanwhile, so nobody may work in the volume; a daemon that dies then mounts it at its next start. */
static int shrink_ext4(const char *volume, const struct own_mount *mount, const char *blocks, int64_t bytes,
                       const struct own_device *device, struct error *err)
{
    struct error again = ERROR_INIT;
    int status = own_mount__end(volume, err);
    if (!status) { /* the first time it may mend something, and then does not end well */
        RUN(NULL, ERROR_IGNORED, "e2fsck", "-f", "-p", mount->device);
        status = RUN(NULL, err, "e2fsck", "-f", "-p", mount->device);
    }
    status = status ? status : shrink_files(mount->device, blocks, err);
    status = status ? status : device->resize(volume, mount, bytes, true, err);
    if (device->begin(volume, mount, &again) && !status) {
        *err = again;
        status = (int)again.code;
    }
    return status;
}

static int shrink(const char *volume, const struct own_mount *mount, int64_t bytes, const struct own_device *device,
                  struct error *err)
{
    char *blocks = xasprintf("%lldK", (long long)(bytes >> 10)), *root = xasprintf("%s/rootfs", volume);
    int status;
    if (str_eq(mount->type, "ext4"))
        status = shrink_ext4(volume, mount, blocks, bytes, device, err);
    else if (str_eq(mount->type, "btrfs")) {
        status = RUN(NULL, err, "btrfs", "filesystem", "resize", blocks, root);
        status = status ? status : device->resize(volume, mount, bytes, true, err);
    } else
        status = error_set(err, STATUS_FAILED_PRECONDITION,
                           "A volume with a file system of type %s cannot be made smaller", mount->type);
    free(blocks);
    free(root);
    return status;
}

int own_mount__fit(const char *volume, const struct own_mount *mount, int64_t bytes, const struct own_device *device,
                   struct error *err)
{
    const int64_t now = own_mount__device_bytes(mount->device);
    return bytes > now   ? grow(volume, mount, bytes, device, err)
           : bytes < now ? shrink(volume, mount, bytes, device, err)
                         : STATUS_OK;
}
