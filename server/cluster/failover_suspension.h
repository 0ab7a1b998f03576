/* After a shutdown of the whole cluster, a member neither fails over nor is evacuated until it has returned.
 * server/ha/site begins and ends these suspensions. The functions run inside a transaction. */
#ifndef COVEY_SERVER_CLUSTER_FAILOVER_SUSPENSION_H
#define COVEY_SERVER_CLUSTER_FAILOVER_SUSPENSION_H

#include "storage/sql.h"

int member_is_suspended(struct sql *sql, uint64_t member, bool *suspended, struct error *err);
/* FAILED_PRECONDITION if it is suspended. */
int member_check_not_suspended(struct sql *sql, uint64_t member, struct error *err);

#endif
