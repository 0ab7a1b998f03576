/* See backup_bases.h. Except on Ceph, a base is a clone in the directory of snapshots (bases.h). */
#include "backup_bases.h"

#include "bases.h"
#include "proto/core/cleanup.h"
#include "server/agent/storage/drivers/ceph_backup_base.h"
#include "server/agent/storage/drivers/path_lock.h"
#include "server/agent/storage/drivers/zfs.h"
#include "server/model/unchanged.h"
#include "volumes.h"
#include <dirent.h>
#include <fcntl.h>
#include <string.h>
#include <sys/stat.h>

#define BASE_MARK VOLUME_MARKS "backup-base" /* has the description of the state */

enum {
    AGE_S_MAX = 35 * 24 * 3600, /* longer than a monthly schedule pauses */
    TIDY_MS = 3600 * 1000,
    TIDY_FULL_MS = 50 * 1000, /* the leader checks a pool each minute */
};

static bool has_driver(const struct pool *pool, const char *name)
{
    return str_eq(pool->driver->name, name);
}

static bool is_in_snapshots(const struct pool *pool, const char *path)
{
    AUTO(free_memory)
    char *directory =
        xasprintf("%s/%s/", pool->folder, volumes__folder(COVEY__INTERNAL__V1__VOLUME_KIND__VOLUME_SNAPSHOT));
    return str_prefix(path, directory);
}

/* ---- descriptions ---- */

static json_t *describe_dataset(const char *volume)
{
    AUTO(free_memory) char *snapshot = zfs__content_of(volume), *disk = xasprintf("%s/" VOLUME_DISK, volume);
    struct statx info = {0};
    if (snapshot == NULL || statx(AT_FDCWD, disk, AT_SYMLINK_NOFOLLOW, STATX_INO | STATX_BTIME, &info) < 0) {
        return NULL;
    }
    const struct timespec born = {info.stx_btime.tv_sec, info.stx_btime.tv_nsec};
    return json_pack("{s:s, s:s, s:I, s:I}", "kind", "zfs", "snapshot", snapshot, "inode", (json_int_t)info.stx_ino,
                     "born_ns", (json_int_t)unchanged_time_ns(born));
}

static json_t *describe_local(const struct pool *pool, const char *volume)
{
    if (has_driver(pool, "zfs")) {
        return describe_dataset(volume);
    }
    const bool shares_extents = (has_driver(pool, "btrfs") || has_driver(pool, "dir")) && pool__clones(pool);
    return shares_extents ? json_pack("{s:s, s:s}", "kind", "extents", "volume", volume) : NULL;
}

json_t *backup_bases__describe_view(const struct backup_disk *disk)
{
    if (!is_in_snapshots(disk->pool, disk->view)) {
        return NULL;
    }
    return has_driver(disk->pool, "ceph") ? ceph_backup_base__describe_view(disk->view)
                                          : describe_local(disk->pool, disk->view);
}

json_t *backup_bases__describe_snapshot(const struct backup_disk *disk, const json_t *view, const char *snapshot)
{
    return has_driver(disk->pool, "ceph") ? ceph_backup_base__describe_snapshot(snapshot, view)
                                          : describe_local(disk->pool, snapshot);
}

/* The name of a ZFS snapshot changes when another dataset takes it over. */
static json_t *describe_kept(const struct pool *pool, const char *path)
{
    AUTO(free_memory) char *mark = xasprintf("%s/" BASE_MARK, path);
    json_t *state = json_load_file(mark, 0, NULL);
    if (state != NULL && has_driver(pool, "zfs")) {
        AUTO(free_memory) char *snapshot = zfs__content_of(path);
        json_object_set_new(state, "snapshot", json_string(snapshot != NULL ? snapshot : ""));
    } else if (state != NULL) {
        json_object_update_new(state, json_pack("{s:s, s:s}", "volume", path, "mark", BASE_MARK));
    }
    return state;
}

json_t *backup_bases__describe_base(const struct backup_disk *disk, const json_t *view)
{
    if (view == NULL) {
        return NULL;
    }
    if (has_driver(disk->pool, "ceph")) {
        return ceph_backup_base__describe_base(disk->pool, view);
    }
    AUTO(free_memory) char *path = bases__path(disk->pool->folder, BASE_BACKUP, disk->owner);
    struct path_lock lock; /* the mark and the ZFS snapshot must belong to one base */
    path_lock__take(&lock, disk->owner);
    json_t *state = describe_kept(disk->pool, path);
    path_lock__release(&lock);
    return state;
}

/* ---- keeping ---- */

static int write_mark(const char *base, const json_t *view, const char *id, struct error *err)
{
    json_t *state = json_deep_copy(view);
    json_object_set_new(state, "id", json_string(id));
    AUTO(free_memory) char *text = json_dumps(state, JSON_COMPACT), *mark = xasprintf("%s/" BASE_MARK, base);
    json_decref(state);
    return file_write_atomic(mark, text, strlen(text), 0600, err);
}

/* On ZFS, only the snapshot from which the view was cloned is an ancestor of the volume's later states. */
static int clone_view(const struct backup_disk *disk, const char *to, struct error *err)
{
    const struct storage_driver *driver = disk->pool->driver;
    return has_driver(disk->pool, "zfs") ? driver->stream_snapshot(disk->view, to, err)
                                         : driver->volume_clone(disk->pool, disk->view, to, err);
}

static int replace_base(const struct backup_disk *disk, const char *unfinished, struct error *err)
{
    const struct pool *pool = disk->pool;
    AUTO(free_memory) char *path = bases__path(pool->folder, BASE_BACKUP, disk->owner);
    struct path_lock lock;
    path_lock__take(&lock, disk->owner);
    int status = volumes__drop(pool->host, path, err);
    if (status == STATUS_OK) {
        status = bases__keep(pool->host, pool->folder, BASE_BACKUP, disk->owner, unfinished, err);
    }
    path_lock__release(&lock);
    return status;
}

int backup_bases__keep(const struct backup_disk *disk, const json_t *view, const char *id, struct error *err)
{
    if (has_driver(disk->pool, "ceph")) {
        return ceph_backup_base__keep(disk->pool, view, id, err);
    }
    AUTO(free_memory)
    char *unfinished = xasprintf("%s/%s/" VOLUME_UNFINISHED "backup-%s", disk->pool->folder,
                                 volumes__folder(COVEY__INTERNAL__V1__VOLUME_KIND__VOLUME_SNAPSHOT), id);
    if (clone_view(disk, unfinished, err) == STATUS_OK && write_mark(unfinished, view, id, err) == STATUS_OK &&
        replace_base(disk, unfinished, err) == STATUS_OK) {
        return STATUS_OK;
    }
    if (volumes__drop(disk->pool->host, unfinished, ERROR_IGNORED) != STATUS_OK) {
        log_warn("volume.clean", "path=%s", unfinished); /* the next start removes it */
    }
    return (int)err->code;
}

/* ---- tidying ---- */

static int drop_if_older(const struct pool *pool, const char *owner, int64_t limit_s, struct error *err)
{
    AUTO(free_memory) char *path = bases__path(pool->folder, BASE_BACKUP, owner);
    AUTO(free_memory) char *mark = xasprintf("%s/" BASE_MARK, path);
    struct stat st;
    if (lstat(mark, &st) == 0 && st.st_mtime >= limit_s) {
        return STATUS_OK;
    }
    struct path_lock lock;
    path_lock__take(&lock, owner);
    const int status = volumes__drop(pool->host, path, err);
    path_lock__release(&lock);
    return status;
}

static int drop_older(const struct pool *pool, int64_t limit_s, struct error *err)
{
    AUTO(free_memory)
    char *path = xasprintf("%s/%s", pool->folder, volumes__folder(COVEY__INTERNAL__V1__VOLUME_KIND__VOLUME_SNAPSHOT));
    DIR *directory = opendir(path);
    if (directory == NULL) {
        return errno == ENOENT ? STATUS_OK : error_errno(err, errno, "Failed to list %s", path);
    }
    int status = STATUS_OK;
    for (const struct dirent *entry; status == STATUS_OK && (entry = readdir(directory)) != NULL;) {
        const char *owner = entry->d_type != DT_LNK ? bases__owner(entry->d_name, BASE_BACKUP) : NULL;
        status = owner != NULL ? drop_if_older(pool, owner, limit_s, err) : STATUS_OK;
    }
    closedir(directory);
    return status;
}

static bool is_due(const char *pool, int64_t interval_ms)
{
    static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER; /* protects `tidied` */
    static json_t *tidied;                                   /* the times, by the names of the pools */
    pthread_mutex_lock(&lock);
    if (tidied == NULL) {
        tidied = json_object();
    }
    const json_t *last = json_object_get(tidied, pool);
    const bool due = last == NULL || time_mono_ms() - json_integer_value(last) >= interval_ms;
    if (due) {
        json_object_set_new(tidied, pool, json_integer(time_mono_ms()));
    }
    pthread_mutex_unlock(&lock);
    return due;
}

void backup_bases__tidy(struct host *host, const PoolSpec *spec, bool is_full)
{
    const int64_t limit_s = is_full ? INT64_MAX : time(NULL) - AGE_S_MAX;
    struct error err = ERROR_INIT;
    struct pool pool;
    if (!is_due(spec->name, is_full ? TIDY_FULL_MS : TIDY_MS)) {
        return;
    }
    int status = pool__open(host, spec, &pool, &err);
    if (status == STATUS_OK && has_driver(&pool, "ceph")) {
        status = ceph_backup_base__drop_older(&pool, limit_s, &err);
    } else if (status == STATUS_OK && !pool.driver->shared) {
        status = drop_older(&pool, limit_s, &err);
    }
    if (status != STATUS_OK) {
        log_warn("backup.base", "pool=%s error=\"%s\"", spec->name, err.text);
    }
    pool__close(&pool);
}
