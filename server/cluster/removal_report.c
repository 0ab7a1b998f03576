/* See removal_report.h. */
#include "removal_report.h"

#include "proto/rpc/response_warnings.h"
#include "server/model/conditions.h"

struct failover_reports {
    struct rpc_call *call;
    int64_t began_ns;
    bool found;
};

/* Only the failover of a removal has a warning without a member. */
static int relay_reports(struct sql *sql, void *ud, struct error *err)
{
    struct failover_reports *in = ud;
    struct sql_stmt *row = sql_query(sql,
                                     "SELECT last_message FROM warnings WHERE type_code = ?1 AND node_id IS NULL"
                                     " AND last_seen_date >= ?2 ORDER BY id",
                                     "ii", (int64_t)WARNING_REPLICA_STARTED, in->began_ns);
    while (sql_next(row)) {
        rpc_warn(in->call, "%s", sql_text(row, 0));
        in->found = true;
    }
    return sql_done(row, err);
}

void removal_report_failovers(struct rpc_call *call, int64_t began_ns, int status, struct error *failure)
{
    struct failover_reports reports = {.call = call, .began_ns = began_ns};
    if (daemon_read(the_daemon, DB_LOCAL, relay_reports, &reports, NULL, ERROR_IGNORED) != STATUS_OK) {
        rpc_warn(call, "Instances may have failed over, so make sure that the host is off.");
    }
    if (status != STATUS_OK && reports.found) {
        error_prefix(failure, "Some instances have failed over, so keep the host off. The removal has failed");
    }
}
