/* See start_needs.h. */
#include "start_needs.h"

#include "instance.h"
#include "server/agent/devices/device_parts.h"
#include "server/agent/devices/devices.h"
#include "server/agent/devices/host_mounts.h"
#include "server/agent/registry/registry.h"
#include "server/agent/storage/pools.h"
#include "server/agent/system/host_context.h"
#include "server/model/device_rules.h"
#include "server/model/storage/storage_keys.h"

/* A Ceph that does not answer would block the call. */
static int check_pool(struct host *host, const PoolSpec *spec, struct error *err)
{
    int64_t used = 0, total = 0;
    if (spec == NULL || (pool_driver_remote(spec->driver) && !str_eq(spec->driver, "nfs"))) {
        return STATUS_OK;
    }
    AUTO(pool__close) struct pool pool = {0};
    if (pool__open(host, spec, &pool, err) != STATUS_OK || pool__there(&pool, err) != STATUS_OK) {
        return (int)err->code;
    }
    return pool.driver->shared ? pool.driver->space(&pool, &used, &total, err) : STATUS_OK;
}

static bool uses_hardware(const struct device *device)
{
    const char *type = device_get(device, "type");
    return !str_eq(type, "disk") && !str_eq(type, "proxy") && !str_eq(type, "tpm");
}

static int check_devices(struct host *host, const InstanceSpec *spec, struct arena *arena, struct error *err)
{
    AUTO(free_memory) char *key = instances__key(spec->project, spec->name);
    AUTO(id_ranges_free) struct id_ranges ids = {0};
    json_auto_t *parts = json_array();
    size_t count = 0;
    struct device *devices = config__devices(spec, arena, &count);
    AUTO(devices__free_keys)
    struct device_view view = {.host = host,
                               .runtime = runtime_find(host, spec->type, err),
                               .spec = spec,
                               .key = key,
                               .devices = devices,
                               .ids = &ids,
                               .dry_run = true,
                               .arena = arena,
                               .parts = parts};
    if (view.runtime == NULL) {
        return (int)err->code;
    }
    id_ranges_plain(&ids, host->map.uid, host->map.gid, host->map.size);
    for (size_t i = 0; i < count; i++) {
        bool there = false;
        if (disks__validate(&devices[i], err) != STATUS_OK ||
            disks__check_mounted(&view, &devices[i], &there, err) != STATUS_OK) {
            return (int)err->code;
        }
        if (uses_hardware(&devices[i])) {
            devices[view.count++] = devices[i];
        }
    }
    return devices__describe(&view, err);
}

int host_check_start_needs(struct host *host, const InstanceSpec *spec, struct error *err)
{
    AUTO(arena_clear) struct arena arena;
    arena_init(&arena);
    if (instances__check_spec(spec, err) != STATUS_OK || check_pool(host, spec->pool, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < spec->n_volumes; i++) {
        const VolumeSpec *volume = spec->volumes[i]->volume;
        if (volume != NULL && check_pool(host, volume->pool, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return check_devices(host, spec, &arena, err);
}
