/* Storage pools of a joiner, the leader's side: what it has must fit, and what it made is written down. Inside of transactions. */
#include "join.h"

#include "pools.h"
#include "rules.h"
#include <string.h>

static int read_pool_keys(struct sql *sql, struct arena *arena, int64_t id, Covey__Internal__V1__PoolSpec *pool, struct error *err)
{
    bool more = false;
    pool->config = arena_alloc(arena, POOL_KEYS_MAX * sizeof *pool->config);
    struct sql_stmt *s = sql_query(sql, "SELECT key, value FROM storage_pools_config WHERE storage_pool_id = ?1 AND node_id IS NULL ORDER BY key", "i", id);
    while (!more && sql_next(s)) {
        more = pool->n_config == POOL_KEYS_MAX;
        if (!more) {
            Covey__Internal__V1__PoolSpec__ConfigEntry *entry = arena_alloc(arena, sizeof *entry);
            covey__internal__v1__pool_spec__config_entry__init(entry);
            entry->key = arena_strdup(arena, sql_text(s, 0));
            entry->value = arena_strdup(arena, sql_text(s, 1));
            pool->config[pool->n_config++] = entry;
        }
    }
    int status = sql_done(s, err);
    return status == STATUS_OK && more ? error_set(err, STATUS_RESOURCE_EXHAUSTED, "storage pool %s has more than %d keys", pool->name, POOL_KEYS_MAX) : status;
}

static int read_pools(struct sql *sql, Covey__Internal__V1__AcceptResponse *out, struct arena *arena, struct error *err)
{
    bool more = false;
    int status = STATUS_OK;
    out->pools = arena_alloc(arena, JOIN_POOLS_MAX * sizeof *out->pools);
    struct sql_stmt *s = sql_query(sql, "SELECT id, name, driver FROM storage_pools WHERE state = 1 ORDER BY name", "");
    while (status == STATUS_OK && !more && sql_next(s)) {
        more = out->n_pools == JOIN_POOLS_MAX;
        if (!more) {
            Covey__Internal__V1__PoolSpec *pool = arena_alloc(arena, sizeof *pool);
            covey__internal__v1__pool_spec__init(pool);
            pool->name = arena_strdup(arena, sql_text(s, 1));
            pool->driver = arena_strdup(arena, sql_text(s, 2));
            out->pools[out->n_pools++] = pool;
            status = read_pool_keys(sql, arena, sql_int(s, 0), pool, err);
        }
    }
    int done = sql_done(s, status == STATUS_OK ? err : ERROR_IGNORED);
    status = status == STATUS_OK ? done : status;
    return status == STATUS_OK && more ? error_set(err, STATUS_RESOURCE_EXHAUSTED, "more than %d storage pools", JOIN_POOLS_MAX) : status;
}

/* The joiner's pool against the cluster's of the same name. */
static int check_pool(const Covey__Internal__V1__PoolSpec *have, const Covey__Internal__V1__PoolSpec *wanted, struct arena *arena, struct error *err)
{
    struct settings ours = {0}, theirs = {0};
    if (strcmp(have->driver, wanted->driver) != 0) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "Mismatching driver for storage pool %s", have->name);
    }
    settings_from_map(&ours, wanted->config, wanted->n_config, arena);
    settings_from_map(&theirs, have->config, have->n_config, arena);
    return phased_same_config(&pool_kind, arena_printf(arena, "storage pool %s", have->name), &ours, &theirs, err);
}

/* Pools that the joiner has under the same name must fit; the others it makes from what it is told. */
int pools_accept(struct sql *sql, const Covey__Internal__V1__AcceptRequest *request, Covey__Internal__V1__AcceptResponse *out, struct arena *arena, struct error *err)
{
    int status = read_pools(sql, out, arena, err);
    for (size_t i = 0; i < out->n_pools && status == STATUS_OK; i++) {
        for (size_t j = 0; j < request->n_pools && status == STATUS_OK; j++) {
            if (strcmp(request->pools[j]->name, out->pools[i]->name) == 0) {
                status = check_pool(request->pools[j], out->pools[i], arena, err);
            }
        }
    }
    return status;
}

static int complete_pool(struct sql *sql, int64_t node, const Covey__Internal__V1__PoolSpec *spec, struct error *err)
{
    int64_t pool = 0;
    int status = sql_get_int(sql, &pool, err, "SELECT id FROM storage_pools WHERE name = ?1", "s", spec->name);
    if (status == STATUS_OK) {
        status = sql_exec(sql, err, "INSERT INTO storage_pools_nodes (storage_pool_id, node_id, state) VALUES (?1, ?2, 1) ON CONFLICT DO UPDATE SET state = 1", "ii", pool, node);
    }
    for (size_t i = 0; i < spec->n_config && status == STATUS_OK; i++) {
        if (pool_key_member(spec->config[i]->key)) {
            status = sql_exec(sql, err,
                "INSERT INTO storage_pools_config (storage_pool_id, node_id, key, value) VALUES (?1, ?2, ?3, ?4) ON CONFLICT DO UPDATE SET value = excluded.value",
                "iiss", pool, node, spec->config[i]->key, spec->config[i]->value);
        }
    }
    return status;
}

int pools_complete(struct sql *sql, int64_t member, const Covey__Internal__V1__CompleteRequest *request, struct error *err)
{
    int status = STATUS_OK;
    for (size_t i = 0; i < request->n_pools && status == STATUS_OK; i++) {
        status = complete_pool(sql, member, request->pools[i], err);
    }
    if (status == STATUS_OK) {
        char *pool = NULL;
        int missing = sql_get_text(sql, &pool, ERROR_IGNORED,
            "SELECT name FROM storage_pools WHERE state = 1 AND id NOT IN (SELECT storage_pool_id FROM storage_pools_nodes WHERE node_id = ?1)", "i", member);
        if (missing == STATUS_OK) { /* made while the join was under way */
            status = error_set(err, STATUS_FAILED_PRECONDITION, "Joining member has no config for pool %s", pool);
        }
        free(pool);
    }
    return status;
}
