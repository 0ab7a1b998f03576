#include "backup_rows.h"

#include "server/model/backups/consistency.h"

/* The condition for a struct backup_filter. */
#define CHOSEN                                                                                                         \
    "(?1 = 0 OR id = ?1) AND (?2 = 0 OR instance_id = ?2) AND (?3 = 0 OR storage_volume_id = ?3)"                      \
    " AND (?4 IS NULL OR name = ?4) AND (?5 IS NULL OR operation = ?5)"
#define LOAD                                                                                                           \
    "SELECT id, coalesce(instance_id, 0), coalesce(storage_volume_id, 0), creation_date, expiry_date, size, node_id,"  \
    " without_snapshots, optimized_storage, scheduled, file, name, operation, consistency, contents, omitted"          \
    " FROM backups WHERE " CHOSEN " ORDER BY creation_date, id"

int backups_load(struct sql *sql, const struct backup_filter *filter, struct arena *arena, struct backup **out,
                 size_t *count, struct error *err)
{
    *out = NULL;
    *count = 0;
    struct sql_stmt *s =
        sql_query(sql, LOAD, "iiiss", filter->id, filter->instance, filter->volume, filter->name, filter->operation);
    while (sql_next(s)) {
        *out = arena_grow(arena, *out, *count, sizeof **out);
        (*out)[(*count)++] = (struct backup){.id = sql_int(s, 0),
                                             .instance = sql_int(s, 1),
                                             .volume = sql_int(s, 2),
                                             .created_ns = sql_int(s, 3),
                                             .expires_ns = sql_int(s, 4),
                                             .size = sql_int(s, 5),
                                             .member = (uint64_t)sql_int(s, 6),
                                             .without_snapshots = sql_int(s, 7) != 0,
                                             .optimized = sql_int(s, 8) != 0,
                                             .scheduled = sql_int(s, 9) != 0,
                                             .file = arena_strdup(arena, sql_text(s, 10)),
                                             .name = arena_strdup(arena, sql_text(s, 11)),
                                             .operation = arena_strdup(arena, sql_text(s, 12)),
                                             .consistency = consistency_named(sql_text(s, 13)),
                                             .contents = (enum contents)sql_int(s, 14),
                                             .omitted = arena_strdup(arena, sql_text(s, 15))};
    }
    return sql_done(s, err);
}

int backup_store_consistency(struct sql *sql, const struct backup *backup, struct error *err)
{

    return sql_exec(sql, err, "UPDATE backups SET consistency = ?2, contents = ?3, omitted = ?4 WHERE id = ?1", "isis",
                    backup->id, backup->consistency, (int64_t)backup->contents, backup->omitted);
}

int backups_abandon_files(struct sql *sql, const struct backup_filter *filter, struct error *err)
{
    static const char note[] =
        "INSERT INTO volume_copies (kind, volume, node_id, storage_pool_id, project, name, uuid, operation, epoch)"
        " SELECT 8, b.file, b.node_id, coalesce(i.storage_pool_id, v.storage_pool_id), '', '',"
        " coalesce(c.value, v.volume, ''), '', " COPIES_EPOCH " FROM (SELECT * FROM backups WHERE " CHOSEN
        ") b LEFT JOIN instances i ON i.id = b.instance_id"
        " LEFT JOIN storage_volumes v ON v.id = b.storage_volume_id"
        " LEFT JOIN instances_config c ON c.instance_id = i.id AND c.key = 'volatile.uuid'";
    static_assert(VOLUME_BACKUP == 8, "number in `note`");
    return sql_exec(sql, err, note, "iiiss", filter->id, filter->instance, filter->volume, filter->name,
                    filter->operation);
}

int backups_drop(struct sql *sql, const struct backup_filter *filter, struct error *err)
{
    if (backups_abandon_files(sql, filter, err) != STATUS_OK) {
        return (int)err->code;
    }
    return sql_exec(sql, err, "DELETE FROM backups WHERE " CHOSEN, "iiiss", filter->id, filter->instance,
                    filter->volume, filter->name, filter->operation);
}
