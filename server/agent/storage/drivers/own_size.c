/* Creates and resizes the file systems of volumes that each have their own. Any thread; blocks on the disk. */
#include "disks.h"
#include "proto/core/size.h"
#include "server/agent/system/limits.h"
#include "server/agent/system/tools.h"
#include <endian.h>
#include <fcntl.h>
#include <linux/fs.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <unistd.h>

#define SIZE_DEFAULT (INT64_C(10) << 30) /* if neither the volume nor the pool sets a size */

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
    int status = str_eq(type, "ext4") /* no reserved blocks, and inodes are initialized lazily */
                     ? RUN(NULL, err, mkfs, "-q", "-m", "0", "-E", "lazy_itable_init=1,nodiscard", device)
                     : RUN(NULL, err, mkfs, "-q", "-f", device);
    free(mkfs);
    return status;
}

int own_mount__renew_uuid(const struct own_mount *mount, struct error *err)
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

/* Reads the size from the superblock, so that a start does not have to run resize2fs, which inspects other mounts. */
static bool ext4_fills_device(const struct own_mount *mount, int64_t device_bytes)
{
    enum { SUPERBLOCK_AT = 1024, BLOCKS_LOW = 1, BLOCK_SHIFT = 6, BLOCKS_HIGH = 84, WORDS = 85, SHIFT_MIN = 10 };
    uint32_t words[WORDS];
    const int fd = str_eq(mount->type, "ext4") ? open(mount->device, O_RDONLY | O_CLOEXEC) : -1;
    if (fd < 0)
        return false;
    const bool known = pread(fd, words, sizeof words, SUPERBLOCK_AT) == (ssize_t)sizeof words;
    close(fd);
    if (!known || le32toh(words[BLOCK_SHIFT]) > SHIFT_MIN)
        return false;
    const uint64_t blocks = (uint64_t)le32toh(words[BLOCKS_HIGH]) << 32 | le32toh(words[BLOCKS_LOW]);
    return blocks == (uint64_t)device_bytes >> (SHIFT_MIN + le32toh(words[BLOCK_SHIFT]));
}

/* Does nothing if the file system already fills its device. */
static int grow_file_system(const char *volume, const struct own_mount *mount, struct error *err)
{
    char *root = xasprintf("%s/rootfs", volume);
    const int status = str_eq(mount->type, "xfs")     ? RUN(NULL, err, "xfs_growfs", root)
                       : str_eq(mount->type, "btrfs") ? RUN(NULL, err, "btrfs", "filesystem", "resize", "max", root)
                                                      : RUN(NULL, err, "resize2fs", mount->device);
    free(root);
    return status;
}

/* resize2fs moves the data beyond the new end. Killing it would damage the file system, so it has a long time limit. */
static int shrink_files(const char *device, const char *blocks, struct error *err)
{
    const char *const command[] = {"resize2fs", device, blocks, NULL};
    return tool__run_for(command, NULL, NULL, HELPER_TRANSFER_MS_MAX, err);
}

static int shrink_unmounted(const char *volume, const struct own_mount *mount, const char *blocks, int64_t bytes,
                            const struct own_device *device, struct error *err)
{
    /* The first run may repair something, and then exits with a status other than 0. */
    RUN(NULL, ERROR_IGNORED, "e2fsck", "-f", "-p", mount->device);
    if (RUN(NULL, err, "e2fsck", "-f", "-p", mount->device) || shrink_files(mount->device, blocks, err))
        return (int)err->code;
    return device->resize(volume, mount, bytes, true, err);
}

/* ext4 must be unmounted to shrink, so the volume must not be in use. After a crash, the next start mounts it. */
static int shrink_ext4(const char *volume, const struct own_mount *mount, const char *blocks, int64_t bytes,
                       const struct own_device *device, struct error *err)
{
    if (own_mount__end(volume, err) || shrink_unmounted(volume, mount, blocks, bytes, device, err)) {
        device->begin(volume, mount, ERROR_IGNORED);
        return (int)err->code;
    }
    return device->begin(volume, mount, err);
}

static int shrink_btrfs(const char *volume, const struct own_mount *mount, const char *blocks, int64_t bytes,
                        const struct own_device *device, struct error *err)
{
    char *root = xasprintf("%s/rootfs", volume);
    const int status = RUN(NULL, err, "btrfs", "filesystem", "resize", blocks, root);
    free(root);
    if (status)
        return status;
    return device->resize(volume, mount, bytes, true, err);
}

static int shrink_volume(const char *volume, const struct own_mount *mount, int64_t bytes,
                         const struct own_device *device, struct error *err)
{
    char blocks[32];
    snprintf(blocks, sizeof(blocks), "%lldK", (long long)(bytes >> 10));
    if (str_eq(mount->type, "ext4"))
        return shrink_ext4(volume, mount, blocks, bytes, device, err);
    return shrink_btrfs(volume, mount, blocks, bytes, device, err);
}

int own_mount__check_fit(const struct own_mount *mount, int64_t bytes, bool in_use, struct error *err)
{
    if (bytes >= own_mount__device_bytes(mount->device) || str_eq(mount->type, "btrfs")) {
        return STATUS_OK;
    }
    if (!str_eq(mount->type, "ext4")) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "A volume with the file system %s cannot be made smaller",
                         mount->type);
    }
    return in_use ? error_because(err, CAUSE_RUNNING, STATUS_FAILED_PRECONDITION,
                                  "A volume with the file system ext4 cannot be made smaller while it is in use")
                  : STATUS_OK;
}

int own_mount__fit(const char *volume, const struct own_mount *mount, int64_t bytes, const struct own_device *device,
                   struct error *err)
{
    const int64_t now = own_mount__device_bytes(mount->device);
    if (own_mount__check_fit(mount, bytes, false, err) != STATUS_OK)
        return (int)err->code;
    if (bytes < now)
        return shrink_volume(volume, mount, bytes, device, err);
    if (bytes > now && device->resize(volume, mount, bytes, false, err))
        return (int)err->code;
    /* Also if the device has the size already, because a crash may have separated the two steps. */
    return bytes == now && ext4_fills_device(mount, now) ? STATUS_OK : grow_file_system(volume, mount, err);
}
