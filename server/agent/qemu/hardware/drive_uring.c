/* See drive_uring.h. io_uring is known to hang on thick LVM and to fail on CIFS, so Proxmox VE avoids it there too. */
#include "drive_uring.h"

#include "proto/core/core.h"
#include "server/agent/system/sysfs.h"
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/statfs.h>
#include <sys/sysmacros.h>
#include <sys/utsname.h>

#define CIFS_TYPE UINT32_C(0xff534d42)
#define SMB2_TYPE UINT32_C(0xfe534d42)

/* Kernels before 5.13 have faults in io_uring that can stall a disk. QEMU 10 reports a refusal only in its log. */
static bool has_io_uring(void)
{
    struct utsname kernel;
    char *disabled = sysfs_text("", "/proc/sys/kernel/io_uring_disabled");
    const bool allowed = str_empty(disabled) || str_eq(disabled, "0");
    free(disabled);
    return allowed && uname(&kernel) == 0 && strverscmp(kernel.release, "5.13") >= 0;
}

bool drive_uring__suits_file_system(uint32_t type)
{
    return type != CIFS_TYPE && type != SMB2_TYPE;
}

/* LVM gives the inner devices of a volume a suffix, and that of a thin pool is "-tpool". */
static bool lies_on_thin_pool(const char *root, const char *device)
{
    char *directory = xasprintf("%s/slaves", device);
    json_t *names = sysfs_names(root, directory, "dm-");
    bool found = false;
    for (size_t i = 0; i < json_array_size(names) && !found; i++) {
        char *uuid = sysfs_text(root, "%s/%s/dm/uuid", directory, json_string_value(json_array_get(names, i)));
        found = str_eq(strrchr(uuid, '-'), "-tpool");
        free(uuid);
    }
    json_decref(names);
    free(directory);
    return found;
}

bool drive_uring__is_thick_volume(const char *root, dev_t device)
{
    char *path = xasprintf("/sys/dev/block/%u:%u", major(device), minor(device));
    char *uuid = sysfs_text(root, "%s/dm/uuid", path);
    const bool is_thick = str_prefix(uuid, "LVM-") && !lies_on_thin_pool(root, path);
    free(uuid);
    free(path);
    return is_thick;
}

/* Whether the volume has a file system of its own, as in an LVM pool. */
static bool is_mount_point(const char *volume, dev_t device)
{
    struct stat parent;
    char *path = xasprintf("%s/..", volume);
    const bool differs = stat(path, &parent) == 0 && parent.st_dev != device;
    free(path);
    return differs;
}

bool drive_uring__is_usable(int fd, const char *volume)
{
    struct stat st;
    struct statfs fs;
    if (!has_io_uring() || fstat(fd, &st) < 0) {
        return false;
    }
    if (S_ISBLK(st.st_mode)) {
        return !drive_uring__is_thick_volume("", st.st_rdev);
    }
    if (fstatfs(fd, &fs) < 0 || !drive_uring__suits_file_system((uint32_t)fs.f_type)) {
        return false;
    }
    return str_empty(volume) || !is_mount_point(volume, st.st_dev) || !drive_uring__is_thick_volume("", st.st_dev);
}
