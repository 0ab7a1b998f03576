/* See pools.h. This file has what all pools share: a marker with the pool's name, the directories for volumes, and, for
 * a pool outside the state directory, a link through which startup finds it. A pool that its driver mounts is mounted
 * on first use. */
#include "pools.h"

#include "server/agent/storage/drivers/disks.h"
#include "server/agent/system/host_context.h"
#include "volumes.h"
#include <dirent.h>
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <unistd.h>

enum { MARK_BYTES_MAX = 4096 };
#define POOL_MARK ".covey-pool"     /* holds the pool's name, and marks the directory as covey's */
#define MOUNT_MARK ".covey-mounted" /* holds the driver's name if the driver mounted the directory */

static int folder_empty(const char *path, bool *empty, struct error *err)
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
static int mark_read(const char *path, const char *name, struct error *err)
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
static int look_up(struct host *host, const PoolSpec *spec, struct pool *out, struct error *err)
{
    *out = (struct pool){.host = host, .spec = spec, .drop_volume = volumes__drop};
    if (!spec || !host__name_ok(spec->name)) {
        error_set(err, STATUS_INVALID_ARGUMENT, "Invalid storage pool name");
        return STATUS_INVALID_ARGUMENT;
    }
    out->driver = driver__find(spec->driver, err);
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

/* Mounts a pool after a reboot, or after an administrator has unmounted it. */
static int mount_again(const struct pool *pool, struct error *err)
{
    static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER; /* concurrent callers mount the pool only once */
    pthread_mutex_lock(&lock);
    int status = mark_read(pool->folder, pool->spec->name, ERROR_IGNORED);
    if (status == STATUS_NOT_FOUND) {
        status = pool->driver->mount(pool, err);
        status = status ? status : mark_read(pool->folder, pool->spec->name, err);
        status = status ? status : mark_mount(pool, err);
        if (!status)
            volumes__clean(pool->host, pool->folder);
    }
    pthread_mutex_unlock(&lock);
    return status;
}

int pool__open(struct host *host, const PoolSpec *spec, struct pool *out, struct error *err)
{
    int status = look_up(host, spec, out, err);
    if (status || !out->driver->mount)
        return status;
    struct error mark = ERROR_INIT;
    status = mark_read(out->folder, spec->name, &mark);
    if (status == STATUS_NOT_FOUND) {
        status = mount_again(out, err);
        if (status == STATUS_NOT_FOUND) /* the disk is missing and may return, so the volumes are not gone */
            err->code = status = STATUS_FAILED_PRECONDITION;
    } else if (status)
        *err = mark;
    return status;
}

int pool__there(const struct pool *pool, struct error *err)
{
    if (mark_read(pool->folder, pool->spec->name, ERROR_IGNORED))
        return error_set(err, STATUS_FAILED_PRECONDITION, "Storage pool \"%s\" is not there on this member",
                         pool->spec->name);
    return STATUS_OK;
}

bool pool__clones(const struct pool *pool)
{
    return pool->driver->volume_clone && (!pool->driver->clones || pool->driver->clones(pool));
}

/* ---- creating and removing ---- */

/* Links a pool outside the state directory, so that the next start finds it. A NULL path removes the link. */
static int set_link(const struct pool *pool, const char *path, struct error *err)
{
    char *link = folder__own(pool->host, pool->spec->name);
    int status = STATUS_OK;
    if (str_eq(link, pool->folder))
        status = STATUS_OK;
    else if (unlink(link) < 0 && errno != ENOENT)
        status = error_errno(err, errno, "Failed to replace %s", link);
    else if (path && symlink(path, link) < 0)
        status = error_errno(err, errno, "Failed to make %s", link);
    free(link);
    return status;
}

/* The folder that the driver has made or found becomes this pool's: an empty one, or its own from an earlier try. */
static int claim(const struct pool *pool, struct error *err)
{
    const char *path = pool->folder;
    char *mark = xasprintf("%s/" POOL_MARK, path);
    char *half =
        xasprintf("%s" FILE_HALF_SUFFIX, mark); /* what a daemon left that was killed while it wrote the mark */
    struct error mark_err = ERROR_INIT;
    bool empty = true;
    unlink(half);
    int status = mark_read(path, pool->spec->name, &mark_err);
    if (status == STATUS_NOT_FOUND && (status = folder_empty(path, &empty, err)) == STATUS_OK && !empty)
        status = error_set(err, STATUS_FAILED_PRECONDITION, "Source path \"%.200s\" isn't empty", path);
    else if (status && mark_err.code == (enum status)status)
        *err = mark_err;
    if (!status && chmod(path, 0711) < 0)
        status = error_errno(err, errno, "Failed to set the mode of %s", path);
    status = status ? status : file_write_atomic(mark, pool->spec->name, strlen(pool->spec->name), 0600, err);
    status = status ? status : mark_mount(pool, err);
    status = status ? status : volumes__make_folders(path, err);
    status = status ? status : set_link(pool, path, err);
    free(half);
    free(mark);
    return status;
}

static Covey__Internal__V1__PoolResponse *response_of(struct pool_answer answer[POOL_ANSWER_KEYS], struct arena *arena)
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

int pools__create(struct host *host, const PoolSpec *spec, struct arena *arena, Covey__Internal__V1__PoolResponse **out,
                  struct error *err)
{
    struct pool pool;
    struct pool_answer answer[POOL_ANSWER_KEYS] = {{0}};
    int status = look_up(host, spec, &pool, err);
    status = status ? status : pool.driver->usable(NULL, err);
    status = status ? status : pool.driver->create(&pool, answer, err);
    status = status ? status : claim(&pool, err);
    if (!status)
        *out = response_of(answer, arena);
    for (size_t i = 0; i < POOL_ANSWER_KEYS; i++)
        free(answer[i].value);
    pool__close(&pool);
    return status;
}

/* Everything of ours in the folder goes; the mark last, so that a repeated call knows it. */
static int give_up(const struct pool *pool, struct error *err)
{
    char *mark = xasprintf("%s/" POOL_MARK, pool->folder);
    int status = volumes__remove_folders(pool->host, pool->folder, pool->spec->name, err);
    char *mounted = xasprintf("%s/" MOUNT_MARK, pool->folder);
    if (!status)
        unlink(mounted);
    free(mounted);
    status = status ? status : set_link(pool, NULL, err);
    if (!status && unlink(mark) < 0)
        status = error_errno(err, errno, "Failed to give up %s", pool->folder);
    free(mark);
    return status;
}

int pools__delete(struct host *host, const PoolSpec *spec, struct error *err)
{
    struct pool pool;
    struct error opened = ERROR_INIT, mark = ERROR_INIT;
    int status = look_up(host, spec, &pool, err);
    if (status)
        return status;
    status = pool.driver->mount ? mark_read(pool.folder, spec->name, ERROR_IGNORED) : STATUS_OK;
    if (status == STATUS_NOT_FOUND)
        status = mount_again(&pool, &opened);
    if (!status)
        status = mark_read(pool.folder, spec->name, &mark);
    if (!status)
        status = give_up(&pool, err);
    else if (opened.code &&
             opened.code != STATUS_NOT_FOUND) /* it is there, but cannot be looked into: it may hold something */
        *err = opened;
    else if (status != STATUS_ALREADY_EXISTS) /* never made, or half removed: what is left of it goes */
        status = STATUS_OK;
    else { /* another pool's place */
        pool__close(&pool);
        return STATUS_OK;
    }
    status = status ? status : pool.driver->remove(&pool, err);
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
    if (!status && statvfs(pool.folder, &fs) < 0)
        status = error_errno(err, errno, "Failed to look at storage pool \"%s\"", spec->name);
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
    resources->space->total = used >= 0 ? (uint64_t)total : (uint64_t)fs.f_blocks * fs.f_frsize;
    resources->space->used = used >= 0 ? (uint64_t)used : (uint64_t)(fs.f_blocks - fs.f_bfree) * fs.f_frsize;
    resources->inodes->total = fs.f_files;
    resources->inodes->used = fs.f_files - fs.f_ffree;
    *out = resources;
    return STATUS_OK;
}

static int take_down(const char *folder, struct error *err)
{
    char *mark = xasprintf("%s/" MOUNT_MARK, folder);
    struct buf name = {0}, device = {0};
    int status = file_read(mark, MARK_BYTES_MAX, &name, err);
    const struct storage_driver *driver = status ? NULL : driver__find(name.data, err);
    if (driver) {
        status = RUN(&device, err, "findmnt", "--noheadings", "--output", "SOURCE", "--mountpoint", folder);
        status = status ? status : own_mount__end_all(folder, err);
        status = status ? status : disks__unmount(folder, err);
        if (!status && driver->leave) {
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
    char *pools = xasprintf("%s/storage-pools", host->state_dir);
    DIR *dir = opendir(pools);
    for (struct dirent *entry; dir && (entry = readdir(dir));) {
        struct error err = ERROR_INIT;
        char *folder = folder__own(host, entry->d_name);
        if (host__name_ok(entry->d_name) && disks__mounted(folder) && take_down(folder, &err) &&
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
        char *folder = folder__own(host, entry->d_name);
        own_mount__begin_all(folder); /* the last daemon may have died before mounting them */
        volumes__clean(host, folder);
        free(folder);
    }
    if (dir)
        closedir(dir);
    free(pools);
}
