/* See rows.h. */
#include "rows.h"

#include "proto/core/hint.h"
#include "server/services/transfer/copies.h"
#include <stdio.h>
#include <stdlib.h>

#define COMMON_COLUMNS "id, %s, creation_date, expiry_date, name, volume"
#define BIND(selection) "iiss", (selection).id, (selection).object, (selection).name, (selection).operation

enum { CONDITION_BYTES_MAX = 256 };

int snapshot_not_found(const char *name, struct error *err)
{
    error_because(err, CAUSE_NO_SNAPSHOT, STATUS_NOT_FOUND, "Snapshot not found");
    return str_empty(name) ? STATUS_NOT_FOUND : error_hint(err, "there is no snapshot named \"%s\"", name);
}

/* Writes the condition for BIND(). The text depends on which fields are set, because SQLite uses no index for
 * "?1 = 0 OR id = ?1". A row that an operation has just inserted is among the last of the table, so it is found sooner
 * from there than through the index of its object, which the "+" rules out. */
static void write_condition(const struct snapshot_table *table, struct snapshot_selection selection,
                            char out[CONDITION_BYTES_MAX])
{
    char object[64] = "?2 = 0", hidden[96] = "";
    if (selection.object != 0) {
        snprintf(object, sizeof object, "%s%s = ?2", str_empty(selection.operation) ? "" : "+", table->object_column);
    }
    if (selection.hidden_by != 0) {
        snprintf(hidden, sizeof hidden, " OR operation IN (SELECT uuid FROM operations WHERE type = %d)",
                 (int)selection.hidden_by);
    }
    snprintf(out, CONDITION_BYTES_MAX, "%s AND %s AND %s AND (%s%s)", selection.id != 0 ? "id = ?1" : "?1 = 0", object,
             selection.name != NULL ? "name = ?3" : "?3 IS NULL",
             selection.operation != NULL ? "operation = ?4" : "?4 IS NULL", hidden);
}

struct snapshot_row snapshot_row_read(struct sql_stmt *s, struct arena *arena)
{
    return (struct snapshot_row){.id = sql_int(s, 0),
                                 .object = sql_int(s, 1),
                                 .created_ns = sql_int(s, 2),
                                 .expires_ns = sql_int(s, 3),
                                 .name = arena_strdup(arena, sql_text(s, 4)),
                                 .volume = arena_strdup(arena, sql_text(s, 5))};
}

int snapshot_rows_load(struct sql *sql, const struct snapshot_table *table, struct snapshot_selection selection,
                       struct arena *arena, void **out, size_t *count, struct error *err)
{
    char condition[CONDITION_BYTES_MAX];
    *out = NULL;
    *count = 0;
    write_condition(table, selection, condition);
    const char *text = arena_printf(arena, "SELECT " COMMON_COLUMNS ", %s FROM %s WHERE %s ORDER BY 2, 3, 1",
                                    table->object_column, table->columns, table->name, condition);
    struct sql_stmt *s = sql_query(sql, text, BIND(selection));
    while (sql_next(s)) {
        *out = arena_grow(arena, *out, *count, table->size);
        table->read(s, arena, (char *)*out + (*count)++ * table->size);
    }
    return sql_done(s, err);
}

int snapshot_row_find(struct sql *sql, const struct snapshot_table *table, struct snapshot_selection selection,
                      struct arena *arena, struct snapshot_row *out, struct error *err)
{
    char condition[CONDITION_BYTES_MAX];
    write_condition(table, selection, condition);
    const char *text = arena_printf(arena, "SELECT " COMMON_COLUMNS " FROM %s WHERE %s ORDER BY id DESC LIMIT 1",
                                    table->object_column, table->name, condition);
    struct sql_stmt *s = sql_query(sql, text, BIND(selection));
    const bool found = sql_next(s);
    if (found) {
        *out = snapshot_row_read(s, arena);
    }
    if (sql_done(s, err) != STATUS_OK) {
        return (int)err->code;
    }
    return found ? STATUS_OK : snapshot_not_found(selection.name, err);
}

int snapshot_rows_drop(struct sql *sql, const struct snapshot_table *table, struct snapshot_selection selection,
                       int64_t *count, struct error *err)
{
    char condition[CONDITION_BYTES_MAX];
    if (count != NULL) {
        *count = 0;
    }
    write_condition(table, selection, condition);
    char *record = xasprintf(
        "INSERT INTO volume_copies (kind, volume, node_id, storage_pool_id, project, name, uuid, operation, epoch)"
        " SELECT %d, s.volume, o.node_id, o.storage_pool_id, o.project, o.name, o.uuid, '', " COPIES_EPOCH
        " FROM (SELECT %s AS object, volume FROM %s WHERE %s) s CROSS JOIN (%s) o ON o.id = s.object",
        VOLUME_SNAPSHOT, table->object_column, table->name, condition, table->objects);
    char *drop = xasprintf("DELETE FROM %s WHERE %s", table->name, condition);
    const bool dropped = sql_exec(sql, err, record, BIND(selection)) == STATUS_OK &&
                         sql_exec(sql, err, drop, BIND(selection)) == STATUS_OK;
    free(record);
    free(drop);
    if (dropped && count != NULL) {
        *count = sql_changes(sql);
    }
    return dropped ? STATUS_OK : (int)err->code;
}

int snapshot_row_store(struct sql *sql, const struct snapshot_table *table, const struct snapshot_row *row,
                       const char *operation, struct error *err)
{
    char *text = xasprintf("UPDATE %s SET name = ?2, expiry_date = ?3, operation = ?4 WHERE id = ?1", table->name);
    const int status = sql_exec(sql, err, text, "isis", row->id, row->name, row->expires_ns, operation);
    free(text);
    return status;
}
