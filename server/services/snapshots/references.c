/* See references.h. */
#include "references.h"

#include "proto/core/cleanup.h"
#include "storage/sql.h"

static void (*change_observer)(int64_t instance);

const char *reference_column(enum reference_kind kind)
{
    static const char *const COLUMNS[] = {[REFERENCE_VOLUME] = "storage_volume_id",
                                          [REFERENCE_NETWORK] = "network_id",
                                          [REFERENCE_ACL] = "network_acl_id",
                                          [REFERENCE_PROFILE] = "profile_id"};
    return COLUMNS[kind];
}

int references_copy(struct sql *sql, int64_t from, int64_t to, struct error *err)
{
    return sql_exec(sql, err,
                    "INSERT INTO instances_snapshots_references (snapshot_id, kind, label, storage_volume_id,"
                    " network_id, network_acl_id, profile_id, was_shared) SELECT ?2, kind, label, storage_volume_id,"
                    " network_id, network_acl_id, profile_id, was_shared FROM instances_snapshots_references"
                    " WHERE snapshot_id = ?1",
                    "ii", from, to);
}

int references_map_volume(struct sql *sql, int64_t instance, int64_t from, int64_t to, struct error *err)
{
    return sql_exec(sql, err,
                    "UPDATE instances_snapshots_references SET storage_volume_id = nullif(?3, 0), was_shared = 0"
                    " WHERE +storage_volume_id = ?2 AND ?2 <> ?3"
                    " AND snapshot_id IN (SELECT id FROM instances_snapshots WHERE instance_id = ?1)",
                    "iii", instance, from, to);
}

void references_set_observer(void (*observer)(int64_t instance))
{
    change_observer = observer;
}

int references_describe_detached(struct sql *sql, int64_t instance, const char *subject, struct arena *arena,
                                 const char **out, struct error *err)
{
    struct sql_stmt *row = sql_query(
        sql,
        "SELECT group_concat('\"' || name || '\"', ', ') FROM storage_volumes WHERE id IN (SELECT r.storage_volume_id"
        " FROM instances_snapshots s JOIN instances_snapshots_references r ON r.snapshot_id = s.id"
        " WHERE s.instance_id = ?1 EXCEPT SELECT storage_volume_id FROM instances_disks WHERE instance_id = ?1)",
        "i", instance);
    *out = NULL;
    if (sql_next(row) && !str_empty(sql_text(row, 0))) {
        *out = arena_printf(arena, "%s lacks the custom volumes that only the instance's snapshots attach: %s", subject,
                            sql_text(row, 0));
    }
    return sql_done(row, err);
}

void references_note_change(int64_t instance)
{
    if (change_observer != NULL) {
        change_observer(instance);
    }
}

int references_note_rename(struct sql *sql, enum reference_kind kind, int64_t id, struct error *err)
{
    AUTO(free_memory)
    char *text = xasprintf("SELECT DISTINCT s.instance_id FROM instances_snapshots_references r"
                           " JOIN instances_snapshots s ON s.id = r.snapshot_id WHERE r.%s = ?1",
                           reference_column(kind));
    struct sql_stmt *s = sql_query(sql, text, "i", id);
    while (sql_next(s)) {
        references_note_change(sql_int(s, 0));
    }
    return sql_done(s, err);
}
