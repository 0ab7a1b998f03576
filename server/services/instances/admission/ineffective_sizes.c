/* See ineffective_sizes.h. */
#include "ineffective_sizes.h"

#include "server/model/sql_values.h"
#include "server/services/instances/instance.h"
#include "server/services/pools/size_limits.h"
#include "server/services/volumes/volumes.h"

#define IGNORING_POOLS "(SELECT storage_pool_id FROM storage_pools_nodes WHERE ignores_sizes)"

struct search {
    struct arena *arena;
    struct ineffective_size *list;
    size_t count;
};

static void add(struct search *search, struct ineffective_size found)
{
    search->list = arena_grow(search->arena, search->list, search->count, sizeof found);
    search->list[search->count++] = found;
}

static int examine_container(struct sql *sql, int64_t id, struct search *search, struct error *err)
{
    struct instance *instance = NULL;
    if (instance_load_id(sql, id, search->arena, &instance, err) != STATUS_OK) {
        return (int)err->code;
    }
    const struct device_settings *root = root_device(&instance->expanded.devices);
    const char *pool = root != NULL ? settings_get(&root->options, "pool") : NULL;
    if (pool != NULL && size_limits_check_root(sql, pool, settings_get(&root->options, "size"), ERROR_IGNORED) ==
                            STATUS_FAILED_PRECONDITION) {
        add(search, (struct ineffective_size){.project = instance->project, .pool = pool, .name = instance->name});
    }
    return STATUS_OK;
}

static int examine_volume(struct sql *sql, int64_t id, struct search *search, struct error *err)
{
    struct volume *volume = NULL;
    if (volume_load(sql, id, search->arena, &volume, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (!volume->block && volume_size(&volume->config) > 0) {
        add(search, (struct ineffective_size){volume->project, volume->pool, volume->name, .is_volume = true});
    }
    return STATUS_OK;
}

/* The query only narrows the search: a size may belong to another device, or be overridden. */
int ineffective_sizes_find(struct sql *sql, const char *project, struct arena *arena, struct ineffective_size **out,
                           size_t *count, struct error *err)
{
    struct search search = {.arena = arena};
    struct sql_stmt *rows = sql_query(
        sql,
        "SELECT id, is_volume FROM (SELECT id, 0 AS is_volume, storage_pool_id, project_id, name FROM instances"
        " WHERE storage_pool_id IN " IGNORING_POOLS " AND type = ?2 AND phase = " SQL_PHASE_CREATED " AND (id IN ("
        " SELECT instance_id FROM instances_devices d JOIN instances_devices_config ON instance_device_id = d.id"
        " WHERE key = 'size' UNION SELECT instance_id FROM profiles_devices d JOIN instances_profiles USING"
        " (profile_id) JOIN profiles_devices_config ON profile_device_id = d.id WHERE key = 'size')"
        " OR storage_pool_id IN (SELECT storage_pool_id FROM storage_pools_config WHERE key = 'volume.size'))"
        " UNION ALL SELECT id, 1, storage_pool_id, project_id, name FROM storage_volumes"
        " WHERE storage_pool_id IN " IGNORING_POOLS " AND type = " SQL_VOLUME_CUSTOM " AND term = 0"
        " AND id IN (SELECT storage_volume_id FROM storage_volumes_config WHERE key = 'size'))"
        " WHERE ?1 = '' OR project_id = (SELECT id FROM projects WHERE name = ?1)"
        " ORDER BY storage_pool_id, is_volume, project_id, name",
        "si", project != NULL ? project : "", (int64_t)INSTANCE_TYPE_CONTAINER);
    while (sql_next(rows)) {
        if ((sql_int(rows, 1) != 0 ? examine_volume : examine_container)(sql, sql_int(rows, 0), &search, err) !=
            STATUS_OK) {
            sql_done(rows, ERROR_IGNORED);
            return (int)err->code;
        }
    }
    *out = search.list;
    *count = search.count;
    return sql_done(rows, err);
}
