/* See empty_root.h. */
#include "empty_root.h"

#include "proto/core/core.h"
#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

#define ROOTFS_MARK VOLUME_MARKS "rootfs"

enum { OPEN_DIRECTORY = O_RDONLY | O_DIRECTORY | O_CLOEXEC | O_NOFOLLOW };

/* A privileged container has no map, and its directories keep their owner. */
static int finish_directory(int fd, const struct id_ranges *ids, struct error *err)
{
    const int64_t uid = ids->count > 0 ? id_ranges_outside(ids, false, 0) : -1;
    if (uid >= 0 && fchown(fd, (uid_t)uid, (gid_t)id_ranges_outside(ids, true, 0)) < 0) {
        return error_errno(err, errno, "Failed to set the owner of the directory");
    }
    return fsync(fd) < 0 ? error_errno(err, errno, "Failed to write the volume to disk") : STATUS_OK;
}

static int create_rootfs(int volume, const struct id_ranges *ids, mode_t mode, struct error *err)
{
    if (mkdirat(volume, "rootfs", mode) < 0 && errno != EEXIST) {
        return error_errno(err, errno, "Failed to create the root directory");
    }
    const int root = openat(volume, "rootfs", OPEN_DIRECTORY);
    if (root < 0) {
        return error_errno(err, errno, "Failed to open the root directory");
    }
    const int status = fchmod(root, mode) < 0 ? error_errno(err, errno, "Failed to set the mode of the root directory")
                                              : finish_directory(root, ids, err);
    close(root);
    return status;
}

int empty_root__create(const char *folder, const struct id_ranges *ids, mode_t mode, struct error *err)
{
    const int volume = open(folder, OPEN_DIRECTORY);
    if (volume < 0) {
        return error_errno(err, errno, "Failed to open the target directory");
    }
    /* The volume changes its owner last, so that only the host's root can write to it until then. */
    int status = create_rootfs(volume, ids, mode, err);
    if (status == STATUS_OK) {
        status = finish_directory(volume, ids, err);
    }
    close(volume);
    return status;
}

static bool lacks(const char *folder, const char *name)
{
    struct stat unused;
    char *path = xasprintf("%s/%s", folder, name);
    const bool is_missing = lstat(path, &unused) < 0 && errno == ENOENT;
    free(path);
    return is_missing;
}

int empty_root__mark(const char *folder, struct error *err)
{
    if (!lacks(folder, "metadata.yaml") || !lacks(folder, ROOTFS_MARK) || lacks(folder, "rootfs")) {
        return STATUS_OK;
    }
    char *path = xasprintf("%s/" ROOTFS_MARK, folder);
    const int status = file_write_atomic(path, "", 0, 0600, err);
    free(path);
    return status;
}

static bool has_no_files(const char *folder)
{
    return lacks(folder, "rootfs") && lacks(folder, "metadata.yaml");
}

bool empty_root__is_missing(const char *folder)
{
    return has_no_files(folder) && lacks(folder, ROOTFS_MARK);
}

int empty_root__complete(const char *folder, const struct id_ranges *ids, struct error *err)
{
    return has_no_files(folder) ? empty_root__create(folder, ids, 0755, err) : STATUS_OK;
}
