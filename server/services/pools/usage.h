/* What uses a storage pool: the database says whose each volume is, and the members how large it is. On the leader,
 * outside transactions. Everything lives in the given arena. */
#ifndef COVEY_SERVER_POOLS_USAGE_H
#define COVEY_SERVER_POOLS_USAGE_H

#include "covey/v1/space.pb-c.h"
#include "proto/rpc/rpc.h"

struct pool_usage_query {
    const char *pool;
    uint64_t member;             /* 0 for all */
    const struct caller *caller; /* NULL sees everything */
    const char *project;         /* as for pool_is_hidden(), with a caller */
    bool only_users;             /* the members are not asked how full the pool is */
};
/* Blocks for half a second while small volumes are measured, and for some seconds if a member hangs. A member that
 * does not answer is no error. */
int pool_usage_read(const struct pool_usage_query *query, struct arena *arena, Covey__V1__StoragePoolUsage **out,
                    struct error *err);

void pool_usage_bind(void);

#endif
