/* See project_quota.h. */
#include "project_quota.h"
#include "proto/core/cleanup.h"
#include "proto/core/core.h"
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <linux/dqblk_xfs.h>
#include <linux/fs.h>
#include <pthread.h>
#include <stdio.h>
#include <sys/ioctl.h>
#include <sys/quota.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

enum {
    PROJECT_QUOTAS = 2,       /* PRJQUOTA; the kernel's header conflicts with libc's */
    PROJECT_ID_MIN = 1 << 20, /* lower IDs are left to administrators (/etc/projects) */
    PROJECT_ID_TRIES = 64,
    OWN_IDS_FIRST = 256,
    OWN_TRIES_PER_RANGE = 4, /* then the range doubles */
    QUOTA_BLOCK = 1024,
    DEPTH_MAX = 500, /* each level needs a descriptor */
};

static int control_quota(int fd, int command, uint32_t id, void *values)
{
    return (int)syscall(SYS_quotactl_fd, fd, QCMD((unsigned)command, PROJECT_QUOTAS), id, values);
}

static uint32_t get_project_id(int fd)
{
    struct fsxattr attributes;
    return ioctl(fd, FS_IOC_FSGETXATTR, &attributes) < 0 ? 0 : attributes.fsx_projid;
}

static int set_project_id(int fd, uint32_t id, bool folder)
{
    struct fsxattr attributes;
    if (ioctl(fd, FS_IOC_FSGETXATTR, &attributes) < 0)
        return -1;
    attributes.fsx_projid = id;
    attributes.fsx_xflags |= folder ? FS_XFLAG_PROJINHERIT : 0;
    return ioctl(fd, FS_IOC_FSSETXATTR, &attributes);
}

/* Returns an ID without usage or limit, or 0 if the file system has no project quotas. */
static uint32_t find_unused_id(int fd)
{
    for (int i = 0; i < PROJECT_ID_TRIES; i++) {
        struct dqblk now = {0};
        uint32_t id;
        random_bytes(&id, sizeof(id));
        id = id % (INT32_MAX - PROJECT_ID_MIN) + PROJECT_ID_MIN;
        if (control_quota(fd, Q_GETQUOTA, id, &now) < 0)
            return errno == ENOENT ? id : 0; /* XFS has no record of an unused ID */
        if (!now.dqb_curspace && !now.dqb_curinodes && !now.dqb_bhardlimit)
            return id;
    }
    return 0;
}

/* Sets the ID on each directory before its content, so that files created meanwhile inherit it. An instance controls
 * the tree, so no link is followed and only directories and regular files are opened. Takes `fd`. */
static int assign_tree(int fd, uint32_t id, int depth, struct error *err)
{
    DIR *dir = fdopendir(fd);
    if (!dir || depth > DEPTH_MAX || set_project_id(fd, id, true) < 0) {
        error_errno(err, depth > DEPTH_MAX ? ELOOP : errno, "Failed to set the quota project of a directory");
        if (dir)
            closedir(dir);
        else
            close(fd);
        return err->code;
    }
    int status = STATUS_OK;
    for (struct dirent *entry; status == STATUS_OK && (entry = readdir(dir));) {
        struct stat st;
        char path[64];
        if (str_eq(entry->d_name, ".") || str_eq(entry->d_name, ".."))
            continue;
        int place = openat(dirfd(dir), entry->d_name, O_PATH | O_NOFOLLOW | O_CLOEXEC);
        if (place < 0 || fstat(place, &st) < 0 || (!S_ISDIR(st.st_mode) && !S_ISREG(st.st_mode))) {
            if (place >= 0)
                close(place);
            continue; /* it was deleted meanwhile, or uses no disk space */
        }
        snprintf(path, sizeof(path), "/proc/self/fd/%d", place);
        int one = open(path, O_RDONLY | O_CLOEXEC | (S_ISDIR(st.st_mode) ? O_DIRECTORY : O_NONBLOCK));
        close(place);
        if (one >= 0 && S_ISDIR(st.st_mode)) {
            status = assign_tree(one, id, depth + 1, err);
            continue;
        }
        if (one < 0 || set_project_id(one, id, false) < 0)
            status = error_errno(err, errno, "Failed to set the quota project of a file");
        if (one >= 0)
            close(one);
    }
    closedir(dir);
    return status;
}

int project_quota_begin(const char *path, struct error *err)
{
    struct error local = ERROR_INIT;
    int fd = open(path, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (fd < 0)
        return error_errno(err, errno, "Failed to open %s", path);
    uint32_t id = get_project_id(fd) ? 0 : find_unused_id(fd);
    if (!id)
        close(fd);
    else if (assign_tree(fd, id, 0, &local))
        *err = local;
    return local.code;
}

bool project_quota_is_on(const char *path)
{
    AUTO(close_descriptor) const int fd = open(path, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    return fd >= 0 &&
           (control_quota(fd, Q_GETQUOTA, 0, &(struct dqblk){0}) == 0 || (errno != ENOSYS && errno != ESRCH));
}

/* ext4 counts without enforcing if it lacks the mount option `prjquota`, and so does XFS with `pqnoenforce`. */
bool project_quota_is_enforced(const char *path)
{
    AUTO(close_descriptor) const int fd = open(path, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    struct fs_quota_statv state = {.qs_version = FS_QSTATV_VERSION1};
    return fd >= 0 && control_quota(fd, Q_XGETQSTATV, 0, &state) == 0 && (state.qs_flags & FS_QUOTA_PDQ_ENFD) != 0;
}

/* XFS never frees the record of an ID, so the IDs come from a range that is little larger than their number. */
static uint32_t find_empty_id(int fd)
{
    for (unsigned i = 0; i < PROJECT_ID_TRIES; i++) {
        struct dqblk now = {0};
        uint32_t id = 0;
        random_bytes(&id, sizeof id);
        id = id % ((uint32_t)OWN_IDS_FIRST << (i / OWN_TRIES_PER_RANGE)) + PROJECT_ID_MIN;
        if (control_quota(fd, Q_GETQUOTA, id, &now) < 0 && errno != ENOENT) {
            return 0;
        }
        if (now.dqb_curspace == 0 && now.dqb_curinodes == 0) {
            return id;
        }
    }
    errno = EAGAIN;
    return 0;
}

int project_quota_begin_own(const char *path, struct error *err)
{
    static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER; /* an ID is taken once the directory counts for it */
    AUTO(close_descriptor) const int fd = open(path, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    pthread_mutex_lock(&lock);
    const uint32_t id = fd >= 0 ? find_empty_id(fd) : 0;
    const bool is_set = id != 0 && control_quota(fd, Q_SETQUOTA, id, &(struct dqblk){.dqb_valid = QIF_BLIMITS}) == 0 &&
                        set_project_id(fd, id, true) == 0;
    const int why = errno;
    pthread_mutex_unlock(&lock);
    return is_set ? STATUS_OK : error_errno(err, why, "Failed to set the quota project of the volume");
}

int project_quota_set(const char *path, int64_t bytes, struct error *err)
{
    if (bytes && project_quota_begin(path, err))
        return err->code;
    int fd = open(path, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (fd < 0)
        return error_errno(err, errno, "Failed to open %s", path);
    uint32_t id = get_project_id(fd);
    struct dqblk values = {.dqb_valid = QIF_BLIMITS,
                           .dqb_bhardlimit = (uint64_t)(bytes + QUOTA_BLOCK - 1) / QUOTA_BLOCK};
    int status = STATUS_OK;
    if (!id || !project_quota_is_on(path))
        status = bytes
                     ? error_set(err, STATUS_UNIMPLEMENTED, "The file system of the storage pool has no project quotas")
                     : STATUS_OK;
    else if (control_quota(fd, Q_SETQUOTA, id, &values) < 0)
        status = error_errno(err, errno, "Failed to set the volume's quota");
    close(fd);
    return status;
}

static bool read_quota(const char *path, struct dqblk *out)
{
    int fd = open(path, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    uint32_t id = fd >= 0 ? get_project_id(fd) : 0;
    const bool known = id && control_quota(fd, Q_GETQUOTA, id, out) == 0;
    if (fd >= 0)
        close(fd);
    return known;
}

int64_t project_quota_used(const char *path)
{
    struct dqblk quota = {0};
    return read_quota(path, &quota) ? (int64_t)quota.dqb_curspace : -1;
}

int64_t project_quota_size(const char *path)
{
    struct dqblk quota = {0};
    return read_quota(path, &quota) ? (int64_t)quota.dqb_bhardlimit * QIF_DQBLKSIZE : 0;
}
