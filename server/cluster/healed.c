/* See healed.h. */
#include "healed.h"

#include "server/core/base/daemon.h"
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

int member_unmark_healed(struct sql *sql, uint64_t member, struct error *err)
{
    bool healed = false;
    if (member_has_healed_mark(sql, member, &healed, err) != STATUS_OK) {
        return (int)err->code;
    }
    return healed ? sql_exec(sql, err, "DELETE FROM nodes_healed WHERE node_id = ?1", "i", (int64_t)member) : STATUS_OK;
}

int member_has_healed_mark(struct sql *sql, uint64_t member, bool *healed, struct error *err)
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

static int count_evacuated(struct sql *sql, uint64_t member, int64_t *count, struct error *err)
{
    return sql_get_int(sql, count, err, "SELECT count(*) FROM nodes WHERE id = ?1 AND state = ?2", "ii",
                       (int64_t)member, (int64_t)MEMBER_EVACUATED);
}

int member_healed(struct sql *sql, uint64_t member, bool *healed, struct error *err)
{
    int64_t evacuated = 0;
    *healed = false;
    if (count_evacuated(sql, member, &evacuated, err) != STATUS_OK) {
        return (int)err->code;
    }
    return evacuated > 0 ? member_has_healed_mark(sql, member, healed, err) : STATUS_OK;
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

int member_in_maintenance(struct sql *sql, uint64_t member, bool *out, struct error *err)
{
    int64_t evacuated = 0;
    bool healed = false, marked = false;
    if (count_evacuated(sql, member, &evacuated, err) != STATUS_OK ||
        member_has_healed_mark(sql, member, &healed, err) != STATUS_OK ||
        member_has_shutdown_mark(sql, member, &marked, err) != STATUS_OK) {
        return (int)err->code;
    }
    *out = evacuated > 0 && !healed && !marked;
    return STATUS_OK;
}
