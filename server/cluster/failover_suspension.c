/* See failover_suspension.h. */
#include "failover_suspension.h"

int member_is_suspended(struct sql *sql, uint64_t member, bool *suspended, struct error *err)
{
    struct sql_stmt *row = sql_query(sql, "SELECT 1 FROM nodes_suspensions WHERE node_id = ?1", "i", (int64_t)member);
    *suspended = sql_next(row);
    return sql_done(row, err);
}

int member_check_not_suspended(struct sql *sql, uint64_t member, struct error *err)
{
    bool suspended = false;
    if (member_is_suspended(sql, member, &suspended, err) != STATUS_OK) {
        return (int)err->code;
    }
    return suspended ? error_set(err, STATUS_FAILED_PRECONDITION,
                                 "A shutdown of the whole cluster has suspended the member's failover and evacuation")
                     : STATUS_OK;
}
