/* The `nfs` driver: custom volumes are directories of an NFS export; see nfs.h. It has no size limits, and its
 * snapshots are copies. Any thread; blocks on the network. */
#include "nfs.h"

#include "path_lock.h"
#include "server/agent/system/host_context.h"
#include "server/model/storage/nfs_rules.h"
#include "sizes.h"
#include <errno.h>
#include <fcntl.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#define INSTEAD                                                                                                        \
    "; without that, volumes can only have an existing directory (" VOLUME_DIRECTORY_KEY                               \
    "), and a copy or restore needs another pool"

enum {
    REQUEST_MS = 10 * 1000, /* a NAS may have to wake its disks */
    REQUEST_AGAIN_MS = 3 * 1000,
    SPACE_MS = 5 * 1000,
    SPACE_AGAIN_MS = 1000,
    CREATE_MS = 2 * NFS_MOUNT_MS + REQUEST_MS,
};

/* ---- the pool's directory in the export ---- */

static int refuse_export(struct share *fs, int reason, struct error *err)
{
    if (reason == EROFS) {
        return error_set(err, STATUS_FAILED_PRECONDITION,
                         "The export %.300s is read-only: allow writes on the server" INSTEAD, nfs__source(fs));
    }
    if (reason == EACCES || reason == EPERM || reason == EINVAL) {
        return error_set(err, STATUS_FAILED_PRECONDITION,
                         "The export %.300s does not let root set the owners of files: export it with no_root_squash "
                         "and numeric IDs" INSTEAD,
                         nfs__source(fs));
    }
    error_errno(err, reason, "Failed to write to the export %.300s", nfs__source(fs));
    err->code = reason == ENOENT ? STATUS_FAILED_PRECONDITION : err->code; /* no volume is missing */
    return (int)err->code;
}

/* Returns 0 or an errno. Some servers accept any owner, and keep their own. */
static int try_owner(const struct pool *pool, struct share *fs)
{
    const char *path = arena_printf(&fs->arena, "%s/probe-%s", fs->root, fs->member);
    const uid_t uid = (uid_t)pool->host->map.uid;
    const gid_t gid = (gid_t)pool->host->map.gid;
    struct statx info = {0};
    if (mkdir(path, 0700) != 0 && errno != EEXIST) {
        return errno;
    }
    int reason = EPERM;
    if (chown(path, uid, gid) != 0 || statx(AT_FDCWD, path, AT_STATX_FORCE_SYNC, STATX_UID | STATX_GID, &info) != 0) {
        reason = errno;
    } else if (info.stx_uid == uid && info.stx_gid == gid) {
        reason = 0;
    }
    (void)rmdir(path); /* the next probe takes it over */
    return reason;
}

static int claim_root(const struct pool *pool, struct share *fs, struct error *err)
{
    const char *link = share__path(fs, SHARE_OWNER, NULL);
    share__refresh(fs, fs->root);
    const int reason = mkdir(fs->root, 0700) != 0 && errno != EEXIST ? errno : try_owner(pool, fs);
    if (reason != 0) {
        (void)rmdir(fs->root); /* only if it is empty */
        return refuse_export(fs, reason, err);
    }
    if (symlink(share__pool_id(pool), link) != 0 && errno != EEXIST) {
        return refuse_export(fs, errno, err);
    }
    if (!str_eq(share__read_owner(fs), share__pool_id(pool))) {
        const char *root = fs->root + strlen(fs->mount) + 1;
        return error_set(err, STATUS_FAILED_PRECONDITION,
                         "The directory %s in %.300s belongs to another storage pool of that name; if that pool no "
                         "longer exists, delete the link %s/" SHARE_OWNER " on the server",
                         root, nfs__source(fs), root);
    }
    return share__create_directories(fs, err);
}

/* The export's options can change at any time, so each creation tests them. */
static int prepare_root(const struct pool *pool, struct share *fs, struct error *err)
{
    struct path_lock lock;
    path_lock__take(&lock, fs->root);
    const int status = claim_root(pool, fs, err);
    path_lock__release(&lock);
    return status;
}

/* ---- existing directories ---- */

static int refuse_directory(struct share *fs, const char *path, int reason, struct error *err)
{
    const char *text = reason == ENOENT                       ? "does not exist"
                       : reason == ENOTDIR || reason == ELOOP ? "is no directory, or its path has a symbolic link"
                                                              : NULL;
    if (text == NULL) {
        text = arena_printf(&fs->arena, "cannot be opened: %s", strerrordesc_np(reason));
    }
    return error_set(err, STATUS_FAILED_PRECONDITION, "The directory \"%.300s\" in %.300s %s", path, nfs__source(fs),
                     text);
}

/* A link could lead out of the export, or to the volumes that covey has created. */
static int open_existing(struct share *fs, const char *path, struct error *err)
{
    enum { FLAGS = O_PATH | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC };
    if (nfs_directory_check(path, err) != STATUS_OK) {
        return -1;
    }
    char *rest = str_eq(path, ".") ? NULL : arena_strdup(&fs->arena, path);
    int fd = open(fs->mount, FLAGS), reason = errno;
    while (fd >= 0 && rest != NULL) {
        struct statx unused;
        (void)statx(fd, "", AT_EMPTY_PATH | AT_STATX_FORCE_SYNC, STATX_BASIC_STATS, &unused); /* see share__refresh() */
        const int next = openat(fd, strsep(&rest, "/"), FLAGS);
        reason = errno;
        close(fd);
        fd = next;
    }
    if (fd < 0) {
        (void)refuse_directory(fs, path, reason, err);
    }
    return fd;
}

const struct share_kind share_nfs = {
    .settings_file = ".covey-nfs",
    .root_prefix = NFS_ROOT_PREFIX,
    .wait = {.limit_ms = REQUEST_MS, .again_ms = REQUEST_AGAIN_MS, .may_mount = true},
    .caches_names = true,
    .configure = nfs__configure,
    .pack = nfs__pack,
    .unpack = nfs__unpack,
    .check = nfs__check,
    .report_silence = nfs__report_silence,
    .detach_last = nfs__detach,
    .prepare = prepare_root,
    .open_existing = open_existing,
};

/* ---- pools ---- */

/* A host can join the cluster during an outage of the server. */
static int create_pool(const struct pool *pool, struct pool_answer answer[POOL_ANSWER_KEYS], struct error *err)
{
    const struct share_wait wait = {.limit_ms = CREATE_MS, .again_ms = CREATE_MS, .may_mount = true};
    struct share fs;
    int status = share__from_pool(pool, &fs, err);
    if (status == STATUS_OK && pools__key(pool->spec, POOL_MOUNT_LATER) == NULL) {
        status = share__check(&fs, pool->host, wait, NULL, err);
    }
    share__close(&fs);
    return status;
}

int nfs__abandon_if_silent(const struct pool *pool, struct error *err)
{
    if (!str_eq(pool->driver->name, "nfs")) {
        return STATUS_OK;
    }
    struct share fs;
    struct error why = ERROR_INIT;
    int status = share__from_pool(pool, &fs, err);
    if (status == STATUS_OK && share__connect(&fs, pool->host, &why) != STATUS_OK) {
        log_warn("pool.remove", "pool=%s text=\"%s; the data of deleted volumes may stay there\"", pool->spec->name,
                 why.text);
        status = share__visit_stubs(&fs, share__remove_stub, err);
    }
    share__close(&fs);
    return status;
}

/* A member that leaves the cluster does this too. The next volume then creates the directories again. */
static int release_root(const struct pool *pool, struct share *fs, struct error *err)
{
    if (share__connect(fs, pool->host, ERROR_IGNORED) != STATUS_OK ||
        !str_eq(share__read_owner(fs), share__pool_id(pool))) {
        return STATUS_OK;
    }
    if (share__release_directories(fs, err) != STATUS_OK) {
        return (int)err->code;
    }
    (void)rmdir(fs->root); /* only if it is empty */
    return STATUS_OK;
}

static int remove_pool(const struct pool *pool, struct error *err)
{
    struct share fs;
    const bool removed = (share__from_directory(pool->folder, &fs, ERROR_IGNORED) != STATUS_OK ||
                          release_root(pool, &fs, err) == STATUS_OK) &&
                         nfs__forget_mount(&fs, err) == STATUS_OK && share__remove_local(&fs, err) == STATUS_OK;
    share__close(&fs);
    return removed ? STATUS_OK : (int)err->code;
}

/* What a dead member has left must not delay its removal. */
static int update_pool(const struct pool *pool, struct error *err)
{
    const char *member = share__removed_member(pool);
    if (member == NULL) {
        return STATUS_OK;
    }
    struct share fs;
    struct error why = ERROR_INIT;
    if (share__from_pool(pool, &fs, &why) != STATUS_OK || share__connect(&fs, pool->host, &why) != STATUS_OK ||
        (str_eq(share__read_owner(&fs), share__pool_id(pool)) &&
         share__adopt_work(pool, &fs, member, &why) != STATUS_OK)) {
        log_warn("pool.update", "pool=%s text=\"%s\"", pool->spec->name, why.text);
    }
    share__close(&fs);
    return STATUS_OK;
}

static int measure_space(const struct pool *pool, int64_t *used, int64_t *total, struct error *err)
{
    const struct share_wait wait = {.limit_ms = SPACE_MS, .again_ms = SPACE_AGAIN_MS, .may_mount = true};
    struct share_space space = {0};
    struct share fs;
    const int status = share__from_pool(pool, &fs, err) == STATUS_OK ? share__check(&fs, pool->host, wait, &space, err)
                                                                     : (int)err->code;
    *used = space.used;
    *total = space.total;
    share__close(&fs);
    return status;
}

/* Neither reaches the server, so they are safe for the code that visits all volumes. */
static int64_t unknown_usage(const char *path)
{
    return -1;
}

static int64_t no_limit(const char *path)
{
    return 0;
}

const struct storage_driver driver_nfs = {
    .name = "nfs",
    .shared = true,
    .concurrent = true,
    .usable = nfs__usable,
    .folder = pool_dir__default_for,
    .create = create_pool,
    .remove = remove_pool,
    .update = update_pool,
    .space = measure_space,
    .volume_make = share__create_volume,
    .volume_remove = share__remove_volume,
    .volume_used = unknown_usage,
    .volume_sizes = nfs__volume_sizes,
    .volume_limit = no_limit,
    .volume_open_disk = disk_file__open,
    .volume_share = share__publish_volume,
    .volume_unshare = share__withdraw_volume,
    .volume_forget = share__forget_volume,
    .volume_find = share__find_volume,
    .volume_list = share__list_volumes,
    .volume_release = share__release_volume,
    .volume_unlock = share__unlock_volume,
};
