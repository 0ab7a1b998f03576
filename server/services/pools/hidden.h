/* Pools that a project does not see, because its limits.disk.pool.POOL is 0. */
#ifndef COVEY_SERVER_POOLS_HIDDEN_H
#define COVEY_SERVER_POOLS_HIDDEN_H

#include "proto/rpc/rpc.h"
#include "storage/sql.h"

/* `project` is the one that the request names, or "". If it is "", or the caller cannot see it, the pool is hidden only
 * from a restricted caller whose projects all exclude it. */
int pool_is_hidden(struct sql *sql, const struct caller *caller, const char *project, const char *pool, bool *hidden,
                   struct error *err);

#endif
