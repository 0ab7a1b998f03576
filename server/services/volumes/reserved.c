/* See reserved.h. */
#include "reserved.h"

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
