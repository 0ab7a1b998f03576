/* See volume_requests.h. */
#include "volume_requests.h"

#include "backup_files.h"
#include "server/agent/devices/devices.h"
#include "server/agent/devices/disk_growth.h"
#include "server/agent/instance/instance.h"
#include "server/agent/storage/deltas.h"
#include "server/agent/storage/disk.h"
#include "server/agent/storage/drivers/ceph_health.h"
#include "server/agent/storage/links.h"
#include "server/agent/storage/volume_access.h"
#include "server/agent/storage/volume_quota.h"
#include "server/agent/storage/volume_visits.h"
#include "server/agent/storage/volumes.h"
#include "server/agent/system/host_context.h"

static int delete_opened(struct host *host, const struct opened_volume *volume, struct error *err)
{
    if (volume__is_root(volume->spec)) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "A root volume can only be deleted together with its instance");
    }
    if (volumes__check_mounted(&volume->pool, volume->path, err) != STATUS_OK ||
        deltas__release_base(&volume->pool, volume->path, err) != STATUS_OK) {
        return (int)err->code;
    }
    return volumes__remove(host, volume->path, err);
}

int volumes__delete(struct host *host, const VolumeSpec *spec, struct error *err)
{
    if (spec->kind == COVEY__INTERNAL__V1__VOLUME_KIND__VOLUME_BACKUP) {
        host_backup_remove(host, spec->id);
        return STATUS_OK;
    }
    if (ceph_health_check_not_full(spec->pool, err) != STATUS_OK ||
        volume_visits__end_all(host, spec->id, err) != STATUS_OK) {
        return (int)err->code;
    }
    struct opened_volume volume;
    int status = volume__open(host, spec, VOLUME_DIRECTORY, &volume, err);
    if (status == STATUS_OK) {
        status = delete_opened(host, &volume, err);
    }
    volume__close(&volume);
    return status;
}

static int release_unused(const struct pool *pool, const char *path, struct error *err)
{
    struct arena arena;
    arena_init(&arena);
    const char *user = disks__user(pool->host, path, &arena);
    int status = user ? error_because(err, CAUSE_IN_USE, STATUS_FAILED_PRECONDITION,
                                      "A running instance uses it on another cluster member")
                      : pool->driver->volume_release(pool, path, err);
    if (status == STATUS_OK) {
        links__tidy(pool->host, path);
    }
    arena_clear(&arena);
    return status;
}

static int release_located(struct host *host, const struct opened_volume *volume, struct rpc_call *call,
                           struct error *err)
{
    if (volume->pool.driver->volume_release == NULL) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "Storage pool \"%s\" is not shared between members",
                         volume->spec->pool->name);
    }
    if (!volume__is_root(volume->spec)) {
        return release_unused(&volume->pool, volume->path, err);
    }
    AUTO(host_job_end) struct host_job *job = NULL;
    const struct host_job_request request = {.kind = HOST_JOB_ROOT, .spec = &volume->instance, .call = call};
    if (host_job_begin_if_known(host, request, &job, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (job == NULL) { /* another copy has the name */
        return release_unused(&volume->pool, volume->path, err);
    }
    return instances__give_away(job, &volume->instance, &volume->pool, volume->path, err);
}

int volumes__release(struct host *host, const VolumeSpec *spec, struct rpc_call *call, struct error *err)
{
    if (volume_visits__end_all(host, spec->id, err) != STATUS_OK) {
        return (int)err->code;
    }
    struct opened_volume volume;
    int status = volume__locate(host, spec, &volume, err);
    if (status == STATUS_OK) {
        status = release_located(host, &volume, call, err);
    }
    volume__close(&volume);
    return status;
}

int volumes__resize_attached(struct host *host, const VolumeSpec *spec, struct rpc_call *call, struct error *err)
{
    if (!spec->block) {
        return volumes__resize(host, spec, err);
    }
    AUTO(volume__close) struct opened_volume volume;
    if (volume__locate(host, spec, &volume, err) != STATUS_OK) {
        return (int)err->code;
    }
    return disk_growth__resize_volume(host, spec, volume.path, call, err);
}

int volumes__usage(struct host *host, const VolumeSpec *spec, struct arena *arena,
                   Covey__Internal__V1__VolumeUsage *out, struct error *err)
{
    struct opened_volume volume;
    if (volume__open_existing(host, spec, spec->measures ? VOLUME_FILES : VOLUME_DIRECTORY, &volume, err) !=
        STATUS_OK) {
        volume__close(&volume);
        return (int)err->code;
    }
    if (spec->measures) {
        const int status =
            volume_quota__measure(&volume.pool, volume.path, spec->block || spec->machine, &out->used, err);
        volume__close(&volume);
        return status;
    }
    if (spec->block || spec->machine) {
        const struct disk_usage usage = disk__usage(&volume.pool, volume.path);
        out->used = usage.used;
        out->total = usage.total;
    } else {
        out->used = volume.pool.driver->volume_used != NULL ? volume.pool.driver->volume_used(volume.path) : -1;
        out->total = spec->size;
    }
    const bool custom = spec->kind == COVEY__INTERNAL__V1__VOLUME_KIND__VOLUME_CUSTOM;
    const char *user = custom ? disks__user(host, volume.path, arena) : NULL;
    out->user = (char *)(user != NULL ? user : "");
    volume__close(&volume);
    return STATUS_OK;
}

static int request_usage(struct host *host, const char *address, const VolumeSpec *volume, struct arena *arena,
                         ProtobufCMessage **usage, struct error *err)
{
    struct rpc_channel *channel = host->config.channel != NULL ? host->config.channel(host->config.ud, address) : NULL;
    if (channel == NULL) {
        return error_set(err, STATUS_UNAVAILABLE, "Cluster member at %s cannot be reached", address);
    }
    const int status = rpc_unary(channel, "covey.internal.v1.Agent", "GetVolumeUsage", &volume->base, usage, arena,
                                 &(struct rpc_options){0}, err);
    rpc_channel_unref(channel);
    return status;
}

int volumes__measure_disk(struct host *host, const char *address, const VolumeSpec *volume, int64_t *disk_bytes,
                          struct error *err)
{
    Covey__Internal__V1__VolumeUsage local = COVEY__INTERNAL__V1__VOLUME_USAGE__INIT;
    ProtobufCMessage *usage = &local.base;
    struct arena arena;
    arena_init(&arena);
    const int status = str_empty(address) ? volumes__usage(host, volume, &arena, &local, err)
                                          : request_usage(host, address, volume, &arena, &usage, err);
    *disk_bytes = status == STATUS_OK ? ((const Covey__Internal__V1__VolumeUsage *)usage)->total : 0;
    arena_clear(&arena);
    return status;
}
