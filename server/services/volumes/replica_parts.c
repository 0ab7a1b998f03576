/* See replica_parts.h. */
#include "replica_parts.h"

static_assert(PART_VOLUME == 1 && PART_SNAPSHOT == 2 && PART_SOURCE == 3, "numbers in the queries");
static_assert(VOLUME_CUSTOM == 1 && VOLUME_SNAPSHOT == 2, "numbers in the queries");

/* The condition that `part` was taken with a replica that still exists on its member. */
#define HAS_REPLICA(part)                                                                                              \
    "EXISTS (SELECT 1 FROM instances_replicas r WHERE r.instance_id = " part ".instance_id AND r.snapshot_id = 0"      \
    " AND r.node_id = " part ".node_id AND r.taken_date = " part ".taken_date)"
#define VOLUME_STAYS                                                                                                   \
    "EXISTS (SELECT 1 FROM storage_volumes v WHERE v.id = p.storage_volume_id"                                         \
    " AND v.storage_pool_id = p.storage_pool_id)"
#define SNAPSHOT_STAYS                                                                                                 \
    "EXISTS (SELECT 1 FROM storage_volumes_snapshots s WHERE s.id = p.snapshot_id"                                     \
    " AND s.storage_volume_id = p.storage_volume_id) AND EXISTS (SELECT 1 FROM instances_replicas_parts o"             \
    " WHERE o.instance_id = p.instance_id AND o.kind = 1 AND o.storage_volume_id = p.storage_volume_id"                \
    " AND o.node_id = p.node_id AND " HAS_REPLICA("o") ")"
#define SOURCE_STAYS                                                                                                   \
    "EXISTS (SELECT 1 FROM instances i JOIN instances_replicas r ON r.instance_id = i.id AND r.snapshot_id = 0"        \
    " WHERE i.id = p.instance_id AND i.node_id = p.node_id AND r.taken_date = p.taken_date"                            \
    " AND (p.storage_volume_id <> 0 OR i.storage_pool_id = p.storage_pool_id))"
#define IN_USE                                                                                                         \
    "((p.storage_volume_id = 0 OR " VOLUME_STAYS ") AND CASE p.kind WHEN 2 THEN " SNAPSHOT_STAYS                       \
    " WHEN 3 THEN " SOURCE_STAYS " ELSE " HAS_REPLICA("p") " END)"

int replica_parts_load(struct sql *sql, int64_t instance, struct arena *arena, struct replica_parts *out,
                       struct error *err)
{
    *out = (struct replica_parts){0};
    struct sql_stmt *s = sql_query(sql,
                                   "SELECT p.id, p.storage_pool_id, p.taken_date, p.kind, p.storage_volume_id,"
                                   " p.snapshot_id, p.node_id, p.volume, coalesce(l.name || '/' || w.name, '')"
                                   " FROM instances_replicas_parts p JOIN storage_pools l ON l.id = p.storage_pool_id"
                                   " LEFT JOIN storage_volumes w ON w.id = p.storage_volume_id"
                                   " WHERE p.instance_id = ?1 AND " IN_USE " ORDER BY 9, p.id",
                                   "i", instance);
    while (sql_next(s)) {
        out->items = arena_grow(arena, out->items, out->count, sizeof *out->items);
        out->items[out->count++] = (struct replica_part){.id = sql_int(s, 0),
                                                         .instance = instance,
                                                         .pool_id = sql_int(s, 1),
                                                         .taken_ns = sql_int(s, 2),
                                                         .kind = (enum replica_part_kind)sql_int(s, 3),
                                                         .of = sql_int(s, 4),
                                                         .snapshot = sql_int(s, 5),
                                                         .member = (uint64_t)sql_int(s, 6),
                                                         .volume = arena_strdup(arena, sql_text(s, 7)),
                                                         .name = arena_strdup(arena, sql_text(s, 8))};
    }
    return sql_done(s, err);
}

const struct replica_part *replica_parts_find(const struct replica_parts *parts, uint64_t member, int64_t of,
                                              int64_t snapshot)
{
    for (size_t i = 0; i < parts->count; i++) {
        const struct replica_part *part = &parts->items[i];
        if (part->kind != PART_SOURCE && part->member == member && part->of == of && part->snapshot == snapshot) {
            return part;
        }
    }
    return NULL;
}

int replica_part_add(struct sql *sql, const struct replica_part *part, struct error *err)
{
    return sql_exec(sql, err,
                    "INSERT INTO instances_replicas_parts (instance_id, kind, storage_volume_id, snapshot_id, node_id,"
                    " storage_pool_id, volume, taken_date) VALUES (?1, ?2, ?3, ?4, ?5, ?6, ?7, ?8)",
                    "iiiiiisi", part->instance, (int64_t)part->kind, part->of, part->snapshot, (int64_t)part->member,
                    part->pool_id, part->volume, part->taken_ns);
}

int replica_part_claim(struct sql *sql, const struct replica_part *part, struct error *err)
{
    return sql_exec(sql, err, "DELETE FROM instances_replicas_parts WHERE id = ?1", "i", part->id);
}

int replica_parts_orphans(struct sql *sql, int64_t *count, struct error *err)
{
    *count = 0;
    return sql_get_int(sql, count, err, "SELECT count(*) FROM instances_replicas_parts p WHERE NOT " IN_USE, "");
}

int replica_parts_drop_orphans(struct sql *sql, int64_t instance, struct error *err)
{
    static const char *const steps[] = {
        "INSERT INTO volume_copies (kind, volume, node_id, storage_pool_id, project, name, uuid, operation, epoch)"
        " SELECT min(p.kind, 2), p.volume, p.node_id, p.storage_pool_id, '', '', coalesce(c.value, ''), '',"
        " " COPIES_EPOCH " FROM instances_replicas_parts p LEFT JOIN instances_config c"
        " ON c.instance_id = p.instance_id AND c.key = 'volatile.uuid'"
        " WHERE p.instance_id BETWEEN ?1 AND ?2 AND NOT " IN_USE,
        "DELETE FROM instances_replicas_parts AS p WHERE p.instance_id BETWEEN ?1 AND ?2"
        " AND EXISTS (SELECT 1 FROM volume_copies c WHERE c.volume = p.volume)"};
    int status = STATUS_OK;
    for (size_t i = 0; i < 2 && status == STATUS_OK; i++) {
        status = sql_exec(sql, err, steps[i], "ii", instance, instance != 0 ? instance : INT64_MAX);
    }
    return status;
}

int replica_parts_drop_of(struct sql *sql, int64_t volume, struct error *err)
{
    int64_t count = 0;
    if (sql_get_int(sql, &count, err, "SELECT count(*) FROM instances_replicas_parts WHERE storage_volume_id = ?1", "i",
                    volume) != STATUS_OK) {
        return (int)err->code;
    }
    return count > 0 ? replica_parts_drop_orphans(sql, 0, err) : STATUS_OK;
}
