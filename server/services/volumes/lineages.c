/* See lineages.h. */
#include "lineages.h"

#include "server/services/transfer/copies.h"

int lineage_load(struct sql *sql, int64_t instance, struct arena *arena, const char **out, struct error *err)
{
    struct sql_stmt *row =
        sql_query(sql, "SELECT lineage FROM instances_lineages WHERE instance_id = ?1", "i", instance);
    *out = sql_next(row) ? arena_strdup(arena, sql_text(row, 0)) : LINEAGE_FIRST;
    return sql_done(row, err);
}

int lineage_take(struct sql *sql, int64_t instance, struct arena *arena, const char **out, struct error *err)
{
    struct lineage_position position = {};
    const char *own = NULL;
    if (sql_exec(sql, err,
                 "INSERT INTO instances_lineages (instance_id, lineage, position) SELECT id, ?2, 1 FROM instances"
                 " WHERE id = ?1 ON CONFLICT (instance_id) DO UPDATE SET position = position + 1",
                 "is", instance, LINEAGE_FIRST) != STATUS_OK) {
        return (int)err->code;
    }
    if (sql_changes(sql) == 0) {
        return error_set(err, STATUS_NOT_FOUND, "Instance not found");
    }
    if (sql_get_int(sql, &position.count, err, "SELECT position FROM instances_lineages WHERE instance_id = ?1", "i",
                    instance) != STATUS_OK ||
        sql_get_int(sql, &position.epoch, err, "SELECT " COPIES_EPOCH, "") != STATUS_OK ||
        lineage_load(sql, instance, arena, &own, err) != STATUS_OK) {
        return (int)err->code;
    }
    *out = lineage_at(own, position, arena);
    return STATUS_OK;
}

int lineage_continue(struct sql *sql, int64_t instance, const char *from, struct arena *arena, struct error *err)
{
    char history[37];
    uuid_new(history);
    return sql_exec(sql, err,
                    "INSERT INTO instances_lineages (instance_id, lineage) VALUES (?1, ?2)"
                    " ON CONFLICT (instance_id) DO UPDATE SET lineage = ?2",
                    "is", instance, lineage_branch(from, history, arena));
}

int lineage_inherit(struct sql *sql, int64_t instance, int64_t heir, struct error *err)
{
    return sql_exec(sql, err,
                    "INSERT INTO instances_lineages (instance_id, lineage, position)"
                    " SELECT ?2, lineage, position FROM instances_lineages WHERE instance_id = ?1",
                    "ii", instance, heir);
}
