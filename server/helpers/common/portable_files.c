/* See portable_files.h. */
#include "portable_files.h"
#include "server/model/instances/id_ranges.h"
#include <errno.h>
#include <fcntl.h>
#include <fts.h>
#include <linux/magic.h>
#include <sys/stat.h>
#include <sys/vfs.h>
#include <unistd.h>

bool helper__is_host_file(const char *name)
{
    return str_prefix(name, VOLUME_MARKS) || str_prefix(name, BACKUP_CONFIG);
}

/* overlayfs marks a deleted file with the character device 0:0, which anybody may create. */
bool helper__is_device_node(mode_t mode, dev_t number)
{
    return S_ISBLK(mode) || (S_ISCHR(mode) && number != 0);
}

static int remove_if_device(const FTSENT *file, struct error *err)
{
    struct stat st;
    if (file->fts_info == FTS_DNR || file->fts_info == FTS_ERR)
        return error_errno(err, file->fts_errno, "Failed to list \"%.200s\"", file->fts_path);
    if (file->fts_info == FTS_D || file->fts_info == FTS_DP)
        return STATUS_OK;
    if (lstat(file->fts_accpath, &st) < 0 ||
        (helper__is_device_node(st.st_mode, st.st_rdev) && unlink(file->fts_accpath) < 0))
        return error_errno(err, errno, "Failed to check \"%.200s\" for a device node", file->fts_path);
    return STATUS_OK;
}

int helper__remove_devices(int directory, struct error *err)
{
    char *const top[] = {".", NULL};
    FTS *walk = fchdir(directory) == 0 ? fts_open(top, FTS_PHYSICAL | FTS_NOSTAT, NULL) : NULL;
    if (!walk)
        return error_errno(err, errno, "Failed to enter the volume");
    int status = STATUS_OK;
    for (const FTSENT *file; !status && (file = fts_read(walk));)
        status = remove_if_device(file, err);
    if (!status && errno != 0) /* fts_read() clears it at the end of the tree */
        status = error_errno(err, errno, "Failed to list the volume");
    fts_close(walk);
    return status;
}

bool helper__is_btrfs(int volume)
{
    struct statfs info;
    int root = openat(volume, "rootfs", O_PATH | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC); /* may be a separate mount */
    const bool btrfs = fstatfs(root >= 0 ? root : volume, &info) == 0 && info.f_type == BTRFS_SUPER_MAGIC;
    if (root >= 0)
        close(root);
    return btrfs;
}
