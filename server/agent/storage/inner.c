/* See inner.h. Paths from another server are untrusted; the driver resolves them only within the volume. */
#include "inner.h"

#include "pools.h"
#include "volume_quota.h"
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>

#define PREFIX "rootfs/"

json_t *inner__describe(struct host *host, const PoolSpec *spec, const char *volume)
{
    struct pool pool;
    struct inner_volumes inner = {0};
    struct error why = ERROR_INIT;
    json_t *out = NULL;
    int status = pool__open(host, spec, &pool, &why);
    if (!status && pool.driver->inner_list && pool.driver->inner_list(volume, &inner, &why))
        log_warn("migration.subvolumes", "text=\"%s\"", why.text); /* they arrive as directories */
    for (size_t i = 0; i < inner.count; i++) {
        out = out ? out : json_array();
        json_array_append_new(
            out, json_pack("{s:s, s:b}", "path", inner.items[i].path, "readonly", (int)inner.items[i].read_only));
    }
    inner_volumes_free(&inner);
    pool__close(&pool);
    return out;
}

static const char *path_in_rootfs(const json_t *one)
{
    const char *path = json_string_value(json_object_get(one, "path"));
    return path && str_prefix(path, PREFIX) ? path : NULL;
}

static bool is_listed(const struct inner_volumes *inner, const char *path)
{
    for (size_t i = 0; i < inner->count; i++)
        if (str_eq(inner->items[i].path, path))
            return true;
    return false;
}

int inner__prepare(struct host *host, const PoolSpec *spec, const char *volume, const json_t *told, int64_t quota,
                   struct error *err)
{
    struct pool pool;
    struct inner_volumes inner = {0};
    const json_t *one;
    size_t i;
    int status = pool__open(host, spec, &pool, err);
    const bool knows_inner =
        !status && pool.driver->inner_list && pool.driver->inner_list(volume, &inner, ERROR_IGNORED) == STATUS_OK;
    for (size_t k = 0; k < inner.count; k++)
        pool.driver->inner_lock(volume, inner.items[k].path, false, ERROR_IGNORED);
    json_array_foreach((json_t *)(uintptr_t)told, i, one)
    {
        const char *path = path_in_rootfs(one);
        struct error why = ERROR_INIT;
        if (knows_inner && pool.driver->inner_make && path && !is_listed(&inner, path) &&
            pool.driver->inner_make(volume, path, NULL, &why))
            log_info("migration.subvolume", "text=\"%s\"", why.text);
    }
    if (!status)
        status = volume_quota__confine(&pool, volume, quota, err);
    inner_volumes_free(&inner);
    pool__close(&pool);
    return status;
}

int inner__finish(struct host *host, const PoolSpec *spec, const char *volume, const json_t *told, struct error *err)
{
    struct pool pool;
    int status = told ? pool__open(host, spec, &pool, err) : STATUS_OK;
    if (!told || status)
        return status;
    for (size_t i = json_array_size(told); i > 0 && !status && pool.driver->inner_lock; i--) {
        const json_t *one = json_array_get(told, i - 1);
        if (path_in_rootfs(one) && json_is_true(json_object_get(one, "readonly")))
            status = pool.driver->inner_lock(volume, path_in_rootfs(one), true, err);
    }
    pool__close(&pool);
    return status;
}
