/* See root_check.h. */
#include "root_check.h"

#include "machine_volume.h"
#include "pools.h"
#include "proto/core/cleanup.h"
#include "server/model/instances/instance_type.h"
#include "volumes.h"
#include <unistd.h>

static int check_container(const struct pool *pool, const char *path, int64_t size, bool is_running, int64_t *growth,
                           struct error *err)
{
    if (volumes__check_usage(pool, path, size, err) != STATUS_OK) {
        return (int)err->code;
    }
    return size > 0 && pool->driver->volume_check_resize != NULL
               ? pool->driver->volume_check_resize(pool, path, size, is_running, growth, err)
               : STATUS_OK;
}

static int check_capacity(const struct pool *pool, int64_t needed, struct error *err)
{
    int64_t used = 0, total = 0;
    if (pool->driver->space(pool, &used, &total, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (needed <= total - used) {
        return STATUS_OK;
    }
    return error_because(err, CAUSE_NO_SPACE, STATUS_FAILED_PRECONDITION,
                         "No space left in storage pool \"%s\": the larger volumes need %lld more bytes, but %lld are "
                         "free",
                         pool->spec->name, (long long)needed, (long long)(total - used));
}

int root_check__size(struct host *host, const InstanceSpec *spec, bool is_running, int64_t *taken, struct error *err)
{
    AUTO(pool__close) struct pool pool = {0};
    AUTO(free_memory) char *path = NULL;
    int64_t growth = 0;
    if (pool__open(host, spec->pool, &pool, err) != STATUS_OK || volumes__root(host, spec, &path, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (access(path, F_OK) != 0) {
        return STATUS_OK;
    }
    const int status = instance_type_is_machine(spec->type)
                           ? machine_volume__check_growth(&pool, path, volumes__root_device_size(spec), &growth, err)
                           : check_container(&pool, path, volumes__root_size(spec), is_running, &growth, err);
    if (status != STATUS_OK || growth == 0) {
        return status;
    }
    *taken = growth < INT64_MAX - *taken ? *taken + growth : INT64_MAX;
    return check_capacity(&pool, *taken, err);
}
