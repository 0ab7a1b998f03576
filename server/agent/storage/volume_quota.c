/* See volume_quota.h. */
#include "volume_quota.h"

#include "disk.h"
#include "proto/core/cleanup.h"
#include "proto/core/hint.h"
#include "server/model/storage/pool_fill.h"
#include "tree_size.h"
#include "volume_access.h"

enum {
    STEP_MS = 1000,
    OVERRUN_BYTES = 1 << 20, /* a full volume can be beyond its limit by a constant and a share */
    OVERRUN_DIVISOR = 32,
    RESERVED_BYTES = 64 << 20, /* btrfs reserves quota for the metadata of many files at a time */
};

static int add_up_files(const char *path, int64_t *bytes, struct error *err)
{
    struct tree_size *tree = tree_size__create(path);
    while (!tree_size__step(tree, STEP_MS, bytes)) {
    }
    tree_size__destroy(tree);
    return *bytes >= 0 ? STATUS_OK
                       : error_set(err, STATUS_FAILED_PRECONDITION,
                                   "The volume cannot be measured for its project's disk quota, because some of its "
                                   "directories are unreadable or nested too deeply");
}

int volume_quota__measure(const struct pool *pool, const char *path, bool has_disk, int64_t *bytes, struct error *err)
{
    const struct storage_driver *driver = pool->driver;
    if (has_disk) {
        *bytes = disk__usage(pool, path).used;
        return STATUS_OK;
    }
    if (driver->volume_used_nested != NULL) {
        *bytes = driver->volume_used_nested(path);
    } else if (driver->volume_limit != NULL && !driver->shared) {
        *bytes = -1; /* a snapshot in a `dir` pool may lack a quota project */
    } else {
        *bytes = driver->volume_used != NULL ? driver->volume_used(path) : -1;
    }
    return *bytes >= 0 || driver->shared ? STATUS_OK : add_up_files(path, bytes, err);
}

static int refuse(const char *subject, int64_t bytes, const char *limit, int64_t allowed, struct error *err)
{
    AUTO(arena_clear) struct arena arena;
    arena_init(&arena);
    return error_because(err, CAUSE_PROJECT_LIMIT, STATUS_FAILED_PRECONDITION, "%s %s, which exceeds %s of %s", subject,
                         pool_fill_size_text(bytes, &arena), limit, pool_fill_size_text(allowed, &arena));
}

int volume_quota__add_snapshot(struct host *host, const VolumeSpec *snapshot, int64_t *total, struct error *err)
{
    int64_t bytes = 0;
    if (snapshot == NULL || !snapshot->arrives || snapshot->kind != COVEY__INTERNAL__V1__VOLUME_KIND__VOLUME_SNAPSHOT) {
        return STATUS_OK;
    }
    AUTO(volume__close) struct opened_volume volume;
    if (volume__open_existing(host, snapshot, VOLUME_FILES, &volume, err) != STATUS_OK ||
        volume_quota__measure(&volume.pool, volume.path, snapshot->block || snapshot->machine, &bytes, err) !=
            STATUS_OK) {
        return (int)err->code;
    }
    *total += bytes > 0 ? bytes : 0;
    return *total <= snapshot->quota
               ? STATUS_OK
               : refuse("The snapshots hold at least", *total, "the project's disk quota", snapshot->quota, err);
}

/* A copy of a full volume needs more than its size while it is written, so such volumes get their limits last. Those
 * with a file system of their own have them from the start, except for a snapshot on ZFS. */
static bool needs_bound(const struct volume_plan *plan)
{
    const struct storage_driver *driver = plan->pool->driver;
    const bool lacks_size = plan->size == 0 && !plan->machine && !plan->block;
    return plan->arrives && plan->quota > 0 && plan->content->is_volume &&
           (driver->volume_limit != NULL || (driver->volume_quota != NULL && lacks_size));
}

/* An update may write a file before it deletes another. */
int64_t volume_quota__arrival_limit(int64_t bytes, bool is_update)
{
    if (bytes == 0 || bytes > INT64_MAX / 4) {
        return 0;
    }
    return (is_update ? 2 * bytes : bytes) + bytes / OVERRUN_DIVISOR + RESERVED_BYTES;
}

int volume_quota__begin_arrival(const struct volume_plan *plan, const char *folder, bool is_clone, struct error *err)
{
    const int64_t limit = volume_quota__arrival_limit(plan->size > plan->quota ? plan->size : plan->quota, is_clone);
    return needs_bound(plan) && limit > 0 ? volumes__set_limit(plan->pool, folder, limit, err) : STATUS_OK;
}

int volume_quota__end_arrival(const struct volume_plan *plan, const char *folder, struct error *err)
{
    int64_t bytes = 0;
    if (needs_bound(plan) && volumes__set_limit(plan->pool, folder, 0, err) != STATUS_OK) {
        return (int)err->code;
    }
    /* The leader compares the size of a disk, which it can raise. */
    if (!plan->arrives || plan->quota == 0 || !plan->content->is_volume || plan->size == 0 || plan->machine ||
        plan->block) {
        return STATUS_OK;
    }
    if (volume_quota__measure(plan->pool, folder, false, &bytes, err) != STATUS_OK) {
        return (int)err->code;
    }
    const int64_t overrun = (plan->size < OVERRUN_BYTES ? plan->size : OVERRUN_BYTES) + plan->size / OVERRUN_DIVISOR;
    if (bytes - overrun <= plan->size) {
        return STATUS_OK;
    }
    refuse("The volume would hold", bytes, "its size", plan->size, err);
    return error_hint(err, "the project's disk quota counts that size, so set a larger one");
}

int volume_quota__confine(const struct pool *pool, const char *path, int64_t quota, struct error *err)
{
    return quota > 0 && pool->driver->volume_confine != NULL ? pool->driver->volume_confine(path, err) : STATUS_OK;
}
