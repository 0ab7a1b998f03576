/* See reserved.h. */
#include "reserved.h"

#include "bindings.h"
#include "devices.h"
#include "replica_parts.h"
#include "volumes.h"

int reserved_volumes_add_replicated(struct sql *sql, int64_t instance, struct arena *arena, struct volume **list,
                                    size_t *count, struct error *err)
{
    struct sql_stmt *rows =
        sql_query(sql,
                  "SELECT DISTINCT v.id FROM instances_reserved_volumes r JOIN instances i ON i.id = r.instance_id"
                  " JOIN storage_volumes v ON v.id = r.storage_volume_id AND v.node_id = i.node_id"
                  " WHERE r.instance_id = ?1 AND EXISTS (SELECT 1 FROM instances_replicas_parts p"
                  " WHERE p.instance_id = ?1 AND p.storage_volume_id = v.id AND p.kind = ?2) ORDER BY v.id",
                  "ii", instance, (int64_t)PART_VOLUME);
    while (sql_next(rows)) {
        struct volume *volume = NULL;
        if (volumes_contain(*list, *count, sql_int(rows, 0))) {
            continue;
        }
        if (volume_load(sql, sql_int(rows, 0), arena, &volume, err) != STATUS_OK) {
            sql_done(rows, ERROR_IGNORED);
            return (int)err->code;
        }
        *list = arena_grow(arena, *list, *count, sizeof **list);
        (*list)[(*count)++] = *volume;
    }
    return sql_done(rows, err);
}

int reserved_volume_bind(struct sql *sql, int64_t instance, struct device_settings *former, struct arena *arena,
                         struct error *err)
{
    int64_t volume = DISK_GONE;
    if (sql_get_int(sql, &volume, err,
                    "SELECT coalesce(CASE count(*) WHEN 1 THEN min(v.id)"
                    " ELSE min(v.id) FILTER (WHERE o.name = ?3 AND v.name = ?4) END, ?5)"
                    " FROM instances_reserved_volumes r JOIN storage_volumes v ON v.id = r.storage_volume_id"
                    " JOIN storage_pools o ON o.id = v.storage_pool_id WHERE r.instance_id = ?1 AND r.device = ?2",
                    "isssi", instance, former->name, settings_get(&former->options, "pool"),
                    volume_of_device(former, arena), (int64_t)DISK_GONE) != STATUS_OK) {
        return (int)err->code;
    }
    return disk_follow_volume(sql, former, volume, arena, err);
}
