/* See volume_access.h. */
#include "volume_access.h"

#include "disk.h"
#include "empty_root.h"
#include "held_volumes.h"
#include "idmaps.h"
#include "proto/core/hint.h"
#include "quiesce.h"
#include "server/agent/registry/registry.h"
#include "server/model/instances/instance_type.h"
#include "shared_uses.h"
#include "volume_ids.h"
#include "volume_quota.h"
#include <errno.h>
#include <stdlib.h>
#include <unistd.h>

/* The overhead that a file system needs around a disk image: a share of its size, and a constant. An ext4 that was
 * created small spends 1/16 on inodes, however much it has grown since. */
enum { DISK_OVERHEAD_DIVISOR = 12, DISK_OVERHEAD_BYTES = 64 << 20 };

bool volume__is_root(const VolumeSpec *spec)
{
    return spec->kind == COVEY__INTERNAL__V1__VOLUME_KIND__VOLUME_ROOT;
}

/* Returns the limit for the file system. A block volume has its own size and needs some overhead. */
static int64_t volume_quota(const struct pool *pool, const VolumeSpec *spec)
{
    if (!spec->block || spec->size == 0) {
        return spec->size;
    }
    return pool->driver->sized ? spec->size + spec->size / DISK_OVERHEAD_DIVISOR + DISK_OVERHEAD_BYTES : 0;
}

struct volume_plan volume__plan(const struct opened_volume *volume)
{
    return (struct volume_plan){.pool = &volume->pool,
                                .path = volume->path,
                                .size = volume_quota(&volume->pool, volume->spec),
                                .machine = volume->spec->machine,
                                .block = volume->spec->block && !volume->spec->iso,
                                .quota = volume->spec->quota,
                                .arrives = volume->spec->arrives && !volume->spec->iso};
}

static int open_pool(struct host *host, const VolumeSpec *spec, struct opened_volume *out, struct error *err)
{
    *out = (struct opened_volume){.spec = spec};
    if (spec == NULL || !host__name_ok(spec->id)) {
        error_set(err, STATUS_INVALID_ARGUMENT, "Invalid volume ID");
        return STATUS_INVALID_ARGUMENT;
    }
    covey__internal__v1__instance_spec__init(&out->instance);
    out->instance.pool = spec->pool;
    out->instance.project = spec->project;
    out->instance.name = spec->instance;
    out->instance.uuid = spec->uuid;
    out->instance.volume = spec->id;
    out->instance.type = (char *)instance_type_name(spec->machine ? INSTANCE_TYPE_MACHINE : INSTANCE_TYPE_CONTAINER);
    return pool__open(host, spec->pool, &out->pool, err);
}

static int set_path(struct opened_volume *volume, struct error *err)
{
    const VolumeSpec *spec = volume->spec;
    if ((size_t)spec->kind >= VOLUME_FOLDERS) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "Unknown kind of volume: %d", (int)spec->kind);
    }
    volume->path = xasprintf("%s/%s/%s", volume->pool.folder, volumes__folder(spec->kind), spec->id);
    volume->counted = volume->pool.driver->volume_unlock != NULL && !volume__is_root(spec);
    if (volume->counted) {
        shared_uses__begin(volume->pool.host, volume->path);
    }
    return STATUS_OK;
}

int volume__locate(struct host *host, const VolumeSpec *spec, struct opened_volume *out, struct error *err)
{
    const int status = open_pool(host, spec, out, err);
    if (status != STATUS_OK) {
        return status;
    }
    return set_path(out, err);
}

int volume__open(struct host *host, const VolumeSpec *spec, enum volume_need need, struct opened_volume *out,
                 struct error *err)
{
    const int status = open_pool(host, spec, out, err);
    if (status != STATUS_OK) {
        return status;
    }
    if (volume__is_root(spec)) {
        if (instances__check_spec(&out->instance, err) != STATUS_OK) {
            return (int)err->code;
        }
        return volumes__find_root(host, &out->instance, need, &out->path, err);
    }
    if (spec->kind != COVEY__INTERNAL__V1__VOLUME_KIND__VOLUME_CUSTOM &&
        spec->kind != COVEY__INTERNAL__V1__VOLUME_KIND__VOLUME_SNAPSHOT) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "Unknown kind of volume: %d", (int)spec->kind);
    }
    if (set_path(out, err) != STATUS_OK) {
        return (int)err->code;
    }
    return volumes__find(&out->pool, out->path, need, err);
}

int volume__check_exists(const struct opened_volume *volume, struct error *err)
{
    if (access(volume->path, F_OK) == 0) {
        return STATUS_OK;
    }
    if (volumes__check_mounted(&volume->pool, volume->path, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (!str_empty(volume->spec->snapshot)) {
        error_set(err, STATUS_NOT_FOUND, "The data of snapshot \"%s\" is missing in storage pool \"%s\" (%s)",
                  volume->spec->snapshot, volume->spec->pool->name, volume->path);
        return error_hint(err, "if it cannot be put back, delete the snapshot");
    }
    return error_set(err, STATUS_NOT_FOUND, "This member has no volume \"%s\" in storage pool \"%s\"", volume->spec->id,
                     volume->spec->pool->name);
}

int volume__check_files(const struct opened_volume *volume, struct error *err)
{
    /* Version 0.2 stored an empty container from LXD as it came. */
    if (volume->spec->may_be_empty && empty_root__is_missing(volume->path)) {
        return STATUS_OK;
    }
    if (volume->spec->may_be_empty && volume__is_root(volume->spec)) { /* an earlier version may have created it */
        (void)empty_root__mark(volume->path, ERROR_IGNORED);
    }
    char *root = xasprintf("%s/rootfs", volume->path);
    const int status = access(root, F_OK) != 0 && errno == ENOENT
                           ? error_set(err, STATUS_DATA_LOSS, "The volume has lost its files: %s is missing", root)
                           : STATUS_OK;
    free(root);
    return status;
}

int volume__open_existing(struct host *host, const VolumeSpec *spec, enum volume_need need, struct opened_volume *out,
                          struct error *err)
{
    const int status = volume__open(host, spec, need, out, err);
    if (status != STATUS_OK) {
        return status;
    }
    char *held = spec->kind == COVEY__INTERNAL__V1__VOLUME_KIND__VOLUME_SNAPSHOT ? held_volumes__find(spec->id) : NULL;
    if (held != NULL) {
        free(out->path);
        out->path = held;
    }
    return volume__check_exists(out, err);
}

int volume__open_local(struct host *host, const VolumeSpec *spec, struct opened_volume *out, struct error *err)
{
    const int status = volume__locate(host, spec, out, err);
    if (status != STATUS_OK) {
        return status;
    }
    if (out->pool.driver->volume_find == NULL || out->pool.driver->concurrent) {
        volume__close(out);
        return volume__open_existing(host, spec, VOLUME_DIRECTORY, out, err);
    }
    if (access(out->path, F_OK) != 0) {
        return error_set(err, STATUS_NOT_FOUND, "Volume \"%s\" is not on this member", spec->id);
    }
    return STATUS_OK;
}

void volume__close(struct opened_volume *volume)
{
    if (volume->counted) {
        shared_uses__end(volume->pool.host, volume->path);
    }
    pool__close(&volume->pool);
    free(volume->path);
}

bool volumes__is_elsewhere(struct host *host, const VolumeSpec *spec)
{
    struct opened_volume volume;
    const bool here =
        volume__open_local(host, spec, &volume, ERROR_IGNORED) == STATUS_OK && !driver__is_unlocked(volume.path);
    const bool shared =
        volume.pool.driver != NULL && volume.pool.driver->volume_find != NULL && !volume.pool.driver->concurrent;
    volume__close(&volume);
    return !here && shared;
}

/* Every attachment reads the volume. A failure must prevent neither that nor a backup. */
static void confine_custom(const struct opened_volume *volume)
{
    struct error err = ERROR_INIT;
    if (volume->spec->kind == COVEY__INTERNAL__V1__VOLUME_KIND__VOLUME_CUSTOM &&
        volume_quota__confine(&volume->pool, volume->path, volume->spec->quota, &err) != STATUS_OK) {
        log_warn("volume.size", "path=%s text=\"%s\"", volume->path, err.text);
    }
}

static int read_volume(struct host *host, const VolumeSpec *spec, bool freeze,
                       int (*use)(void *ud, const char *path, struct error *err), void *ud, struct error *err)
{
    struct opened_volume volume;
    struct quiesce quiesce = {0};
    struct volume_reading reading = {0};
    const struct host_job_request request = {.kind = HOST_JOB_COPY, .spec = &volume.instance};
    const bool ready =
        volume__open_existing(host, spec, VOLUME_FILES, &volume, err) == STATUS_OK &&
        volume__check_files(&volume, err) == STATUS_OK &&
        (!freeze || !volume__is_root(spec) || quiesce__begin_paused(host, request, &quiesce, err) == STATUS_OK) &&
        volumes__read_begin(volume.path, &reading, err) == STATUS_OK;
    if (ready) {
        confine_custom(&volume);
    }
    int status = ready ? use(ud, volume.path, err) : (int)err->code;
    volumes__read_end(&reading);
    if (status == STATUS_OK) {
        status = quiesce__check_pause(&quiesce, err);
    }
    quiesce__end(&quiesce);
    volume__close(&volume);
    return status;
}

int volumes__read(struct host *host, const VolumeSpec *spec, int (*use)(void *ud, const char *path, struct error *err),
                  void *ud, struct error *err)
{
    return read_volume(host, spec, true, use, ud, err);
}

int volumes__read_live(struct host *host, const VolumeSpec *spec,
                       int (*use)(void *ud, const char *path, struct error *err), void *ud, struct error *err)
{
    return read_volume(host, spec, false, use, ud, err);
}

static int create_if_missing(const struct opened_volume *volume, const struct volume_content *content,
                             struct error *err)
{
    if (volume__is_root(volume->spec)) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "A root volume can only be created together with its instance");
    }
    if (access(volume->path, F_OK) == 0) {
        return STATUS_OK;
    }
    struct volume_plan plan = volume__plan(volume);
    plan.content = content;
    return volumes__make(&plan, err);
}

int volumes__receive(struct host *host, const VolumeSpec *spec, const struct volume_content *content, struct error *err)
{
    struct opened_volume volume;
    int status = volume__open(host, spec, VOLUME_TARGET, &volume, err);
    if (status == STATUS_OK) {
        status = create_if_missing(&volume, content, err);
    }
    volume__close(&volume);
    return status;
}

static int write_empty_volume(struct host *host, const VolumeSpec *spec, const char *folder,
                              const struct id_ranges *ids, struct error *err)
{
    /* As in LXD, users other than root can pass through the root directory of a new volume but not list it. */
    if (empty_root__create(folder, ids, 0711, err) != STATUS_OK || idmap__record(host, folder, ids, err) != STATUS_OK) {
        return (int)err->code;
    }
    return spec->block ? disk__resize(folder, spec->size, err) : volume_ids__set_initial(spec, folder, ids, err);
}

int volumes__fill_empty(struct host *host, const VolumeSpec *spec, const char *folder, struct error *err)
{
    struct id_ranges ids = {0};
    volume_ids__new(host, spec, &ids);
    const int status = write_empty_volume(host, spec, folder, &ids, err);
    id_ranges_free(&ids);
    return status;
}

struct new_volume {
    struct host *host;
    const VolumeSpec *spec;
};

static int fill_empty(void *ud, const char *folder, struct error *err)
{
    const struct new_volume *volume = ud;
    return volumes__fill_empty(volume->host, volume->spec, folder, err);
}

int volumes__create(struct host *host, const VolumeSpec *spec, struct error *err)
{
    if (spec->kind != COVEY__INTERNAL__V1__VOLUME_KIND__VOLUME_CUSTOM)
        return error_set(err, STATUS_INVALID_ARGUMENT, "Only custom volumes can be created empty");
    return volumes__receive(
        host, spec,
        &(const struct volume_content){NULL, fill_empty, &(struct new_volume){host, spec}, .empty_disk = true}, err);
}

static int resize_volume(struct host *host, const struct opened_volume *volume, struct error *err)
{
    const VolumeSpec *spec = volume->spec;
    const bool needs_limit =
        !spec->block || (volume->pool.driver->sized && spec->size > disk__usage(&volume->pool, volume->path).total);
    if (needs_limit &&
        volumes__limit(&volume->pool, volume->path, volume_quota(&volume->pool, spec), err) != STATUS_OK) {
        return (int)err->code;
    }
    if (spec->block && disk__resize(volume->path, spec->size, err) != STATUS_OK) {
        return (int)err->code;
    }
    return volume_ids__record_unmapped(host, spec, volume->path, err);
}

int volumes__resize(struct host *host, const VolumeSpec *spec, struct error *err)
{
    struct opened_volume volume;
    int status = volume__open_existing(host, spec, VOLUME_FILES, &volume, err);
    if (status == STATUS_OK) {
        status = resize_volume(host, &volume, err);
    }
    volume__close(&volume);
    return status;
}
