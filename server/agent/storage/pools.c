/* See pools.h. This file has what all pools share: a marker with the pool's name, the directories for volumes, and, for
 * a pool outside the state directory, a link through which startup finds it. A pool that its driver mounts is mounted
 * on first use. */
#include "pools.h"

#include "pool_space.h"
#include "proto/core/cleanup.h"
#include "proto/core/hint.h"
#include "proto/rpc/refusal.h"
#include "server/agent/storage/drivers/ceph_shutdown.h"
#include "server/agent/storage/drivers/disks.h"
#include "server/agent/storage/drivers/nfs.h"
#include "server/agent/storage/drivers/path_lock.h"
#include "server/agent/storage/drivers/project_quota.h"
#include "server/agent/system/files.h"
#include "server/agent/system/host_context.h"
#include "server/model/culprits.h"
#include "shared_uses.h"
#include "volumes.h"
#include <dirent.h>
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mount.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <unistd.h>

enum { MARK_BYTES_MAX = 4096 };
#define POOL_MARK ".covey-pool"     /* holds the pool's name, and marks the directory as covey's */
#define MOUNT_MARK ".covey-mounted" /* holds the driver's name if the driver mounted the directory */

static int check_if_empty(const char *path, bool *empty, struct error *err)
{
    DIR *dir = opendir(path);
    if (!dir)
        return error_errno(err, errno, "Failed to list %s", path);
    *empty = true;
    for (struct dirent *entry; (entry = readdir(dir));)
        if (!str_eq(entry->d_name, ".") && !str_eq(entry->d_name, "..") && !str_eq(entry->d_name, "lost+found"))
            *empty = false;
    closedir(dir);
    return STATUS_OK;
}

/* Returns NOT_FOUND if the directory has no marker, and ALREADY_EXISTS if it has another pool's. */
static int read_marker(const char *path, const char *name, struct error *err)
{
    char *file = xasprintf("%s/" POOL_MARK, path);
    struct buf text = {0};
    int status = file_read(file, MARK_BYTES_MAX, &text, err);
    if (!status && !str_eq(text.data, name))
        status = error_set(err, STATUS_ALREADY_EXISTS, "Source path \"%.200s\" is used by storage pool \"%.64s\"", path,
                           text.data ? text.data : "");
    buf_free(&text);
    free(file);
    return status;
}

/* ---- opening ---- */

/* Finds the driver and the directory. The pool need not exist. */
static int locate_pool(struct host *host, const PoolSpec *spec, struct pool *out, struct error *err)
{
    *out = (struct pool){.host = host, .spec = spec, .drop_volume = volumes__drop};
    if (!spec || !host__name_ok(spec->name)) {
        error_set(err, STATUS_INVALID_ARGUMENT, "Invalid storage pool name");
        return STATUS_INVALID_ARGUMENT;
    }
    out->driver = driver__of_pool(spec, err);
    if (!out->driver)
        return err->code ? (int)err->code : STATUS_INTERNAL;
    out->folder = out->driver->folder(host, spec);
    return STATUS_OK;
}

void pool__close(struct pool *pool)
{
    free(pool->folder);
    pool->folder = NULL;
}

/* The marker tells the shutdown what to unmount, because administrators also mount disks there. */
static int mark_mount(const struct pool *pool, struct error *err)
{
    if (!pool->driver->mount || !disks__mounted(pool->folder))
        return STATUS_OK;
    char *mark = xasprintf("%s/" MOUNT_MARK, pool->folder);
    int status = file_write_atomic(mark, pool->driver->name, strlen(pool->driver->name), 0600, err);
    free(mark);
    return status;
}

static int mount_and_clean(const struct pool *pool, struct error *err)
{
    if (pool->driver->mount(pool, err) != STATUS_OK || read_marker(pool->folder, pool->spec->name, err) != STATUS_OK ||
        mark_mount(pool, err) != STATUS_OK) {
        return (int)err->code;
    }
    volumes__clean(pool->host, pool->folder);
    return STATUS_OK;
}

/* After an I/O error, XFS refuses every request until its last user is gone and it is mounted again. */
static bool has_shut_down(const struct pool *pool)
{
    struct stat st;
    return pool__clones_files(pool) && stat(pool->folder, &st) < 0 && errno == EIO && disks__mounted(pool->folder);
}

/* A container keeps the file system alive in its own namespace, and the mount then gives the same one again. */
static int mount_again(const struct pool *pool, struct error *err)
{
    if (umount2(pool->folder, UMOUNT_NOFOLLOW) == 0 && mount_and_clean(pool, ERROR_IGNORED) == STATUS_OK) {
        log_warn("pool.mount", "pool=%s text=\"mounted again after its XFS had shut down\"", pool->spec->name);
        return STATUS_OK;
    }
    return error_set(err, STATUS_FAILED_PRECONDITION,
                     "The XFS of storage pool \"%s\" has shut down after an error, which the kernel's log names; it is "
                     "mounted again when its instances on this member have stopped",
                     pool->spec->name);
}

/* Mounts a pool after a reboot, or after an administrator has unmounted it. Returns like read_marker(). The marker is
 * read under the lock, because it appears before the pool's volumes are mounted and cleaned up. */
static int mount_if_needed(const struct pool *pool, struct error *err)
{
    struct path_lock lock;
    struct error mark = ERROR_INIT;
    path_lock__take(&lock, pool->folder);
    int status = read_marker(pool->folder, pool->spec->name, &mark);
    if (status == STATUS_NOT_FOUND) {
        status = mount_and_clean(pool, err);
    } else if (status != STATUS_OK && has_shut_down(pool)) {
        status = mount_again(pool, err);
    } else if (status != STATUS_OK) {
        *err = mark;
    }
    path_lock__release(&lock);
    return status;
}

/* So that the condition of whatever needs the pool joins the pool's incident. */
static int blame_pool(const struct pool *pool, struct error *err)
{
    AUTO(arena_clear) struct arena arena;
    arena_init(&arena);
    return error_blame(err, culprit_pool(pool->spec->name, "", &arena));
}

int pool__open(struct host *host, const PoolSpec *spec, struct pool *out, struct error *err)
{
    int status = locate_pool(host, spec, out, err);
    if (status || !out->driver->mount)
        return status;
    status = mount_if_needed(out, err);
    if (status == STATUS_NOT_FOUND) /* the disk is missing and may return, so the volumes are not gone */
        err->code = STATUS_FAILED_PRECONDITION;
    return status != STATUS_OK ? blame_pool(out, err) : STATUS_OK;
}

/* The marker is a hidden file, and survives the removal of all visible ones. */
static bool has_lost_directories(const struct pool *pool)
{
    for (size_t i = 0; i < VOLUME_FOLDERS; i++) {
        AUTO(free_memory) char *path = xasprintf("%s/%s", pool->folder, volumes__folder(i));
        if (volumes__folder_counts(i) && (access(path, F_OK) == 0 || errno != ENOENT))
            return false;
    }
    return true;
}

int pool__there(const struct pool *pool, struct error *err)
{
    const bool is_shared = pool->driver != NULL && pool->driver->shared; /* its data is not in the directory */
    if (read_marker(pool->folder, pool->spec->name, ERROR_IGNORED) || (!is_shared && has_lost_directories(pool))) {
        error_set(err, STATUS_FAILED_PRECONDITION,
                  "Storage pool \"%s\" is not available on this member; its disk is not mounted, or its "
                  "directory has lost its contents",
                  pool->spec->name);
        return blame_pool(pool, err);
    }
    return STATUS_OK;
}

bool pool__clones(const struct pool *pool)
{
    return pool->driver->volume_clone && (!pool->driver->clones || pool->driver->clones(pool));
}

bool pool__ignores_sizes(const struct pool *pool)
{
    return pool->driver->volume_resize == project_quota_set && !project_quota_is_enforced(pool->folder);
}

bool pool__clones_files(const struct pool *pool)
{
    return pool->driver->volume_clone_pass != NULL;
}

/* ---- creating and removing ---- */

/* Links a pool outside the state directory, so that the next start finds it. A NULL path removes the link. */
static int set_link(const struct pool *pool, const char *path, struct error *err)
{
    char *link = pool_dir__default(pool->host, pool->spec->name);
    int status = STATUS_OK;
    if (str_eq(link, pool->folder))
        status = STATUS_OK;
    else if (remove(link) < 0 && errno != ENOENT) /* an empty directory is left of a pool whose disk is lost */
        status = error_errno(err, errno, "Failed to replace %s", link);
    else if (path && symlink(path, link) < 0)
        status = error_errno(err, errno, "Failed to create %s", link);
    if (status == STATUS_OK && path != NULL)
        status = file_sync_parent(link, err);
    free(link);
    return status;
}

static int check_claimable(const struct pool *pool, struct error *err)
{
    struct error why = ERROR_INIT;
    if (read_marker(pool->folder, pool->spec->name, &why) == STATUS_OK) {
        return STATUS_OK;
    }
    if (why.code != STATUS_NOT_FOUND) {
        *err = why;
        return (int)err->code;
    }
    bool empty = true; /* a concurrent driver has just saved its settings there */
    if (!pool->driver->concurrent && check_if_empty(pool->folder, &empty, err) != STATUS_OK) {
        return (int)err->code;
    }
    return empty ? STATUS_OK
                 : error_set(err, STATUS_FAILED_PRECONDITION, "Source path \"%.200s\" isn't empty", pool->folder);
}

/* Marks the driver's directory as this pool's. It must be empty, or be the pool's own from an earlier attempt.
 * The directories for volumes are flushed, because a pool with only its marker would count as lost after a crash. */
static int claim_directory(const struct pool *pool, struct error *err)
{
    const char *path = pool->folder;
    char *half = xasprintf("%s/" POOL_MARK FILE_HALF_SUFFIX, path);
    unlink(half); /* left by a daemon that was killed while writing the marker */
    free(half);
    if (check_claimable(pool, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (chmod(path, 0711) < 0) {
        return error_errno(err, errno, "Failed to set the mode of %s", path);
    }
    char *mark = xasprintf("%s/" POOL_MARK, path);
    const int status = file_write_atomic(mark, pool->spec->name, strlen(pool->spec->name), 0600, err);
    free(mark);
    if (status != STATUS_OK || mark_mount(pool, err) != STATUS_OK || volumes__make_folders(path, err) != STATUS_OK ||
        host__sync_dir(path, err) != STATUS_OK) {
        return (int)err->code;
    }
    return set_link(pool, path, err);
}

static Covey__Internal__V1__PoolResponse *build_response(struct pool_answer answer[POOL_ANSWER_KEYS],
                                                         struct arena *arena)
{
    Covey__Internal__V1__PoolResponse *response = arena_alloc(arena, sizeof(*response));
    covey__internal__v1__pool_response__init(response);
    response->config = arena_alloc(arena, POOL_ANSWER_KEYS * sizeof(void *));
    for (size_t i = 0; i < POOL_ANSWER_KEYS && answer[i].value; i++) {
        Covey__Internal__V1__PoolResponse__ConfigEntry *entry = arena_alloc(arena, sizeof(*entry));
        covey__internal__v1__pool_response__config_entry__init(entry);
        entry->key = arena_strdup(arena, answer[i].key);
        entry->value = arena_strdup(arena, answer[i].value);
        response->config[response->n_config++] = entry;
    }
    return response;
}

/* A loop file is never formatted twice, because it may have data. */
static int create_with_driver(const struct pool *pool, struct pool_answer answer[POOL_ANSWER_KEYS], struct error *err)
{
    AUTO(free_memory) char *file = loop__path(pool->host, pool->spec->name);
    const bool has_file = loop__is_source(pool->host, pool->spec) && access(file, F_OK) == 0;
    if (pool->driver->create(pool, answer, err) == STATUS_OK) {
        return STATUS_OK;
    }
    return has_file ? error_hint(err, "%s exists already, and must be moved away for an empty pool", file)
                    : (int)err->code;
}

int pools__create(struct host *host, const PoolSpec *spec, struct arena *arena, Covey__Internal__V1__PoolResponse **out,
                  struct error *err)
{
    struct pool pool;
    struct pool_answer answer[POOL_ANSWER_KEYS] = {{0}};
    int status = locate_pool(host, spec, &pool, err);
    if (status != STATUS_OK) {
        return status;
    }
    if (pool.driver->usable(NULL, err) != STATUS_OK || create_with_driver(&pool, answer, err) != STATUS_OK ||
        claim_directory(&pool, err) != STATUS_OK) {
        status = (int)err->code;
    } else {
        *out = build_response(answer, arena);
        (*out)->ignores_sizes = pool__ignores_sizes(&pool);
    }
    for (size_t i = 0; i < POOL_ANSWER_KEYS; i++)
        free(answer[i].value);
    pool__close(&pool);
    return status;
}

/* Removes covey's files from the directory. The marker goes last, so that a repeated call still recognizes the pool. */
static int clear_directory(const struct pool *pool, struct error *err)
{
    if (nfs__abandon_if_silent(pool, err) != STATUS_OK || volumes__check_shared(pool, err) != STATUS_OK ||
        volumes__remove_folders(pool->host, pool->folder, pool->spec->name, err) != STATUS_OK) {
        return (int)err->code;
    }
    char *mounted = xasprintf("%s/" MOUNT_MARK, pool->folder);
    unlink(mounted);
    free(mounted);
    if (set_link(pool, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    char *mark = xasprintf("%s/" POOL_MARK, pool->folder);
    const int status = unlink(mark) < 0 ? error_errno(err, errno, "Failed to remove %s", mark) : STATUS_OK;
    free(mark);
    return status;
}

static int delete_pool(const struct pool *pool, struct error *err)
{
    struct error mounting = ERROR_INIT;
    int marker = read_marker(pool->folder, pool->spec->name, ERROR_IGNORED);
    if (marker == STATUS_NOT_FOUND && pool->driver->mount != NULL) {
        marker = mount_if_needed(pool, &mounting);
    }
    if (mounting.code != STATUS_OK && mounting.code != STATUS_NOT_FOUND) {
        *err = mounting; /* the pool exists but cannot be inspected, so it may contain volumes */
        return (int)err->code;
    }
    if (marker == STATUS_ALREADY_EXISTS) { /* the directory belongs to another pool */
        return STATUS_OK;
    }
    /* Without a marker the pool was never finished or is partly removed, and the driver removes what is left. */
    if (marker == STATUS_OK && clear_directory(pool, err) != STATUS_OK) {
        return (int)err->code;
    }
    return pool->driver->remove(pool, err);
}

int pools__delete(struct host *host, const PoolSpec *spec, struct error *err)
{
    struct pool pool;
    int status = locate_pool(host, spec, &pool, err);
    if (status == STATUS_OK) {
        status = delete_pool(&pool, err);
    }
    pool__close(&pool);
    return status;
}

int pools__update(struct host *host, const PoolSpec *spec, struct error *err)
{
    struct pool pool;
    int status = pool__open(host, spec, &pool, err);
    if (!status && pool.driver->update)
        status = pool.driver->update(&pool, err);
    pool__close(&pool);
    return status;
}

int pools__resources(struct host *host, const PoolSpec *spec, struct arena *arena,
                     Covey__V1__StoragePoolResources **out, struct error *err)
{
    struct pool pool;
    struct statvfs fs;
    int64_t used = -1, total = 0;
    int status = pool__open(host, spec, &pool, err);
    if (!status)
        status = pool__there(&pool, err);
    if (!status && statvfs(pool.folder, &fs) < 0)
        status = error_errno(err, errno, "Failed to inspect storage pool \"%s\"", spec->name);
    if (!status && pool.driver->space)
        status = pool.driver->space(&pool, &used, &total, err);
    pool__close(&pool);
    if (status)
        return status;
    Covey__V1__StoragePoolResources *resources = arena_alloc(arena, sizeof(*resources));
    covey__v1__storage_pool_resources__init(resources);
    resources->space = arena_alloc(arena, sizeof(*resources->space));
    resources->inodes = arena_alloc(arena, sizeof(*resources->inodes));
    covey__v1__usage__init(resources->space);
    covey__v1__usage__init(resources->inodes);
    /* Instances cannot use the space that the file system keeps for root. */
    resources->space->total =
        used >= 0 ? (uint64_t)total : (uint64_t)(fs.f_blocks - fs.f_bfree + fs.f_bavail) * fs.f_frsize;
    resources->space->used = used >= 0 ? (uint64_t)used : (uint64_t)(fs.f_blocks - fs.f_bfree) * fs.f_frsize;
    resources->inodes->total = fs.f_files;
    resources->inodes->used = fs.f_files - fs.f_ffree;
    pool_space__measured(host, spec, resources);
    *out = resources;
    return STATUS_OK;
}

static int unmount_pool(const char *folder, struct error *err)
{
    char *mark = xasprintf("%s/" MOUNT_MARK, folder);
    struct buf name = {0}, device = {0};
    int status = file_read(mark, MARK_BYTES_MAX, &name, err);
    const struct storage_driver *driver = status ? NULL : driver__find(name.data, err);
    if (driver) {
        if (RUN(&device, err, "findmnt", "--noheadings", "--output", "SOURCE", "--mountpoint", folder) != STATUS_OK ||
            own_mount__end_all(folder, err) != STATUS_OK || disks__unmount(folder, err) != STATUS_OK) {
            status = (int)err->code;
        } else if (driver->leave != NULL) {
            device.data[strcspn(device.data, "\n")] = '\0';
            status = driver->leave(device.data, err);
        }
    }
    free(mark);
    buf_free(&name);
    buf_free(&device);
    return status;
}

void pools__down(struct host *host)
{
    ceph_shutdown_pools(host->state_dir);
    char *pools = xasprintf("%s/storage-pools", host->state_dir);
    DIR *dir = opendir(pools);
    for (struct dirent *entry; dir && (entry = readdir(dir));) {
        struct error err = ERROR_INIT;
        char *folder = pool_dir__default(host, entry->d_name);
        if (host__name_ok(entry->d_name) && disks__mounted(folder) && unmount_pool(folder, &err) &&
            err.code != STATUS_NOT_FOUND)
            log_warn("pool.down", "pool=%s text=\"%s\"", entry->d_name, err.text);
        free(folder);
    }
    if (dir)
        closedir(dir);
    free(pools);
}

void pools__clean(struct host *host)
{
    char *pools = xasprintf("%s/storage-pools", host->state_dir);
    DIR *dir = opendir(pools);
    for (struct dirent *entry; dir && (entry = readdir(dir));) {
        if (!host__name_ok(entry->d_name))
            continue;
        char *folder = pool_dir__default(host, entry->d_name);
        if (!driver__is_concurrent_pool(folder))
            own_mount__begin_all(folder); /* the last daemon may have died before mounting them */
        volumes__clean(host, folder);
        shared_uses__load(host, folder);
        free(folder);
    }
    if (dir)
        closedir(dir);
    free(pools);
}
