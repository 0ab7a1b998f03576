/* See healed.h. */
#include "healed.h"

#include "server/core/warnings/list.h"

int member_mark_healed(struct sql *sql, uint64_t member, struct error *err)
{
    bool known = false;
    if (db_schema_has(sql, CONDITIONS_SCHEMA, &known, err) != STATUS_OK) {
        return (int)err->code;
    }
    return known ? sql_exec(sql, err, "INSERT OR IGNORE INTO nodes_healed (node_id) VALUES (?1)", "i", (int64_t)member)
                 : STATUS_OK;
}

int member_healed(struct sql *sql, uint64_t member, bool *healed, struct error *err)
{
    bool known = false;
    int64_t count = 0;
    if (db_schema_has(sql, CONDITIONS_SCHEMA, &known, err) != STATUS_OK ||
        (known && sql_get_int(sql, &count, err, "SELECT count(*) FROM nodes_healed WHERE node_id = ?1", "i",
                              (int64_t)member) != STATUS_OK)) {
        return (int)err->code;
    }
    *healed = count > 0;
    return STATUS_OK;
}

int member_has_shutdown_mark(struct sql *sql, uint64_t member, bool *marked, struct error *err)
{
    int64_t count = 0;
    const int status = sql_get_int(sql, &count, err,
                                   "SELECT count(*) FROM nodes_config WHERE node_id = ?1 AND key = '" SHUTDOWN_MARK "'",
                                   "i", (int64_t)member);
    *marked = count > 0;
    return status;
}
