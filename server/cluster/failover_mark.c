/* See failover_mark.h. */
#include "failover_mark.h"

#include "server/core/base/daemon.h"
#include "server/core/warnings/list.h"

int member_mark_failed_over(struct sql *sql, uint64_t member, struct error *err)
{
    return sql_exec(sql, err, "INSERT OR IGNORE INTO nodes_healed (node_id) VALUES (?1)", "i", (int64_t)member);
}

int member_unmark_failed_over(struct sql *sql, uint64_t member, struct error *err)
{
    bool failed_over = false;
    if (member_has_failover_mark(sql, member, &failed_over, err) != STATUS_OK) {
        return (int)err->code;
    }
    return failed_over ? sql_exec(sql, err, "DELETE FROM nodes_healed WHERE node_id = ?1", "i", (int64_t)member)
                       : STATUS_OK;
}

int member_has_failover_mark(struct sql *sql, uint64_t member, bool *failed_over, struct error *err)
{
    int64_t count = 0;
    if (sql_get_int(sql, &count, err, "SELECT count(*) FROM nodes_healed WHERE node_id = ?1", "i", (int64_t)member) !=
        STATUS_OK) {
        return (int)err->code;
    }
    *failed_over = count > 0;
    return STATUS_OK;
}

static int count_evacuated(struct sql *sql, uint64_t member, int64_t *count, struct error *err)
{
    return sql_get_int(sql, count, err, "SELECT count(*) FROM nodes WHERE id = ?1 AND state = ?2", "ii",
                       (int64_t)member, (int64_t)MEMBER_EVACUATED);
}

int member_has_failed_over(struct sql *sql, uint64_t member, bool *failed_over, struct error *err)
{
    int64_t evacuated = 0;
    *failed_over = false;
    if (count_evacuated(sql, member, &evacuated, err) != STATUS_OK) {
        return (int)err->code;
    }
    return evacuated > 0 ? member_has_failover_mark(sql, member, failed_over, err) : STATUS_OK;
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
    bool failed_over = false, marked = false;
    if (count_evacuated(sql, member, &evacuated, err) != STATUS_OK ||
        member_has_failover_mark(sql, member, &failed_over, err) != STATUS_OK ||
        member_has_shutdown_mark(sql, member, &marked, err) != STATUS_OK) {
        return (int)err->code;
    }
    *out = evacuated > 0 && !failed_over && !marked;
    return STATUS_OK;
}
