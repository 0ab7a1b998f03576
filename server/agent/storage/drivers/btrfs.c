/* The `btrfs` driver: each volume is a subvolume. Snapshots and clones include nested subvolumes, share their data and
 * take constant time. Any thread. */
#include "btrfs.h"
#include "mirrors.h"

#include "btrfs_locks.h"
#include "layout.h"
#include "server/agent/system/kernel_modules.h"
#include "server/agent/system/limits.h"
#include "server/agent/system/tools.h"
#include "sizes.h"
#include <btrfsutil.h>
#include <errno.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#define STAGED_CLONE ".staged-clone"

enum { VERSION_BYTES_MAX = 4096, FILESYSTEMS_BYTES_MAX = 64 << 10 };

static bool kernel_has_btrfs(void)
{
    struct buf list = {0};
    bool known = file_read("/proc/filesystems", FILESYSTEMS_BYTES_MAX, &list, ERROR_IGNORED) == STATUS_OK &&
                 list.data && strstr(list.data, "\tbtrfs\n");
    buf_free(&list);
    return known || kernel_modules_need("btrfs", false, ERROR_IGNORED) == STATUS_OK;
}

static int check_usable(char **version, struct error *err)
{
    static const char *const command[] = {"btrfs", "--version", NULL};
    struct buf text = {0};
    struct error why = ERROR_INIT;
    if (!kernel_has_btrfs())
        return error_set(err, STATUS_FAILED_PRECONDITION,
                         "Storage driver \"btrfs\" is not available on this host: the kernel lacks btrfs");
    if (tool__run_for(command, NULL, &text, HELPER_QUICK_MS_MAX, &why))
        return error_set(err, STATUS_FAILED_PRECONDITION,
                         "Storage driver \"btrfs\" is not available on this host: the program \"btrfs\" (package "
                         "btrfs-progs) does not run");
    const char *number = text.data ? strstr(text.data, " v") : NULL;
    if (version)
        *version = number ? xasprintf("%.*s", (int)strcspn(number + 2, " \n"), number + 2) : xstrdup("");
    buf_free(&text);
    return STATUS_OK;
}

int btrfs__error(int code, const char *what, struct error *err)
{
    return error_errno(err, errno, "Failed to %s: %s", what, btrfs_util_strerror((enum btrfs_util_error)code));
}

static int create_volume(const struct pool *pool, const char *path, int64_t bytes, struct error *err)
{
    enum btrfs_util_error code = btrfs_util_create_subvolume(path, 0, NULL, NULL);
    if (code)
        return btrfs__error(code, "create the volume", err);
    return chmod(path, 0700) < 0 ? error_errno(err, errno, "Failed to set the mode of %s", path) : STATUS_OK;
}

static int clone_in_place(const struct pool *pool, const char *from, const char *to, struct error *err)
{
    bool has_inner = btrfs__has_inner(from);
    enum btrfs_util_error code =
        btrfs_util_create_snapshot(from, to, has_inner ? BTRFS_UTIL_CREATE_SNAPSHOT_RECURSIVE : 0, NULL, NULL);
    if (code)
        return btrfs__error(code, "clone the volume", err);
    int status = btrfs__limit(to, 0, err); /* the clone has inherited the original's limit */
    return !status && has_inner ? btrfs__copy_read_only(from, to, true, err) : status;
}

static int open_clone(const char *from, const char *clone, bool open, struct error *err)
{
    return btrfs__has_inner(from) ? btrfs__copy_read_only(from, clone, !open, err) : STATUS_OK;
}

static int remove_subvolume(const char *path, struct error *err)
{
    enum btrfs_util_error code = btrfs_util_is_subvolume(path);
    if (code == BTRFS_UTIL_ERROR_NOT_BTRFS || code == BTRFS_UTIL_ERROR_NOT_SUBVOLUME)
        return error_set(err, STATUS_UNIMPLEMENTED, "%s is not a subvolume", path);
    if (code && errno == ENOENT)
        return STATUS_OK;
    /* read-only subvolumes would keep their children */
    if (!code && btrfs__has_inner(path) && btrfs__copy_read_only(path, path, false, err))
        return err->code;
    if (!code)
        code = btrfs_util_delete_subvolume(path, BTRFS_UTIL_DELETE_SUBVOLUME_RECURSIVE);
    return code && errno != ENOENT ? btrfs__error(code, "remove a volume", err) : STATUS_OK;
}

static int remove_staged_clone(const char *directory, struct error *err)
{
    char *staged = xasprintf("%s/" STAGED_CLONE, directory);
    const int status = btrfs_util_is_subvolume(staged) == BTRFS_UTIL_OK ? remove_subvolume(staged, err) : STATUS_OK;
    free(staged);
    return status;
}

/* The kernel locks a snapshot's parent directory until the commit, so only snapshots in different directories can share
 * one. The next start removes a leftover directory by its prefix. */
static int clone_volume(const struct pool *pool, const char *from, const char *to, struct error *err)
{
    if (!str_prefix(strrchr(to, '/') + 1, VOLUME_UNFINISHED)) {
        return clone_in_place(pool, from, to, err);
    }
    char *directory = xasprintf("%s-staging", to), *staged = xasprintf("%s/" STAGED_CLONE, directory);
    int status = pool_dir__create_volume(directory, err);
    if (status == STATUS_OK) {
        status = clone_in_place(pool, from, staged, err);
    }
    if (status == STATUS_OK && rename(staged, to) < 0) {
        status = error_errno(err, errno, "Failed to rename the clone");
    }
    if (rmdir(directory) < 0 && errno != ENOENT &&
        pool->drop_volume(pool->host, directory, ERROR_IGNORED) != STATUS_OK) {
        log_warn("volume.clean", "path=%s", directory);
    }
    free(directory);
    free(staged);
    return status;
}

/* Removals are serialized. Otherwise ENOENT for a nested subvolume that another thread has just removed would be
 * mistaken for the whole volume being gone. */
static int remove_volume(struct host *host, const char *path, struct error *err)
{
    static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
    pthread_mutex_lock(&lock);
    const int status = remove_staged_clone(path, err) == STATUS_OK ? remove_subvolume(path, err) : (int)err->code;
    pthread_mutex_unlock(&lock);
    return status;
}

/* A sync wakes the kernel's cleaner, and releases the space that it has freed so far. */
static bool reclaim_space(const struct pool *pool)
{
    uint64_t *ids = NULL;
    size_t count = 0;
    if (btrfs_util_deleted_subvolumes(pool->folder, &ids, &count) != BTRFS_UTIL_OK) {
        return false;
    }
    free(ids);
    return btrfs_util_sync(pool->folder) == BTRFS_UTIL_OK && count > 0;
}

const struct storage_driver driver_btrfs = {
    .name = "btrfs",
    .cheap_snapshots = true,
    .usable = check_usable,
    .folder = btrfs__folder,
    .create = btrfs__create,
    .mount = btrfs__mount,
    .remove = btrfs__remove,
    .update = btrfs__update,
    .space = btrfs_measure_space,
    .reclaim = reclaim_space,
    .tick = btrfs__watch_quotas,
    .volume_make = create_volume,
    .volume_clone = clone_volume,
    .volume_open = open_clone,
    .volume_needs_freeze = btrfs__has_inner,
    .volume_equals_clone = btrfs__equals_clone,
    .volume_was_modified = btrfs__was_modified,
    .volume_remove = remove_volume,
    .volume_resize = btrfs__limit,
    .volume_used = btrfs__used,
    .volume_generation = btrfs__generation,
    .volume_count = btrfs__count,
    .volume_limit = btrfs__quota,
    .volume_used_nested = btrfs__used_nested,
    .volume_confine = btrfs__confine,
    .volume_open_disk = disk_file__open,
    .stream_snapshot = btrfs__snapshot_to_send,
    .stream_related = btrfs__related,
    .stream_same_ancestor = btrfs__same_ancestor,
    .stream_send = btrfs__send,
    .stream_receive = btrfs__receive_unlocking,
    .stream_identity = btrfs__identity,
    .stream_adopt = btrfs__adopt,
    .stream_list_flags = btrfs__list_flags,
    .stream_set_flags = btrfs__set_flags,
    .inner_list = btrfs__inner_list,
    .inner_make = btrfs__inner_make,
    .inner_lock = btrfs__inner_lock,
};
