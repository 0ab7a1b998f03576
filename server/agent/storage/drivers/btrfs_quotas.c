/* Size limits of btrfs volumes. They use quota groups, which are enabled when a pool gets its first limit.
 * Any thread. */
#include "btrfs.h"

#include "proto/core/cleanup.h"
#include "server/agent/system/threads.h"
#include "server/model/storage/qgroups.h"
#include <btrfsutil.h>
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <glob.h>
#include <linux/btrfs.h>
#include <linux/btrfs_tree.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <unistd.h>

enum { WATCH_INTERVAL_MS = 5000, ATTRIBUTE_BYTES_MAX = 64 };

/* With a volume's ID, this names the quota group of level 1 that it shares with its nested subvolumes, if any. */
constexpr uint64_t SHARED_GROUP = UINT64_C(1) << 48;

static int enable_quotas(int fd, struct error *err)
{
    struct btrfs_ioctl_quota_ctl_args args = {.cmd = BTRFS_QUOTA_CTL_ENABLE};
    if (ioctl(fd, BTRFS_IOC_QUOTA_CTL, &args) < 0)
        return error_errno(err, errno, "Failed to enable quotas");
    if (ioctl(fd, BTRFS_IOC_QUOTA_RESCAN_WAIT) < 0) /* wait until existing data has been counted */
        return error_errno(err, errno, "Failed to scan the pool for quotas");
    return STATUS_OK;
}

int btrfs__limit(const char *path, int64_t bytes, struct error *err)
{
    uint64_t id;
    int status = STATUS_OK, fd = open(path, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (fd < 0)
        return error_errno(err, errno, "Failed to open %s", path);
    enum btrfs_util_error code = btrfs_util_subvolume_id_fd(fd, &id);
    if (code)
        status = btrfs__error(code, "set the volume's quota", err);
    else if (qgroup_set_limit(fd, id, bytes) < 0 && bytes) { /* if quotas are off, there is no limit to remove */
        status = enable_quotas(fd, err);
        if (!status && qgroup_set_limit(fd, id, bytes) < 0)
            status = error_errno(err, errno, "Failed to set the volume's quota");
    }
    if (status == STATUS_OK) {
        (void)qgroup_set_limit(fd, SHARED_GROUP | id, bytes); /* most volumes have none */
    }
    close(fd);
    return status;
}

/* Returns -1 after a failure. */
static int open_subvolume(const char *path, uint64_t *id)
{
    const int fd = open(path, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (fd >= 0 && btrfs_util_subvolume_id_fd(fd, id) != BTRFS_UTIL_OK) {
        close(fd);
        return -1;
    }
    return fd;
}

/* The figure dates from the last commit of the file system, at most 30 s ago. */
int64_t btrfs__used(const char *path)
{
    uint64_t id = 0;
    AUTO(close_descriptor) const int fd = open_subvolume(path, &id);
    if (fd < 0) {
        return -1;
    }
    const int64_t own = qgroup_used(fd, id), shared = qgroup_used(fd, SHARED_GROUP | id);
    return shared > own ? shared : own;
}

int64_t btrfs__quota(const char *path)
{
    uint64_t id = 0;
    AUTO(close_descriptor) const int fd = open_subvolume(path, &id);
    return fd < 0
               ? -1
               : qgroup_read_item(fd, id, BTRFS_QGROUP_LIMIT_KEY, offsetof(struct btrfs_qgroup_limit_item, max_rfer));
}

/* ---- inconsistent quotas ----
 * Linux 6.1 and later stop counting usage, and so stop enforcing limits, once they mark the quotas as inconsistent.
 * Removing a large volume or a stale quota group can cause that, and only a rescan ends it. */

/* Whether a sysfs attribute of the quota groups is not 0. `uuid` and `name` may contain wildcards. */
static bool any_attribute_set(const char *uuid, const char *name)
{
    char *pattern = xasprintf("/sys/fs/btrfs/%s/qgroups/%s", uuid, name);
    bool set = false;
    glob_t found;
    if (glob(pattern, GLOB_NOSORT, NULL, &found) == 0) {
        for (size_t i = 0; i < found.gl_pathc && !set; i++) {
            struct buf text = {0};
            set = file_read(found.gl_pathv[i], ATTRIBUTE_BYTES_MAX, &text, ERROR_IGNORED) == STATUS_OK &&
                  text.len > 0 && text.data[0] != '0';
            buf_free(&text);
        }
        globfree(&found);
    }
    free(pattern);
    return set;
}

/* Returns NULL if the directory is not on btrfs. The caller frees the result. */
static char *file_system_uuid(int fd)
{
    struct btrfs_ioctl_fs_info_args info = {0};
    struct buf text = {0};
    if (ioctl(fd, BTRFS_IOC_FS_INFO, &info) < 0) {
        return NULL;
    }
    for (size_t i = 0; i < sizeof info.fsid; i++) {
        buf_printf(&text, "%s%02x", i == 4 || i == 6 || i == 8 || i == 10 ? "-" : "", info.fsid[i]);
    }
    return buf_take(&text);
}

void btrfs__repair_quotas(const char *folder, bool only_with_limits)
{
    const int fd = open(folder, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (fd < 0) {
        return;
    }
    char *uuid = file_system_uuid(fd);
    struct btrfs_ioctl_quota_rescan_args args = {0};
    if (uuid != NULL && any_attribute_set(uuid, "inconsistent") &&
        (!only_with_limits || any_attribute_set(uuid, "*/max_referenced"))) {
        if (ioctl(fd, BTRFS_IOC_QUOTA_RESCAN, &args) == 0) {
            log_info("pool.quotas", "path=%s text=\"the quotas are inconsistent, and usage is counted again\"", folder);
        } else if (errno != EINPROGRESS) {
            log_warn("pool.quotas", "path=%s text=\"size limits are not enforced: the rescan failed: %s\"", folder,
                     strerror(errno));
        }
    }
    free(uuid);
    close(fd);
}

/* ---- nested subvolumes ----
 * Each has a quota group of its own, so the volume's limit does not apply to it. */

/* Calls `visit` for the subvolume `top` and those in it, until one returns false. Returns whether all succeeded. */
static bool visit_subvolumes(int fd, uint64_t top, bool (*visit)(int fd, uint64_t id, void *ud), void *ud)
{
    struct btrfs_util_subvolume_iterator *list = NULL;
    if (btrfs_util_create_subvolume_iterator_fd(fd, top, 0, &list) != BTRFS_UTIL_OK) {
        return false;
    }
    enum btrfs_util_error code = BTRFS_UTIL_OK;
    for (uint64_t id = top; code == BTRFS_UTIL_OK && visit(fd, id, ud);) {
        code = btrfs_util_subvolume_iterator_next(list, NULL, &id);
    }
    const int why = errno;
    btrfs_util_destroy_subvolume_iterator(list);
    errno = why;
    return code == BTRFS_UTIL_ERROR_STOP_ITERATION;
}

static bool add_used(int fd, uint64_t id, void *ud)
{
    const int64_t used = qgroup_used(fd, id);
    *(int64_t *)ud += used;
    return used >= 0;
}

int64_t btrfs__used_nested(const char *path)
{
    uint64_t id = 0;
    int64_t bytes = 0;
    AUTO(close_descriptor) const int fd = open_subvolume(path, &id);
    if (fd < 0 || syncfs(fd) < 0) {
        return -1;
    }
    AUTO(free_memory) char *uuid = file_system_uuid(fd);
    const bool is_counted = uuid != NULL && !any_attribute_set(uuid, "inconsistent");
    return is_counted && visit_subvolumes(fd, id, add_used, &bytes) ? bytes : -1;
}

struct joining {
    uint64_t group;
    bool needs_rescan;
};

static bool join_group(int fd, uint64_t id, void *ud)
{
    struct joining *in = ud;
    struct btrfs_ioctl_qgroup_assign_args args = {.assign = 1, .src = id, .dst = in->group};
    const int result = ioctl(fd, BTRFS_IOC_QGROUP_ASSIGN, &args);
    in->needs_rescan = in->needs_rescan || result > 0;
    return result >= 0 || errno == EEXIST;
}

int btrfs__confine(const char *path, struct error *err)
{
    const int64_t limit = btrfs__has_inner(path) ? btrfs__quota(path) : 0;
    uint64_t id = 0;
    if (limit <= 0) {
        return STATUS_OK;
    }
    AUTO(close_descriptor) const int fd = open_subvolume(path, &id);
    struct joining in = {.group = SHARED_GROUP | id};
    struct btrfs_ioctl_qgroup_create_args group = {.create = 1, .qgroupid = in.group};
    if (fd < 0 || (ioctl(fd, BTRFS_IOC_QGROUP_CREATE, &group) < 0 && errno != EEXIST) ||
        !visit_subvolumes(fd, id, join_group, &in) || qgroup_set_limit(fd, in.group, limit) < 0) {
        return error_errno(err, errno, "Failed to limit the subvolumes in the volume");
    }
    if (in.needs_rescan) { /* they share data with a snapshot */
        btrfs__repair_quotas(path, false);
        (void)ioctl(fd, BTRFS_IOC_QUOTA_RESCAN_WAIT); /* the watch repeats a rescan that fails */
    }
    return STATUS_OK;
}

static atomic_bool repairing;

static void repair_pools(struct host *host, void *arg)
{
    char *pools = xasprintf("%s/storage-pools", host->state_dir);
    DIR *dir = opendir(pools);
    for (struct dirent *entry; dir != NULL && (entry = readdir(dir)) != NULL;) {
        if (host__name_ok(entry->d_name)) {
            char *folder = xasprintf("%s/%s", pools, entry->d_name);
            btrfs__repair_quotas(folder, true);
            free(folder);
        }
    }
    if (dir != NULL) {
        closedir(dir);
    }
    free(pools);
    repairing = false;
}

void btrfs__watch_quotas(struct host *host)
{
    static _Atomic int64_t next_ms;
    const int64_t now = time_mono_ms();
    if (now < next_ms) {
        return;
    }
    next_ms = now + WATCH_INTERVAL_MS;
    /* Starting a rescan waits for the disk, so it needs a thread. */
    if (any_attribute_set("*", "inconsistent") && !atomic_exchange(&repairing, true) &&
        host__thread(host, repair_pools, NULL, ERROR_IGNORED) != STATUS_OK) {
        repairing = false;
    }
}
