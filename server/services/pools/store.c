/* What is read of storage pools: for agents, and who uses them. Inside of transactions. */
#include "pools.h"
#include "remote.h"
#include "proto/core/url.h"
#include "proto/core/hint.h"
#include "server/core/base/daemon.h"

#include <stdlib.h>
#include <string.h>

Covey__Internal__V1__PoolSpec *pool_spec(const struct phased_row *row, const struct settings *config, struct arena *arena)
{
    Covey__Internal__V1__PoolSpec *spec = arena_alloc(arena, sizeof *spec);
    covey__internal__v1__pool_spec__init(spec);
    spec->name = arena_strdup(arena, row->name);
    spec->driver = arena_strdup(arena, row->type);
    spec->config = settings_to_map(config, &covey__internal__v1__pool_spec__config_entry__descriptor, &spec->n_config, arena);
    return spec;
}

int pool_takes_custom(const struct phased_row *row, struct error *err)
{
    return row->state == PHASED_CREATED ? STATUS_OK : error_set(err, STATUS_FAILED_PRECONDITION, "Pool \"%s\" is pending", row->name);
}

int pools_remote(struct sql *sql, struct arena *arena, const char **out, struct error *err)
{
    struct buf names = {0};
    struct sql_stmt *s = sql_query(sql, "SELECT name FROM storage_pools WHERE storage_pools." POOL_REMOTE, "");
    buf_puts(&names, " ");
    while (sql_next(s)) {
        buf_printf(&names, "%s ", sql_text(s, 0));
    }
    *out = arena_strdup(arena, names.data);
    buf_free(&names);
    return sql_done(s, err);
}

int pool_takes_instances(struct sql *sql, int64_t pool, struct error *err)
{
    struct sql_stmt *s = sql_query(sql, "SELECT name, driver FROM storage_pools WHERE id = ?1", "i", pool);
    if (sql_next(s) && pool_driver_concurrent(sql_text(s, 1))) {
        error_set(err, STATUS_INVALID_ARGUMENT, "Storage pool \"%s\" cannot hold a root disk: the driver %s has only custom volumes", sql_text(s, 0), sql_text(s, 1));
        sql_done(s, ERROR_IGNORED);
        return STATUS_INVALID_ARGUMENT;
    }
    return sql_done(s, err);
}

void pool_spec_tell(Covey__Internal__V1__PoolSpec *pool, const char *key, const char *value, struct arena *arena)
{
    Covey__Internal__V1__PoolSpec__ConfigEntry *entry = arena_alloc(arena, sizeof *entry);
    covey__internal__v1__pool_spec__config_entry__init(entry);
    entry->key = arena_strdup(arena, key);
    entry->value = arena_strdup(arena, value);
    void *more = arena_alloc(arena, (pool->n_config + 1) * sizeof(void *));
    pool->config = pool->n_config > 0 ? memcpy(more, pool->config, pool->n_config * sizeof(void *)) : more;
    pool->config[pool->n_config++] = entry;
}

void pool_spec_tell_member(Covey__Internal__V1__PoolSpec *pool, uint64_t member, struct arena *arena)
{
    if (pool_driver_remote(pool->driver)) {
        pool_spec_tell(pool, "volatile.ceph.member", arena_printf(arena, "%llu", (unsigned long long)member), arena);
    }
}

int pool_is_remote(struct sql *sql, int64_t pool, bool *remote, struct error *err)
{
    int64_t count = 0;
    int status = sql_get_int(sql, &count, err, "SELECT count(*) FROM storage_pools WHERE id = ?1 AND storage_pools." POOL_REMOTE, "i", pool);
    *remote = count > 0;
    return status;
}

int pool_spec_load(struct sql *sql, const struct phased_row *row, int64_t member, Covey__Internal__V1__PoolSpec **out, struct arena *arena, struct error *err)
{
    struct settings config = {0};
    int status = phased_load_config(sql, &pool_kind, row->id, 0, &config, arena, err);
    status = status == STATUS_OK ? phased_load_config(sql, &pool_kind, row->id, member, &config, arena, err) : status;
    *out = pool_spec(row, &config, arena);
    pool_spec_tell_member(*out, (uint64_t)member, arena);
    return status;
}

int pool_spec_of(struct sql *sql, int64_t pool, uint64_t member, Covey__Internal__V1__PoolSpec **out, struct arena *arena, struct error *err)
{
    struct phased_row row = {.id = pool};
    struct sql_stmt *s = sql_query(sql, "SELECT name, driver FROM storage_pools WHERE id = ?1", "i", pool);
    bool found = sql_next(s);
    if (found) {
        row.name = arena_strdup(arena, sql_text(s, 0));
        row.type = arena_strdup(arena, sql_text(s, 1));
    }
    int status = sql_done(s, err);
    if (status == STATUS_OK && !found) {
        return error_because(err, CAUSE_NO_POOL, STATUS_NOT_FOUND, "Storage pool not found");
    }
    return status == STATUS_OK ? pool_spec_load(sql, &row, (int64_t)member, out, arena, err) : status;
}

int pools_of_member(struct sql *sql, uint64_t member, Covey__Internal__V1__PoolSpec ***out, size_t *count, struct arena *arena, struct error *err)
{
    struct phased_row *rows = NULL;
    size_t n = 0;
    *count = 0;
    struct sql_stmt *s = sql_query(sql, "SELECT p.id, p.name, p.driver FROM storage_pools p JOIN storage_pools_nodes n ON n.storage_pool_id = p.id"
                                        " WHERE n.node_id = ?1 AND n.state = ?2 ORDER BY p.name", "ii", (int64_t)member, (int64_t)PHASED_CREATED);
    while (sql_next(s)) {
        rows = arena_grow(arena, rows, n, sizeof *rows);
        rows[n++] = (struct phased_row){.id = sql_int(s, 0), .name = arena_strdup(arena, sql_text(s, 1)), .type = arena_strdup(arena, sql_text(s, 2))};
    }
    int status = sql_done(s, err);
    *out = arena_alloc(arena, (n + 1) * sizeof **out);
    for (size_t i = 0; i < n && status == STATUS_OK; i++) {
        status = pool_spec_load(sql, &rows[i], (int64_t)member, &(*out)[i], arena, err);
        *count = i + 1;
    }
    return status;
}

#define PROFILE_USERS                                                                                                                                          \
    " FROM profiles_devices_config AS c JOIN profiles_devices ON profiles_devices.id = c.profile_device_id JOIN profiles ON profiles.id = profile_id"          \
    " JOIN projects ON projects.id = profiles.project_id WHERE c.key = 'pool' AND c.value = ?1"

int pool_unused_check(struct sql *sql, const struct phased_row *row, struct error *err)
{
    int64_t users = 0;
    int status = sql_get_int(sql, &users, err,
        "SELECT (SELECT count(*) FROM instances WHERE storage_pool_id = ?2) + (SELECT count(*) FROM storage_volumes WHERE storage_pool_id = ?2)"
        " + (SELECT count(*)" PROFILE_USERS ")",
        "si", row->name, row->id);
    if (status != STATUS_OK || users == 0) {
        return status;
    }
    struct arena arena;
    char **urls = NULL;
    size_t count = 0;
    arena_init(&arena);
    /* Only unrestricted clients delete pools. A list that is too long has its first users. */
    const bool whole = pool_used_by(sql, row, 0, NULL, &arena, &urls, &count, ERROR_IGNORED) == STATUS_OK;
    error_because(err, CAUSE_IN_USE, STATUS_FAILED_PRECONDITION, "The storage pool is currently in use");
    if (count > 0) {
        error_hint_users(err, urls, count, whole || count > (size_t)users ? count : (size_t)users);
    }
    arena_clear(&arena);
    return STATUS_FAILED_PRECONDITION;
}

struct url_list {
    struct arena *arena;
    char **urls;
    size_t count, capacity;
};

static int add_url(struct url_list *list, const char *path, const char *project, const char *member, struct error *err)
{
    if (list->count == POOL_USERS_MAX) {
        return error_set(err, STATUS_RESOURCE_EXHAUSTED, "more than %d users of a storage pool", POOL_USERS_MAX);
    }
    if (list->count == list->capacity) {
        list->capacity = list->capacity > 0 ? list->capacity * 2 : 16;
        char **grown = arena_alloc(list->arena, list->capacity * sizeof *grown);
        if (list->count > 0) {
            memcpy(grown, list->urls, list->count * sizeof *grown);
        }
        list->urls = grown;
    }
    bool other = strcmp(project, "default") != 0;
    list->urls[list->count++] = arena_printf(list->arena, "%s%s%s%s", path, other ? url_format(list->arena, "?project=%s", project) : "",
        str_empty(member) ? "" : other ? "&target=" : "?target=", str_empty(member) ? "" : member);
    return STATUS_OK;
}

int pool_used_by(struct sql *sql, const struct phased_row *row, int64_t member, const struct caller *caller, struct arena *arena, char ***urls, size_t *count,
                 struct error *err)
{
    struct url_list list = {.arena = arena};
    bool clustered = daemon_clustered(the_daemon);
    struct sql_stmt *s = sql_query(sql,
        "SELECT '/1.0/instances/' || instances.name AS url, projects.name, '' FROM instances JOIN projects ON projects.id = project_id"
        " WHERE storage_pool_id = ?2 AND (?3 = 0 OR node_id = ?3)"
        " UNION SELECT '/1.0/profiles/' || url_segment(profiles.name), projects.name, ''" PROFILE_USERS
        " UNION SELECT CASE v.type WHEN 1 THEN '/1.0/images/' || v.name ELSE '/1.0/storage-pools/' || ?1 || '/volumes/custom/' || url_segment(v.name) END, projects.name,"
        "  CASE WHEN v.type = 1 OR ?4 THEN '' ELSE coalesce(nodes.name, '') END"
        "  FROM storage_volumes AS v JOIN projects ON projects.id = v.project_id LEFT JOIN nodes ON nodes.id = v.node_id"
        "  WHERE v.storage_pool_id = ?2 AND v.type IN (1, 2) AND (?3 = 0 OR ?4 OR v.node_id IS NULL OR v.node_id = ?3)"
        " ORDER BY 1, 2, 3",
        "siii", row->name, row->id, member, (int64_t)pool_driver_remote(row->type));
    int status = STATUS_OK;
    while (status == STATUS_OK && sql_next(s)) {
        if (rpc_sees(caller, sql_text(s, 1))) {
            status = add_url(&list, sql_text(s, 0), sql_text(s, 1), clustered ? sql_text(s, 2) : "", err);
        }
    }
    int done = sql_done(s, status == STATUS_OK ? err : ERROR_IGNORED);
    *urls = list.urls;
    *count = list.count;
    return status == STATUS_OK ? done : status;
}
