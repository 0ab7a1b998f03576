/* The root volumes of instances; see volumes.h. */
#include "volumes.h"

#include "deltas.h"
#include "disk.h"
#include "machine_volume.h"
#include "partition_table.h"
#include "server/agent/registry/registry.h"
#include "server/model/device_rules.h"
#include "server/model/instances/instance_type.h"
#include "volume_quota.h"
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

/* Renames a volume that an older version named after its container. A link of that name leads to another volume. */
static int find_root_path(const struct pool *pool, const InstanceSpec *spec, enum volume_need need, char **path,
                          struct error *err)
{
    char *id = instances__id(spec), *key = instances__key(spec->project, spec->name);
    char *former = xasprintf("%s/containers/%s", pool->folder, key);
    *path = xasprintf("%s/containers/%s", pool->folder, id);
    int status = STATUS_OK;
    struct stat file;
    if (!str_empty(spec->volume) && str_eq(spec->volume, spec->uuid) && access(*path, F_OK) < 0 &&
        lstat(former, &file) == 0 && S_ISDIR(file.st_mode) && volumes__owner(former, spec->uuid) == OWNER_SAME &&
        rename(former, *path) < 0)
        status = error_errno(err, errno, "Failed to rename the volume");
    else
        status = volumes__find(pool, *path, need, err);
    free(id);
    free(key);
    free(former);
    if (status) {
        free(*path);
        *path = NULL;
    }
    return status;
}

/* Call pool__close() and free *path, after a failure too. */
static int open_root(struct host *host, const InstanceSpec *spec, enum volume_need need, struct pool *pool, char **path,
                     struct error *err)
{
    *path = NULL;
    const int status = pool__open(host, spec->pool, pool, err);
    if (status != STATUS_OK) {
        return status;
    }
    return find_root_path(pool, spec, need, path, err);
}

int volumes__find_root(struct host *host, const InstanceSpec *spec, enum volume_need need, char **path,
                       struct error *err)
{
    struct pool pool;
    int status = open_root(host, spec, need, &pool, path, err);
    pool__close(&pool);
    return status;
}

int volumes__root(struct host *host, const InstanceSpec *spec, char **path, struct error *err)
{
    return volumes__find_root(host, spec, VOLUME_FILES, path, err);
}

/* Returns the limit of the root disk in bytes, 0 for none, or -1 if the request does not describe that disk. */
static int64_t root_size(const InstanceSpec *spec, bool with_default)
{
    struct arena arena;
    size_t count;
    int64_t bytes = 0;
    arena_init(&arena);
    const struct device *devices = config__devices(spec, &arena, &count), *root = devices_root(devices, count);
    const char *text = root ? device_get(root, "size") : NULL;
    if (!text && spec->pool && with_default)
        text = pools__key(spec->pool, "volume.size");
    if (text && size_parse(text, &bytes))
        bytes = 0;
    arena_clear(&arena);
    return root && spec->pool ? bytes : -1;
}

int64_t volumes__root_size(const InstanceSpec *spec)
{
    const int64_t size = root_size(spec, true);
    return size > 0 ? size : 0;
}

int64_t volumes__root_device_size(const InstanceSpec *spec)
{
    const int64_t size = root_size(spec, false);
    return size > 0 ? size : 0;
}

/* Only the cluster assigns an ID other than the instance's UUID, and never twice. Such a volume may bear another mark,
 * as after its recovery from a backup. */
static bool is_own_root(const char *path, const InstanceSpec *spec)
{
    return (!str_empty(spec->volume) && !str_eq(spec->volume, spec->uuid)) ||
           volumes__owner(path, spec->uuid) == OWNER_SAME;
}

int volumes__root_make(struct host *host, const InstanceSpec *spec, const struct volume_content *content,
                       struct error *err)
{
    struct pool pool;
    char *path = NULL;
    int status = open_root(host, spec, VOLUME_TARGET, &pool, &path, err);
    if (!status && access(path, F_OK) == 0) { /* from an earlier attempt or another member, or another instance's */
        status = is_own_root(path, spec)
                     ? STATUS_OK
                     : error_set(err, STATUS_ALREADY_EXISTS,
                                 "A volume of instance \"%s\" already exists on this member", spec->name);
    } else if (!status) {
        const bool machine = instance_type_is_machine(spec->type);
        const struct volume_plan plan = {.pool = &pool,
                                         .path = path,
                                         .uuid = spec->uuid,
                                         .size = volumes__root_size(spec),
                                         .content = content,
                                         .machine = machine,
                                         .grows_disk = machine && !content->is_volume,
                                         .quota = spec->quota,
                                         .arrives = spec->arrives};
        status = volumes__make(&plan, err);
    }
    free(path);
    pool__close(&pool);
    return status;
}

int volumes__check_root_creation(struct host *host, const InstanceSpec *spec, struct error *err)
{
    struct pool pool;
    char *path = NULL;
    int status = open_root(host, spec, VOLUME_FILES, &pool, &path, err);
    if (status == STATUS_OK) {
        status = volumes__check_creation(&pool, path, err);
    }
    free(path);
    pool__close(&pool);
    return status;
}

static int grow_disk(const struct pool *pool, const InstanceSpec *spec, const char *path, int64_t size,
                     struct error *err)
{
    const int64_t before = disk__size(path);
    if (machine_volume__grow(pool, path, size, err) != STATUS_OK) {
        return (int)err->code;
    }
    return disk__size(path) > before && !instances__alive(instances__status(pool->host, spec, NULL))
               ? partition_table__follow_growth(pool->host, path, err)
               : STATUS_OK;
}

int volumes__root_limit(struct host *host, const InstanceSpec *spec, struct error *err)
{
    struct pool pool;
    char *path = NULL;
    const bool machine = instance_type_is_machine(spec->type);
    const int64_t size = root_size(spec, !machine);
    if (size < 0)
        return STATUS_OK;
    int status = open_root(host, spec, VOLUME_FILES, &pool, &path, err);
    if (status == STATUS_OK && access(path, F_OK) == 0) {
        status = volume_quota__confine(&pool, path, spec->quota, err);
        if (status == STATUS_OK) {
            status = machine ? grow_disk(&pool, spec, path, size, err) : volumes__limit(&pool, path, size, err);
        }
    }
    free(path);
    pool__close(&pool);
    return status;
}

/* A question about the state never takes the root of a shared pool, which a move may be releasing for its target. */
static int find_measured_root(const struct pool *pool, const InstanceSpec *spec, char **path)
{
    if (pool->driver->volume_release == NULL) {
        return find_root_path(pool, spec, VOLUME_DIRECTORY, path, ERROR_IGNORED);
    }
    char *id = instances__id(spec);
    *path = xasprintf("%s/containers/%s", pool->folder, id);
    free(id);
    return access(*path, F_OK) == 0 ? STATUS_OK : STATUS_NOT_FOUND;
}

int64_t volumes__root_used(struct host *host, const InstanceSpec *spec)
{
    struct pool pool;
    char *path = NULL;
    int status = pool__open(host, spec->pool, &pool, ERROR_IGNORED);
    if (status == STATUS_OK) {
        status = find_measured_root(&pool, spec, &path);
    }
    int64_t used = -1;
    if (status == STATUS_OK && instance_type_is_machine(spec->type)) {
        used = disk__usage(&pool, path).used;
    } else if (status == STATUS_OK && pool.driver->volume_used != NULL) {
        used = pool.driver->volume_used(path);
    }
    free(path);
    pool__close(&pool);
    return used;
}

int volumes__root_delete(struct host *host, const InstanceSpec *spec, struct error *err)
{
    struct pool pool;
    char *path = NULL;
    int status = open_root(host, spec, VOLUME_DIRECTORY, &pool, &path, err);
    if (status == STATUS_OK) {
        status = volumes__check_mounted(&pool, path, err);
    }
    if (status == STATUS_OK) {
        status = deltas__release_base(&pool, path, err);
    }
    pool__close(&pool);
    /* A volume named after its instance may belong to a later instance of that name. IDs are never reused. */
    if (!status && (!str_empty(spec->volume) || volumes__owner(path, spec->uuid) != OWNER_OTHER))
        status = (str_empty(spec->volume) ? volumes__drop : volumes__remove)(host, path, err);
    free(path);
    return status;
}
