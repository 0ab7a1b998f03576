/* See unpacked.h. An image is unpacked only after it has a record, so pools are listed before records are read. */
#include "unpacked.h"

#include "images.h"
#include "server/cluster/agents.h"
#include "server/cluster/members.h"
#include "server/core/scheduler/scheduler.h"
#include "server/services/pools/pools.h"
#include "server/services/pools/remote.h"
#include "server/services/pools/rules.h"
#include <stdatomic.h>

enum { INTERVAL_MS = IMAGES_SYNC_INTERVAL_S * 1000, RETRY_MS = 30 * 1000 };

static atomic_bool failed; /* the last attempt */

struct pool_list {
    struct arena *arena;
    Covey__Internal__V1__PoolSpec **items;
    size_t count;
};

static int read_pools(struct sql *sql, void *ud, struct error *err)
{
    struct pool_list *in = ud;
    return pools_of_member(sql, daemon_id(the_daemon), &in->items, &in->count, in->arena, err);
}

struct image_lookup {
    const char *prefix; /* of the fingerprint */
    int64_t exists;
};

static int read_exists(struct sql *sql, void *ud, struct error *err)
{
    struct image_lookup *in = ud;
    return sql_get_int(sql, &in->exists, err,
                       "SELECT EXISTS (SELECT 1 FROM images WHERE substr(fingerprint, 1, length(?1)) = ?1)", "s",
                       in->prefix);
}

static int remove_if_deleted(const Covey__Internal__V1__PoolSpec *pool, const char *prefix, struct arena *arena,
                             struct error *err)
{
    struct image_lookup lookup = {.prefix = prefix};
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_exists, &lookup, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (lookup.exists != 0) {
        return STATUS_OK;
    }
    Covey__Internal__V1__PoolSpec *request = (Covey__Internal__V1__PoolSpec *)codec_copy(&pool->base, arena);
    pool_spec_tell(request, "volatile.ceph.image", prefix, arena);
    return agent_update_pool(to_agent(daemon_id(the_daemon), arena, 0), request, NULL, err);
}

static int clean_pool(const Covey__Internal__V1__PoolSpec *pool, struct arena *arena, struct error *err)
{
    Covey__Internal__V1__ListVolumesResponse *images = NULL;
    if (agent_list_unpacked_images(to_agent(daemon_id(the_daemon), arena, 0), pool, &images, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < images->n_volumes; i++) {
        if (remove_if_deleted(pool, images->volumes[i]->id, arena, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

void images_remove_unpacked(void)
{
    struct arena arena;
    arena_init(&arena);
    struct pool_list pools = {.arena = &arena};
    atomic_store(&failed, false);
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_pools, &pools, NULL, ERROR_IGNORED) != STATUS_OK) {
        pools.count = 0;
        atomic_store(&failed, true);
    }
    for (size_t i = 0; i < pools.count; i++) {
        struct error err = ERROR_INIT;
        if (pool_driver_remote(pools.items[i]->driver) && clean_pool(pools.items[i], &arena, &err) != STATUS_OK) {
            log_warn("image.unpacked", "pool=%s error=\"%s\"", pools.items[i]->name, err.text);
            scheduler_fail(&err);
            atomic_store(&failed, true);
        }
    }
    arena_clear(&arena);
}

static bool is_retry_due(int64_t elapsed_ms)
{
    return atomic_load(&failed) && elapsed_ms >= RETRY_MS;
}

void images_unpacked_register(void)
{
    static const struct scheduler_job job = {.name = "unpacked images",
                                             .interval_ms = INTERVAL_MS,
                                             .is_due = is_retry_due,
                                             .run = images_remove_unpacked,
                                             .settles = true};
    scheduler_add(&job);
}
