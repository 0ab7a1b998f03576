/* See backup_places.h. */
#include "backup_places.h"

#include "lineages.h"
#include "proto/core/cleanup.h"
#include "proto/core/time_units.h"
#include "replica_parts.h"
#include "replica_rows.h"

int backup_place_load(struct sql *sql, struct backup_place_key key, struct arena *arena, struct backup_place *out,
                      struct error *err)
{
    struct sql_stmt *row =
        sql_query(sql,
                  "SELECT lineage, covered FROM instances_backup_places WHERE instance_id = coalesce(nullif(?1, 0),"
                  " (SELECT max(instance_id) FROM instances_replicas_parts WHERE storage_volume_id = ?2),"
                  " (SELECT max(instance_id) FROM instances_backup_places WHERE storage_volume_id = ?2))"
                  " AND created_ms = ?3 AND coalesce(storage_volume_id, ?2) = ?2 ORDER BY storage_volume_id DESC",
                  "iii", key.instance, key.volume, key.created_ms);
    *out = (struct backup_place){};
    if (sql_next(row)) {
        *out = (struct backup_place){arena_strdup(arena, sql_text(row, 0)), arena_strdup(arena, sql_text(row, 1))};
    }
    return sql_done(row, err);
}

/* Counts the replicas of volumes and snapshots that the backup's set leaves out. A volume's stands only for it. */
static int count_omitted(struct sql *sql, const struct backup *row, int64_t *count, struct error *err)
{
    if (row->instance == 0) {
        return sql_get_int(sql, count, err,
                           "SELECT count(*) FROM instances_replicas_parts WHERE storage_volume_id = ?1 AND kind = ?2"
                           " AND ?3",
                           "iii", row->volume, (int64_t)PART_SNAPSHOT, (int64_t)row->without_snapshots);
    }
    return sql_get_int(sql, count, err,
                       "SELECT (SELECT count(*) FROM instances_replicas WHERE instance_id = ?1 AND snapshot_id <> 0"
                       " AND ?3) + count(*) FROM instances_replicas_parts p WHERE p.instance_id = ?1 AND p.kind <> ?4"
                       " AND NOT EXISTS (SELECT 1 FROM backups b WHERE b.storage_volume_id = p.storage_volume_id"
                       " AND b.operation = ?2 AND NOT (b.without_snapshots AND p.kind = ?5))",
                       "isiii", row->instance, row->operation, (int64_t)row->without_snapshots, (int64_t)PART_SOURCE,
                       (int64_t)PART_SNAPSHOT);
}

/* Returns the lineage of the newest replica from which the instance descends, or "". */
static const char *find_newest(const struct replica *rows, size_t count, const char *own)
{
    const char *newest = "";
    for (size_t i = 0; i < count; i++) {
        if (rows[i].snapshot == 0 && lineage_contains(own, rows[i].lineage) &&
            !lineage_contains(newest, rows[i].lineage)) {
            newest = rows[i].lineage;
        }
    }
    return newest;
}

static int take_place(struct sql *sql, const struct backup *row, int64_t instance, struct arena *arena,
                      struct error *err)
{
    const struct backup_place_key key = {instance, row->volume, row->created_ns / NS_PER_MS};
    struct backup_place place = {};
    struct replica *replicas = NULL;
    size_t count = 0;
    const char *own = NULL;
    int64_t omitted = 0;
    if (lineage_load(sql, instance, arena, &own, err) != STATUS_OK ||
        backup_place_load(sql, key, arena, &place, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (lineage_contains(own, place.lineage)) {
        return STATUS_OK;
    }
    if (replicas_load(sql, &(struct replica_filter){.instance = instance}, arena, &replicas, &count, err) !=
            STATUS_OK ||
        count_omitted(sql, row, &omitted, err) != STATUS_OK ||
        lineage_take(sql, instance, arena, &place.lineage, err) != STATUS_OK ||
        sql_exec(sql, err,
                 "INSERT OR REPLACE INTO instances_backup_places (instance_id, storage_volume_id, created_ms, lineage,"
                 " covered) VALUES (?1, nullif(?2, 0), ?3, ?4, ?5)",
                 "iiiss", instance, key.volume, key.created_ms, place.lineage,
                 omitted == 0 ? find_newest(replicas, count, own) : "") != STATUS_OK) {
        return (int)err->code;
    }
    return sql_exec(
        sql, err,
        "DELETE FROM instances_backup_places WHERE id IN (SELECT id FROM instances_backup_places"
        " WHERE instance_id = ?1 AND coalesce(storage_volume_id, 0) = ?2 ORDER BY id DESC LIMIT -1 OFFSET ?3)",
        "iii", instance, key.volume, (int64_t)BACKUP_PLACES_MAX);
}

int backup_place_take(struct sql *sql, const struct backup *row, struct arena *arena, struct error *err)
{
    int64_t instance = row->instance;
    if (instance == 0 && sql_get_int(sql, &instance, err,
                                     "SELECT coalesce(max(instance_id), 0) FROM instances_replicas_parts"
                                     " WHERE storage_volume_id = ?1 AND instance_id IN (SELECT id FROM instances)",
                                     "i", row->volume) != STATUS_OK) {
        return (int)err->code;
    }
    return instance != 0 ? take_place(sql, row, instance, arena, err) : STATUS_OK;
}

/* The instance's lack of changes says nothing about a volume that is no longer replicated with it. */
int backup_places_rewind(struct sql *sql, int64_t instance, const char *lineage, struct error *err)
{
    AUTO(arena_clear) struct arena arena;
    int64_t *later = NULL;
    size_t count = 0;
    arena_init(&arena);
    struct sql_stmt *row = sql_query(
        sql,
        "SELECT id, lineage FROM instances_backup_places p WHERE instance_id = ?1 AND NOT EXISTS (SELECT 1"
        " FROM backups b WHERE (b.instance_id = ?1 OR b.storage_volume_id = p.storage_volume_id)"
        " AND b.operation <> '' AND b.creation_date / ?2 = p.created_ms) AND (storage_volume_id IS NULL"
        " OR storage_volume_id IN (SELECT storage_volume_id FROM instances_replicas_parts WHERE instance_id = ?1))",
        "ii", instance, (int64_t)NS_PER_MS);
    while (sql_next(row)) {
        if (lineage_compare(sql_text(row, 1), lineage) == LINEAGE_DESCENDANT) {
            later = arena_grow(&arena, later, count, sizeof *later);
            later[count++] = sql_int(row, 0);
        }
    }
    int status = sql_done(row, err);
    for (size_t i = 0; i < count && status == STATUS_OK; i++) {
        status = sql_exec(sql, err, "UPDATE instances_backup_places SET lineage = ?2 WHERE id = ?1", "is", later[i],
                          lineage);
    }
    return status;
}
