/* See volumes.h. */
#include "volumes.h"

#include "bases.h"
#include "deltas.h"
#include "empty_root.h"
#include "image_volumes.h"
#include "limit_margin.h"
#include "links.h"
#include "machine_volume.h"
#include "place_marks.h"
#include "proto/core/cleanup.h"
#include "proto/core/fnv.h"
#include "removal.h"
#include "server/agent/storage/drivers/path_lock.h"
#include "server/agent/storage/drivers/raw_images.h"
#include "server/agent/storage/drivers/xfs_reserve.h"
#include "server/agent/system/files.h"
#include "server/model/instances/instance_type.h"
#include "spares.h"
#include "volume_quota.h"
#include "volume_sizes.h"
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

enum {
    MARK_BYTES_MAX = 4096,
    REMOVED_MAX = 16384,         /* more than a cluster removes while a former leader is stalled */
    REPLACE_WAIT_MS = 10 * 1000, /* for a cancelled backup to end, or the snapshot of a scheduled one */
    READ_POLL_MS = 50,
};

#define UNREACHED_LIMIT (INT64_C(1) << 50)

/* ---- creating ---- */

enum volume_owner volumes__owner(const char *path, const char *uuid)
{
    char *mark = xasprintf("%s/" VOLUME_OWNER_MARK, path);
    struct buf text = {0};
    bool known = !str_empty(uuid) && file_read(mark, MARK_BYTES_MAX, &text, ERROR_IGNORED) == STATUS_OK;
    enum volume_owner owner = !known ? OWNER_UNKNOWN : str_eq(text.data, uuid) ? OWNER_SAME : OWNER_OTHER;
    buf_free(&text);
    free(mark);
    return owner;
}

static char *temporary_path(const char *path, const char *prefix)
{
    char hex[17];
    random_hex(hex, 8);
    return xasprintf("%.*s/%s%s", (int)(strrchr(path, '/') - path), path, prefix, hex);
}

/* Without quota support the volume has no limit. The leader refuses new sizes then, and reports the stored ones
 * (services/pools/size_limits.h), which must not prevent a start, a failover or a restore. */
int volumes__set_limit(const struct pool *pool, const char *path, int64_t size, struct error *err)
{
    struct error why = ERROR_INIT;
    if (raw_image__exists(path)) /* its size is the limit */
        return STATUS_OK;
    AUTO(limit_margin__end) struct limit_margin margin = {0};
    limit_margin__exclude(&margin, path);
    int status =
        pool->driver->volume_resize ? pool->driver->volume_resize(path, size, &why)
        : size ? error_set(&why, STATUS_UNIMPLEMENTED, "Storage driver \"%s\" cannot limit volumes", pool->driver->name)
               : STATUS_OK;
    if (status == STATUS_UNIMPLEMENTED) {
        log_info("volume.size", "pool=%s text=\"%s\"", pool->spec->name, why.text);
        return STATUS_OK;
    }
    if (status)
        *err = why;
    return status;
}

/* btrfs counts the usage at each commit, so a limit must not be lowered on the last figure. */
static void commit_usage(const struct pool *pool, const char *path)
{
    AUTO(close_descriptor) int fd = str_eq(pool->driver->name, "btrfs") ? open(path, O_RDONLY | O_CLOEXEC) : -1;
    if (fd >= 0 && syncfs(fd) < 0) {
        log_warn("volume.size", "path=%s errno=%d", path, errno);
    }
}

static int check_counted_usage(const struct pool *pool, const char *path, int64_t size, struct error *err)
{
    int64_t used =
        size && pool->driver->volume_resize && !raw_image__exists(path) ? pool->driver->volume_used(path) : 0;
    if (used > size)
        return error_set(err, STATUS_FAILED_PRECONDITION,
                         "The volume holds %lld bytes, more than a size of %lld allows", (long long)used,
                         (long long)size);
    return STATUS_OK;
}

int volumes__check_usage(const struct pool *pool, const char *path, int64_t size, struct error *err)
{
    const int64_t limit = pool->driver->volume_limit != NULL ? pool->driver->volume_limit(path) : 0;
    if (size == 0 || (limit > 0 && size >= limit)) { /* a full volume can be slightly beyond its limit */
        return STATUS_OK;
    }
    if (check_counted_usage(pool, path, size, err) != STATUS_OK) {
        return (int)err->code;
    }
    commit_usage(pool, path);
    return check_counted_usage(pool, path, size, err);
}

int volumes__limit(const struct pool *pool, const char *path, int64_t size, struct error *err)
{
    /* Such a driver begins to count a volume's usage with its first limit. */
    const bool is_uncounted = size > 0 && pool->driver->volume_limit != NULL && !raw_image__exists(path) &&
                              pool->driver->volume_used(path) < 0;
    if (is_uncounted && (volumes__set_limit(pool, path, UNREACHED_LIMIT, err) != STATUS_OK ||
                         volumes__set_limit(pool, path, 0, err) != STATUS_OK)) {
        return (int)err->code;
    }
    return volumes__check_usage(pool, path, size, err) != STATUS_OK ? (int)err->code
                                                                    : volumes__set_limit(pool, path, size, err);
}

static int limit_new(const struct volume_plan *plan, const char *folder, struct error *err)
{
    if (plan->machine) {
        return plan->grows_disk ? machine_volume__size_new(plan->pool, folder, plan->size, err) : STATUS_OK;
    }
    if (plan->size == 0) {
        return STATUS_OK;
    }
    /* A copy gets the limit even if it is already full. */
    if (!plan->content->is_volume && check_counted_usage(plan->pool, folder, plan->size, err) != STATUS_OK) {
        return (int)err->code;
    }
    return volumes__set_limit(plan->pool, folder, plan->size, err);
}

/* Updates a clone to the volume's final content. */
static int fill_clone(const struct volume_plan *plan, const char *original, const char *folder, struct error *err)
{
    const struct storage_driver *driver = plan->pool->driver;
    if (driver->volume_open != NULL && driver->volume_open(original, folder, true, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (volume_quota__begin_arrival(plan, folder, true, err) != STATUS_OK ||
        plan->content->fill(plan->content->ud, folder, err) != STATUS_OK) {
        return (int)err->code;
    }
    return driver->volume_open != NULL && !plan->content->locks_inner
               ? driver->volume_open(original, folder, false, err)
               : STATUS_OK;
}

static int create_as_clone(const struct volume_plan *plan, const char *original, const char *folder, struct error *err)
{
    const struct pool *pool = plan->pool;
    const struct unchanged_baseline *since = plan->content->first_pass;
    if (!plan->content->reads_clone) {
        spares__take(pool->host, original, folder);
    }
    if ((since != NULL ? pool->driver->volume_clone_pass(pool, original, folder, TREE_FIRST_PASS, *since, err)
                       : pool->driver->volume_clone(pool, original, folder, err)) != STATUS_OK) {
        return (int)err->code;
    }
    if (plan->content->fills_clone && fill_clone(plan, original, folder, err) != STATUS_OK) {
        return (int)err->code;
    }
    return plan->content->is_volume ? STATUS_OK : limit_new(plan, folder, err);
}

/* The file system must hold the source's disk, which may be larger than the plan says. */
static int measure_capacity(const struct volume_plan *plan, int64_t *capacity, struct error *err)
{
    const struct volume_content *content = plan->content;
    const struct pool *pool = plan->pool;
    int64_t bytes = 0;
    if (pool->driver->sized && content->measure != NULL && content->measure(content->ud, &bytes, err) != STATUS_OK) {
        return (int)err->code;
    }
    bytes = bytes > plan->size ? bytes : plan->size;
    *capacity = machine_volume__capacity(pool, bytes > 0 ? bytes : MACHINE_DEFAULT_DISK_BYTES);
    return STATUS_OK;
}

static int create_for_machine(const struct volume_plan *plan, const char *folder, struct error *err)
{
    const struct volume_content *content = plan->content;
    int64_t capacity = 0;
    if (measure_capacity(plan, &capacity, err) != STATUS_OK ||
        plan->pool->driver->volume_make(plan->pool, folder, capacity, err) != STATUS_OK ||
        machine_volume__prepare(plan->pool, folder, err) != STATUS_OK ||
        volume_quota__begin_arrival(plan, folder, false, err) != STATUS_OK ||
        content->fill(content->ud, folder, err) != STATUS_OK) {
        return (int)err->code;
    }
    return limit_new(plan, folder, err);
}

/* The file system never holds the disk's data, so its size does not depend on that of the disk. */
static int create_with_raw_image(const struct volume_plan *plan, const char *folder, struct error *err)
{
    const struct volume_content *content = plan->content;
    const struct pool *pool = plan->pool;
    if (pool->driver->volume_make(pool, folder, machine_volume__capacity(pool, 0), err) != STATUS_OK ||
        content->fill(content->ud, folder, err) != STATUS_OK ||
        (content->disk_of != NULL ? raw_image__share(pool, folder, content->disk_of, err)
                                  : raw_image__create(pool, folder, err)) != STATUS_OK) {
        return (int)err->code;
    }
    return limit_new(plan, folder, err);
}

static int create_and_fill(const struct volume_plan *plan, const char *folder, struct error *err)
{
    if ((plan->machine || plan->block) && plan->content->empty_disk &&
        (plan->content->disk_of != NULL || raw_image__is_wanted(plan->pool))) {
        return create_with_raw_image(plan, folder, err);
    }
    if (plan->machine) {
        return create_for_machine(plan, folder, err);
    }
    if (plan->pool->driver->volume_make(plan->pool, folder, plan->size, err) != STATUS_OK ||
        (plan->block && machine_volume__prepare(plan->pool, folder, err) != STATUS_OK)) {
        return (int)err->code;
    }
    /* Setting the limit first makes a size that is too small fail during the fill. */
    if ((plan->content->is_volume ? volume_quota__begin_arrival(plan, folder, false, err)
                                  : limit_new(plan, folder, err)) != STATUS_OK) {
        return (int)err->code;
    }
    return plan->content->fill(plan->content->ud, folder, err);
}

static int create_as_delta(const struct volume_plan *plan, const char *folder, struct error *err)
{
    int64_t limit = plan->size;
    if ((plan->machine && measure_capacity(plan, &limit, err) != STATUS_OK) ||
        deltas__begin(plan, folder, limit, err) != STATUS_OK) {
        return (int)err->code;
    }
    return plan->content->fill(plan->content->ud, folder, err);
}

static int fill_volume(const struct volume_plan *plan, const char *folder, struct error *err)
{
    const struct volume_content *content = plan->content;
    if (content->delta_of != NULL) {
        return create_as_delta(plan, folder, err);
    }
    if (content->snapshot_of != NULL) {
        return plan->pool->driver->volume_snapshot(plan->pool, content->snapshot_of, folder, err);
    }
    char *original = NULL;
    int status = content->original != NULL && pool__clones(plan->pool)
                     ? content->original(content->ud, plan->pool, &original, err)
                     : STATUS_OK;
    if (status == STATUS_OK) {
        status = original != NULL ? create_as_clone(plan, original, folder, err) : create_and_fill(plan, folder, err);
    }
    free(original);
    return status;
}

/* A former leader and the current one may both create the volume. IDs are never reused, so it is the same volume. */
static bool made_meanwhile(const struct volume_plan *plan, int why)
{
    return why == EEXIST && !plan->replace &&
           (str_empty(plan->uuid) || volumes__owner(plan->path, plan->uuid) == OWNER_SAME);
}

/* For file systems that cannot exchange two names (ZFS before 2.2). finish_replacement() completes an interrupted
 * exchange at the next start. */
static int exchange_by_steps(const char *folder, const char *path)
{
    const char *slash = strrchr(path, '/');
    char *next = xasprintf("%.*s/" VOLUME_NEXT "%s", (int)(slash - path), path, slash + 1);
    const int result = rename(folder, next) < 0 || rename(path, folder) < 0 ? -1 : rename(next, path);
    free(next);
    return result;
}

/* Sets errno to EEXIST if a new volume's path is taken. */
static int rename_into_place(const char *folder, const char *path, bool replace)
{
    const bool exchange = replace && access(path, F_OK) == 0;
    int result = renameat2(AT_FDCWD, folder, AT_FDCWD, path, exchange ? RENAME_EXCHANGE : RENAME_NOREPLACE);
    if (result < 0 && errno == EINVAL)
        result = exchange ? exchange_by_steps(folder, path) : rename(folder, path);
    if (result < 0 && errno == ENOTEMPTY) /* a volume is never empty */
        errno = EEXIST;
    return result;
}

static int sync_parent(const char *path, struct error *err)
{
    char *parent = xasprintf("%.*s", (int)(strrchr(path, '/') - path), path);
    const int status = host__sync_dir(parent, err);
    free(parent);
    return status;
}

int volumes__exchange(const char *next, const char *path, struct error *err)
{
    if (rename_into_place(next, path, true) < 0) {
        return error_errno(err, errno, "Failed to move the volume into place");
    }
    return sync_parent(path, err);
}

/* The paths of permanently removed volumes, whose IDs are never reused. A former leader that was stalled may still
 * create one of them, and nothing would remove it. */
static struct {
    pthread_mutex_t lock; /* also held while a volume is renamed into place */
    uint64_t ids[REMOVED_MAX];
    size_t next;
    struct volume_reading *readings; /* volumes that must not be removed now */
} removed = {.lock = PTHREAD_MUTEX_INITIALIZER};

static uint64_t hash_path(const char *path)
{
    return fnv64(FNV64_BASIS, path, strlen(path));
}

/* The caller holds removed.lock. */
static bool is_read(uint64_t number)
{
    const struct volume_reading *reading = removed.readings;
    while (reading && reading->place != number)
        reading = reading->next;
    return reading;
}

/* Does not wait for a network file system that is mounted there. */
static bool is_present(const char *path)
{
    struct statx info;
    return statx(AT_FDCWD, path, AT_STATX_DONT_SYNC, 0, &info) == 0;
}

int volumes__read_begin(const char *path, struct volume_reading *reading, struct error *err)
{
    *reading = (struct volume_reading){0};
    pthread_mutex_lock(&removed.lock);
    int status = is_present(path) ? STATUS_OK : error_set(err, STATUS_NOT_FOUND, "The volume was removed meanwhile");
    if (!status) {
        *reading = (struct volume_reading){.next = removed.readings, .place = hash_path(path)};
        removed.readings = reading;
    }
    pthread_mutex_unlock(&removed.lock);
    return status;
}

void volumes__read_end(struct volume_reading *reading)
{
    pthread_mutex_lock(&removed.lock);
    struct volume_reading **at = &removed.readings;
    while (*at && *at != reading)
        at = &(*at)->next;
    if (*at)
        *at = reading->next;
    pthread_mutex_unlock(&removed.lock);
}

void volumes__note_attachment(const char *path)
{
    const uint64_t number = hash_path(path);
    pthread_mutex_lock(&removed.lock);
    for (struct volume_reading *reading = removed.readings; reading != NULL; reading = reading->next) {
        reading->attached |= reading->place == number;
    }
    pthread_mutex_unlock(&removed.lock);
}

bool volumes__take_attachment(struct volume_reading *reading)
{
    pthread_mutex_lock(&removed.lock);
    const bool attached = reading->attached;
    reading->attached = false;
    pthread_mutex_unlock(&removed.lock);
    return attached;
}

/* The caller holds removed.lock, which is released while this waits. Returns false if the volume is still read. */
static bool wait_for_readers(const char *path, int64_t limit_ms)
{
    const uint64_t number = hash_path(path);
    const int64_t until_ms = time_mono_ms() + limit_ms;
    while (is_read(number) && time_mono_ms() < until_ms) {
        pthread_mutex_unlock(&removed.lock);
        usleep(READ_POLL_MS * 1000);
        pthread_mutex_lock(&removed.lock);
    }
    return !is_read(number);
}

void volumes__read_wait(const char *path)
{
    pthread_mutex_lock(&removed.lock);
    wait_for_readers(path, REPLACE_WAIT_MS); /* put_new() refuses a volume that is still read */
    pthread_mutex_unlock(&removed.lock);
}

static int note_removed(uint64_t number, struct error *err)
{
    pthread_mutex_lock(&removed.lock);
    const bool read = is_read(number);
    if (!read)
        removed.ids[removed.next++ % REMOVED_MAX] = number;
    pthread_mutex_unlock(&removed.lock);
    return read ? error_set(err, STATUS_UNAVAILABLE, "The volume is being read for a backup or a copy") : STATUS_OK;
}

static void forget_removed(uint64_t number)
{
    pthread_mutex_lock(&removed.lock);
    for (size_t i = 0; i < REMOVED_MAX; i++)
        removed.ids[i] = removed.ids[i] == number ? 0 : removed.ids[i];
    pthread_mutex_unlock(&removed.lock);
}

static int drop_volume(struct host *host, const char *path, bool as_spare, struct error *err);

int volumes__remove(struct host *host, const char *path, struct error *err)
{
    const uint64_t number = hash_path(path);
    if (note_removed(number, err))
        return err->code;
    const int status = drop_volume(host, path, spares__is_expected(host, path), err);
    if (status != STATUS_OK) { /* the volume stays, and a snapshot of it may be restored later */
        forget_removed(number);
        return status;
    }
    place_marks__remove(path);
    return bases__drop(host, path, err);
}

/* The caller holds removed.lock. */
static bool was_removed(const char *path)
{
    const uint64_t number = hash_path(path);
    size_t i = 0;
    while (i < REMOVED_MAX && removed.ids[i] != number)
        i++;
    return i < REMOVED_MAX;
}

bool volumes__was_removed(const char *path)
{
    pthread_mutex_lock(&removed.lock);
    const bool gone = was_removed(path);
    pthread_mutex_unlock(&removed.lock);
    return gone;
}

int volumes__check_mounted(const struct pool *pool, const char *path, struct error *err)
{
    return volumes__was_removed(path) ? STATUS_OK : pool__there(pool, err);
}

int volumes__check_creation(const struct pool *pool, const char *path, struct error *err)
{
    const int status = pool__there(pool, err);
    if (status != STATUS_OK) {
        struct error unused = ERROR_INIT; /* a volume that does not exist has no readers */
        note_removed(hash_path(path), &unused);
    }
    return status;
}

static int put_new(const struct volume_plan *plan, const char *folder, struct error *err)
{
    int status = STATUS_OK;
    pthread_mutex_lock(&removed.lock);
    const bool is_busy = plan->replace && !wait_for_readers(plan->path, REPLACE_WAIT_MS);
    if (was_removed(plan->path))
        status = error_set(err, STATUS_ABORTED, "The volume was removed while it was being created");
    else if (is_busy)
        status = error_set(err, STATUS_FAILED_PRECONDITION,
                           "The volume is being read for a backup or a copy: try again when it has finished");
    else if (rename_into_place(folder, plan->path, plan->replace) < 0 && !made_meanwhile(plan, errno))
        status = error_errno(err, errno, "Failed to move the volume into place");
    pthread_mutex_unlock(&removed.lock);
    return status;
}

/* On a shared pool, other members must not find a volume that could not be renamed into place. */
static int put_shared(const struct volume_plan *plan, const char *folder, struct error *err)
{
    const struct storage_driver *driver = plan->pool->driver;
    if (driver->volume_share != NULL && driver->volume_share(plan->pool, folder, plan->path, err) != STATUS_OK) {
        return (int)err->code;
    }
    crash_point("volume:filled");
    const int status = put_new(plan, folder, err);
    if (!driver->volume_unshare)
        return status;
    if (status) {
        struct error why = ERROR_INIT;
        if (driver->volume_unshare(plan->pool, folder, plan->path, &why))
            log_warn("volume.clean", "path=%s text=\"%s\"", folder, why.text);
        return status;
    }
    const bool created_twice = !plan->replace && access(folder, F_OK) == 0;
    return created_twice ? driver->volume_unshare(plan->pool, folder, plan->path, err) : STATUS_OK;
}

static int write_owner(const char *folder, const char *uuid, struct error *err)
{
    char *mark = xasprintf("%s/" VOLUME_OWNER_MARK, folder);
    const int status = file_write_atomic(mark, uuid, strlen(uuid), 0600, err);
    free(mark);
    return status;
}

static int complete_directory(const struct volume_plan *plan, const char *folder, struct error *err)
{
    /* An unmodified clone of the same instance has the mark, and writing it again would cost two commits. */
    const bool is_marked = plan->content->fill == NULL && volumes__owner(folder, plan->uuid) == OWNER_SAME;
    if (!str_empty(plan->uuid) && !is_marked && write_owner(folder, plan->uuid, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (!str_empty(plan->uuid) && !plan->machine && empty_root__mark(folder, err) != STATUS_OK) {
        return (int)err->code;
    }
    /* Only the container's root may enter, so that other users of the host cannot reach set-user-ID programs. */
    if (chmod(folder, 0100) < 0) {
        return error_errno(err, errno, "Failed to set the mode of %s", folder);
    }
    if (plan->content->is_volume && plan->content->delta_of == NULL &&
        (volume_quota__end_arrival(plan, folder, err) != STATUS_OK || limit_new(plan, folder, err) != STATUS_OK ||
         volume_quota__confine(plan->pool, folder, plan->quota, err) != STATUS_OK)) {
        return (int)err->code;
    }
    (void)utimensat(AT_FDCWD, folder, NULL, 0); /* for volume_scan__is_unchanged(); an earlier time only costs speed */
    return STATUS_OK;
}

/* Renames the filled volume into place. Afterwards `folder` names the volume that it replaced, or nothing. */
static int finish_volume(const struct volume_plan *plan, const char *folder, struct error *err)
{
    const struct storage_driver *driver = plan->pool->driver;
    if (plan->content->snapshot_of == NULL && complete_directory(plan, folder, err) != STATUS_OK) {
        return (int)err->code;
    }
    struct path_lock lock; /* no request may mount or discard the replaced volume meanwhile */
    path_lock__take(&lock, plan->path);
    place_marks__allow_replacement(plan->path);
    const int put = put_shared(plan, folder, err);
    path_lock__release(&lock);
    /* Such a driver has unmounted the volumes for the rename. */
    const int found = driver->concurrent
                          ? driver->volume_find(plan->pool, plan->path, put == STATUS_OK ? err : ERROR_IGNORED)
                          : STATUS_OK;
    if (put != STATUS_OK || found != STATUS_OK) {
        return (int)err->code;
    }
    return sync_parent(plan->path, err);
}

int volumes__make_begin(const struct volume_plan *plan, char **folder, struct error *err)
{
    *folder = NULL;
    const int status =
        plan->replace ? pool__there(plan->pool, err) : volumes__check_creation(plan->pool, plan->path, err);
    /* A pool of an older version may lack some directories. */
    if (status != STATUS_OK || volumes__make_folders(plan->pool->folder, err) != STATUS_OK) {
        return (int)err->code;
    }
    *folder = temporary_path(plan->path, VOLUME_UNFINISHED);
    return fill_volume(plan, *folder, err);
}

int volumes__make_end(const struct volume_plan *plan, char *folder, int status, struct error *err)
{
    struct error why = ERROR_INIT;
    if (status == STATUS_OK) {
        covey_assert(folder != NULL);
        status = finish_volume(plan, folder, err);
    }
    /* the unfinished or the replaced volume */
    if (folder != NULL && volumes__drop(plan->pool->host, folder, &why) != STATUS_OK) {
        log_warn("volume.clean", "path=%s text=\"%s\"", folder, why.text);
    }
    free(folder);
    return status;
}

int volumes__make(const struct volume_plan *plan, struct error *err)
{
    char *folder = NULL;
    const int status = volumes__make_begin(plan, &folder, err);
    return volumes__make_end(plan, folder, status, err);
}

static int drop_volume(struct host *host, const char *path, bool as_spare, struct error *err)
{
    char *gone = temporary_path(path, as_spare ? VOLUME_UNFINISHED "spare-" : VOLUME_GONE);
    struct path_lock lock; /* a request that found the volume forgotten would discard its marker */
    path_lock__take(&lock, path);
    int status = driver__forget_volume(path, err);
    const int why = status != STATUS_OK ? 0 : xfs_reserve__rename(path, gone);
    path_lock__release(&lock);
    if (status != STATUS_OK) {
        free(gone);
        return status;
    }
    if (why == 0) {
        if (as_spare)
            spares__add(host, path, gone);
        else
            removal__wake(host);
        if (!str_prefix(strrchr(path, '/') + 1, VOLUME_UNFINISHED)) {
            links__tidy(host, path);
            host__sync_removal(path);
        }
    } else if (why != ENOENT)
        status = error_errno(err, why, "Failed to remove the volume");
    free(gone);
    return status;
}

int volumes__drop(struct host *host, const char *path, struct error *err)
{
    return drop_volume(host, path, false, err);
}

/* ---- directories of a pool ---- */

/* Visits each volume in a directory, including unfinished and dropped ones. Skips links. */
static int visit_volumes(const char *folder,
                         int (*visit)(void *ud, const char *folder, const char *name, struct error *err), void *ud,
                         struct error *err)
{
    DIR *dir = opendir(folder);
    int status = dir || errno == ENOENT ? STATUS_OK : error_errno(err, errno, "Failed to list %s", folder);
    for (struct dirent *entry; dir && !status && (entry = readdir(dir));)
        if (entry->d_type != DT_LNK && !str_eq(entry->d_name, ".") && !str_eq(entry->d_name, ".."))
            status = visit(ud, folder, entry->d_name, err);
    if (dir)
        closedir(dir);
    return status;
}

static int refuse_if_finished(void *ud, const char *folder, const char *name, struct error *err)
{
    const bool is_base = str_eq(strrchr(folder, '/') + 1, "snapshots") && bases__is_name(name); /* its volume counts */
    return str_prefix(name, VOLUME_UNFINISHED) || is_base ? STATUS_OK
                                                          : error_set(err, STATUS_FAILED_PRECONDITION, "in use");
}

static int remove_now(void *ud, const char *folder, const char *name, struct error *err)
{
    struct host *host = ud;
    char *path = xasprintf("%s/%s", folder, name);
    int status;
    do
        status = driver__remove_volume(host, path, err);
    while (status == STATUS_DEADLINE_EXCEEDED);
    free(path);
    return status;
}

int volumes__remove_folders(struct host *host, const char *pool, const char *name, struct error *err)
{
    char *path[VOLUME_FOLDERS];
    int status = STATUS_OK;
    for (size_t i = 0; i < VOLUME_FOLDERS; i++) {
        path[i] = xasprintf("%s/%s", pool, volumes__folder(i));
        if (!status && volumes__folder_counts(i) && visit_volumes(path[i], refuse_if_finished, host, err))
            status = error_set(err, STATUS_FAILED_PRECONDITION, "Storage pool \"%s\" still has volumes on this member",
                               name);
    }
    for (size_t i = 0; i < VOLUME_FOLDERS; i++) {
        if (status == STATUS_OK) {
            status = visit_volumes(path[i], remove_now, host, err);
        }
        char *any = xasprintf("%s/" LINKS_ANY_VOLUME, path[i]);
        links__tidy(host, any);
        free(any);
        if (!status && rmdir(path[i]) < 0 && errno != ENOENT)
            status = error_errno(err, errno, "Failed to remove %s", path[i]);
        free(path[i]);
    }
    if (status != STATUS_OK) {
        return status;
    }
    AUTO(free_memory) char *marks = xasprintf("%s/" PLACE_MARKS, pool);
    return dir_remove_all(marks, err);
}

static int find_if_finished(void *ud, const char *folder, const char *name, struct error *err)
{
    char *path = xasprintf("%s/%s", folder, name);
    const int status = *name != '.' ? volumes__find(ud, path, VOLUME_DIRECTORY, err) : STATUS_OK;
    free(path);
    return status;
}

int volumes__check_shared(const struct pool *pool, struct error *err)
{
    int status = STATUS_OK;
    for (size_t i = 0; i < VOLUME_FOLDERS && !status && pool->driver->shared; i++) {
        char *path = xasprintf("%s/%s", pool->folder, volumes__folder(i));
        status = volumes__folder_counts(i) ? visit_volumes(path, find_if_finished, (void *)pool, err) : STATUS_OK;
        free(path);
    }
    return status;
}

static int release_volume(void *ud, const char *folder, const char *name, struct error *err)
{
    const struct pool *pool = ud;
    char *path = xasprintf("%s/%s", folder, name);
    struct error why = ERROR_INIT;
    if (*name != '.' && pool->driver->volume_release(pool, path, &why))
        log_warn("volume.release", "path=%s text=\"%s\"", path, why.text);
    free(path);
    return STATUS_OK;
}

int volumes__release_all(struct host *host, const PoolSpec *spec, struct error *err)
{
    struct pool pool;
    int status = pool__open(host, spec, &pool, err);
    for (size_t i = 0; i < VOLUME_FOLDERS && !status && pool.driver->volume_release; i++) {
        char *path = xasprintf("%s/%s", pool.folder, volumes__folder(i));
        status = volumes__folder_counts(i) ? visit_volumes(path, release_volume, &pool, err) : STATUS_OK;
        free(path);
    }
    pool__close(&pool);
    return status;
}

/* Handles a complete volume that was about to replace another: drops it if the other still exists, and otherwise
 * renames it into place. */
static void finish_replacement(struct host *host, const char *folder, const char *name)
{
    char *next = xasprintf("%s/%s", folder, name), *path = xasprintf("%s/%s", folder, name + strlen(VOLUME_NEXT));
    struct error err = ERROR_INIT;
    if (deltas__is_delta(path) && volumes__drop(host, path, &err) != STATUS_OK) /* `next` is its merged base */
        log_warn("volume.clean", "path=%s text=\"%s\"", path, err.text);
    else if (access(path, F_OK) == 0 ? volumes__drop(host, next, &err) != STATUS_OK : rename(next, path) < 0)
        log_warn("volume.clean", "path=%s text=\"%s\"", next, err.code ? err.text : strerror(errno));
    free(next);
    free(path);
}

/* Nothing uses the pool yet. */
static int clean_entry(void *ud, const char *folder, const char *name, struct error *err)
{
    struct host *host = ud;
    bool image = str_eq(strrchr(folder, '/') + 1, "images") && !image_volumes__has_file(host, name);
    char *pool = xasprintf("%.*s", (int)(strrchr(folder, '/') - folder), folder);
    const bool orphan = str_eq(strrchr(folder, '/') + 1, "snapshots") && bases__is_orphan(pool, name);
    if (name[0] != '.' && !driver__is_concurrent_pool(pool)) {
        char *volume = xasprintf("%s/%s", folder, name), *real = realpath(volume, NULL);
        if (real != NULL && str_eq(strrchr(real, '/') + 1, name)) /* not a link to it */
            deltas__report_unmerged(strrchr(pool, '/') + 1, volume);
        free(real);
        free(volume);
    }
    free(pool);
    if (str_prefix(name, VOLUME_GONE))
        removal__wake(host);
    else if (str_prefix(name, VOLUME_NEXT))
        finish_replacement(host, folder, name);
    else if (str_prefix(name, VOLUME_UNFINISHED) || image || orphan) {
        char *path = xasprintf("%s/%s", folder, name);
        if (volumes__drop(host, path, err))
            log_warn("volume.clean", "path=%s text=\"%s\"", path, err->text);
        free(path);
    }
    return STATUS_OK;
}

void volumes__clean(struct host *host, const char *pool)
{
    limit_margin__recover(host, pool);
    for (size_t i = 0; i < VOLUME_FOLDERS; i++) {
        char *path = xasprintf("%s/%s", pool, volumes__folder(i));
        struct error err = ERROR_INIT;
        if (visit_volumes(path, clean_entry, host, &err))
            log_warn("volume.clean", "path=%s text=\"%s\"", path, err.text);
        free(path);
    }
}

int volumes__find(const struct pool *pool, const char *path, enum volume_need need, struct error *err)
{
    const struct storage_driver *driver = pool->driver;
    struct error why = ERROR_INIT;
    if (need != VOLUME_DIRECTORY && !is_present(path) && pool__there(pool, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (need != VOLUME_DIRECTORY) {
        volume_sizes__note_use(pool->host, pool->spec->name, path);
    }
    if (need == VOLUME_FILES && !driver->shared && !pool__clones(pool) && deltas__is_delta(path)) {
        return deltas__merge(pool, path, err);
    }
    int status = driver->volume_find != NULL ? driver->volume_find(pool, path, &why) : STATUS_OK;
    if (status == STATUS_OK && need != VOLUME_DIRECTORY && driver->volume_mount != NULL) {
        status = driver->volume_mount(path, &why);
    }
    if (status == STATUS_OK || (status == VOLUME_UNMOUNTED && need == VOLUME_DIRECTORY)) {
        return STATUS_OK;
    }
    *err = why;
    return (int)err->code;
}
