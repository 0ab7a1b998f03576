/* See own_failure.h. */
#include "own_failure.h"

#include "disks.h"
#include "proto/core/cleanup.h"
#include "server/agent/system/mounts.h"
#include "server/agent/system/sysfs.h"

#include <dirent.h>
#include <errno.h>
#include <limits.h>
#include <linux/magic.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/statfs.h>
#include <sys/statvfs.h>
#include <sys/sysmacros.h>
#include <sys/xattr.h>

#define ABSENT_ATTRIBUTE "trusted.covey.absent"

static bool is_failure(int reason)
{
    return reason == EIO || reason == EROFS;
}

static bool ext4_has_had_errors(const char *root)
{
    char device[PATH_MAX];
    struct stat file;
    if (stat(root, &file) != 0) {
        return false;
    }
    AUTO(free_memory) char *link = xasprintf("/sys/dev/block/%u:%u", major(file.st_dev), minor(file.st_dev));
    return realpath(link, device) != NULL &&
           sysfs_number("", 0, "/sys/fs/ext4%s/errors_count", strrchr(device, '/')) != 0;
}

static bool is_meant_to_be_read_only(const char *volume)
{
    AUTO(own_mount__free) struct own_mount mount = {0};
    if (own_mount__read(volume, &mount, ERROR_IGNORED) != STATUS_OK) {
        return false;
    }
    AUTO(free_memory) char *options = xasprintf(",%s,", mount.options);
    return strstr(options, ",ro,") != NULL;
}

bool own_failure__exists(const char *volume)
{
    AUTO(free_memory) char *root = xasprintf("%s/rootfs", volume);
    struct statfs fs;
    if (!disks__mounted(root) || statfs(root, &fs) != 0) {
        return false;
    }
    if ((fs.f_flags & ST_RDONLY) != 0) {
        return !is_meant_to_be_read_only(volume);
    }
    if (fs.f_type != XFS_SUPER_MAGIC && fs.f_type != EXT4_SUPER_MAGIC) {
        return false;
    }
    if (getxattr(root, ABSENT_ATTRIBUTE, NULL, 0) < 0 && is_failure(errno)) { /* it has shut down */
        return true;
    }
    /* Newer kernels still call such an ext4 writable. The test opens a transaction, so sound volumes are spared it. */
    return fs.f_type == EXT4_SUPER_MAGIC && ext4_has_had_errors(root) && removexattr(root, ABSENT_ATTRIBUTE) != 0 &&
           is_failure(errno);
}

static bool ends_with(const char *text, const char *end)
{
    return strlen(text) >= strlen(end) && str_eq(text + strlen(text) - strlen(end), end);
}

/* A mere copy of the host's mounts has the device only at `place`, and loses it when the host unmounts it. */
static bool has_other_mount(const char *process, const char *device, const char *place)
{
    AUTO(arena_clear) struct arena arena;
    arena_init(&arena);
    size_t count = 0;
    const struct mount *list = mounts_list(mounts_read_of(process, &arena), &count);
    for (size_t i = 0; i < count; i++) {
        if (str_eq(list[i].source, device) && !ends_with(list[i].directory, place)) {
            return true;
        }
    }
    return false;
}

/* Returns false if the list has the process's mount namespace already, or if the process has ended. */
static bool add_namespace(const char *process, ino_t **seen, size_t *count, struct arena *arena)
{
    struct stat space;
    if (stat(arena_printf(arena, "/proc/%s/ns/mnt", process), &space) != 0) {
        return false;
    }
    for (size_t i = 0; i < *count; i++) {
        if ((*seen)[i] == space.st_ino) {
            return false;
        }
    }
    *seen = arena_grow(arena, *seen, *count, sizeof **seen);
    (*seen)[(*count)++] = space.st_ino;
    return true;
}

/* Also true if that cannot be told. */
static bool is_mounted_elsewhere(const char *volume, struct arena *arena)
{
    char real[PATH_MAX];
    const char *root = realpath(volume, real) != NULL ? arena_printf(arena, "%s/rootfs", real) : NULL;
    const struct mount *own = root != NULL ? mounts_find(mounts_read(arena), root) : NULL;
    DIR *processes = own != NULL && str_eq(own->directory, root) ? opendir("/proc") : NULL;
    if (processes == NULL) {
        return true;
    }
    const char *place = arena_printf(arena, "%s/rootfs", strrchr(real, '/'));
    ino_t *seen = NULL;
    size_t count = 0;
    bool found = false;
    for (const struct dirent *entry; !found && (entry = readdir(processes)) != NULL;) {
        found =
            add_namespace(entry->d_name, &seen, &count, arena) && has_other_mount(entry->d_name, own->source, place);
    }
    closedir(processes);
    return found;
}

bool own_failure__can_end(const char *volume)
{
    AUTO(arena_clear) struct arena arena;
    arena_init(&arena);
    return own_failure__exists(volume) && !is_mounted_elsewhere(volume, &arena);
}
