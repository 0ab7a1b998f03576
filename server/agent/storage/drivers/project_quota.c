/* See project_quota.h. */
#include "project_quota.h"
#include "proto/core/core.h"
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <linux/fs.h>
#include <stdio.h>
#include <sys/ioctl.h>
#include <sys/quota.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

enum {
    PROJECT_QUOTAS = 2,       /* PRJQUOTA of the kernel's headers, which do not go with those of the library */
    PROJECT_ID_MIN = 1 << 20, /* lower ones are for people, in /etc/projects */
    PROJECT_ID_TRIES = 64,
    QUOTA_BLOCK = 1024,
    DEPTH_MAX = 500, /* one descriptor a level */
};

static int quota(int fd, int command, uint32_t id, struct dqblk *values)
{
    return (int)syscall(SYS_quotactl_fd, fd, QCMD((unsigned)command, PROJECT_QUOTAS), id, values);
}

static uint32_t id_of(int fd)
{
    struct fsxattr attributes;
    return ioctl(fd, FS_IOC_FSGETXATTR, &attributes) < 0 ? 0 : attributes.fsx_projid;
}

static int set_id(int fd, uint32_t id, bool folder)
{
    struct fsxattr attributes;
    if (ioctl(fd, FS_IOC_FSGETXATTR, &attributes) < 0)
        return -1;
    attributes.fsx_projid = id;
    attributes.fsx_xflags |= folder ? FS_XFLAG_PROJINHERIT : 0;
    return ioctl(fd, FS_IOC_FSSETXATTR, &attributes);
}

/* An id that nothing counts for; 0 = there are no quotas here. */
static uint32_t free_id(int fd)
{
    for (int i = 0; i < PROJECT_ID_TRIES; i++) {
        struct dqblk now = {0};
        uint32_t id;
        random_bytes(&id, sizeof(id));
        id = id % (INT32_MAX - PROJECT_ID_MIN) + PROJECT_ID_MIN;
        if (quota(fd, Q_GETQUOTA, id, &now) < 0)
            return errno == ENOENT ? id : 0; /* xfs has no record of it */
        if (!now.dqb_curspace && !now.dqb_curinodes && !now.dqb_bhardlimit)
            return id;
    }
    return 0;
}

/* Folders first, so that what is made in them meanwhile inherits the id. The tree is an instance's: nothing is followed, nothing but folders and plain files
 * is opened. Takes `fd`. */
static int mark_tree(int fd, uint32_t id, int depth, struct error *err)
{
    DIR *dir = fdopendir(fd);
    if (!dir || depth > DEPTH_MAX || set_id(fd, id, true) < 0) {
        error_errno(err, depth > DEPTH_MAX ? ELOOP : errno, "Failed to give a folder to a project");
        if (dir)
            closedir(dir);
        else
            close(fd);
        return err->code;
    }
    for (struct dirent *entry; !err->code && (entry = readdir(dir));) {
        struct stat st;
        char path[64];
        if (str_eq(entry->d_name, ".") || str_eq(entry->d_name, ".."))
            continue;
        int place = openat(dirfd(dir), entry->d_name, O_PATH | O_NOFOLLOW | O_CLOEXEC);
        if (place < 0 || fstat(place, &st) < 0 || (!S_ISDIR(st.st_mode) && !S_ISREG(st.st_mode))) {
            if (place >= 0)
                close(place);
            continue; /* gone meanwhile, or takes no room */
        }
        snprintf(path, sizeof(path), "/proc/self/fd/%d", place);
        int one = open(path, O_RDONLY | O_CLOEXEC | (S_ISDIR(st.st_mode) ? O_DIRECTORY : O_NONBLOCK));
        close(place);
        if (one >= 0 && S_ISDIR(st.st_mode)) {
            mark_tree(one, id, depth + 1, err);
            continue;
        }
        if (one < 0 || set_id(one, id, false) < 0)
            error_errno(err, errno, "Failed to give a file to a project");
        if (one >= 0)
            close(one);
    }
    closedir(dir);
    return err->code;
}

int project_quota_begin(const char *path, struct error *err)
{
    struct error local = ERROR_INIT;
    int fd = open(path, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (fd < 0)
        return error_errno(err, errno, "Failed to open %s", path);
    uint32_t id = id_of(fd) ? 0 : free_id(fd);
    if (!id)
        close(fd);
    else if (mark_tree(fd, id, 0, &local))
        *err = local;
    return local.code;
}

int project_quota_set(const char *path, int64_t bytes, struct error *err)
{
    if (bytes && project_quota_begin(path, err))
        return err->code;
    int fd = open(path, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (fd < 0)
        return error_errno(err, errno, "Failed to open %s", path);
    uint32_t id = id_of(fd);
    struct dqblk values = {.dqb_valid = QIF_BLIMITS,
                           .dqb_bhardlimit = (uint64_t)(bytes + QUOTA_BLOCK - 1) / QUOTA_BLOCK};
    int status = STATUS_OK;
    if (!id)
        status = bytes
                     ? error_set(err, STATUS_UNIMPLEMENTED, "The file system of the storage pool has no project quotas")
                     : STATUS_OK;
    else if (quota(fd, Q_SETQUOTA, id, &values) < 0)
        status = error_errno(err, errno, "Failed to limit a volume");
    close(fd);
    return status;
}

int64_t project_quota_used(const char *path)
{
    int fd = open(path, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    uint32_t id = fd >= 0 ? id_of(fd) : 0;
    struct dqblk now = {0};
    int64_t used = id && quota(fd, Q_GETQUOTA, id, &now) == 0 ? (int64_t)now.dqb_curspace : -1;
    if (fd >= 0)
        close(fd);
    return used;
}
