/* Remote pools, whose volumes all members see. */
#ifndef COVEY_SERVER_POOLS_REMOTE_H
#define COVEY_SERVER_POOLS_REMOTE_H

#include "proto/core/core.h"

#include "covey/internal/v1/agent.pb-c.h"

struct sql;
/* Returns their names, each with a space before and after it. Runs inside a transaction. */
int pools_remote(struct sql *sql, struct arena *arena, const char **out, struct error *err);
/* Refuses a pool that holds only custom volumes. Runs inside a transaction. */
int pool_takes_instances(struct sql *sql, int64_t pool, struct error *err);
/* Adds a key to the specification that is sent to an agent. */
void pool_spec_tell(Covey__Internal__V1__PoolSpec *pool, const char *key, const char *value, struct arena *arena);
/* Adds the member's ID, which identifies the member within a remote pool. Other pools ignore it. */
void pool_spec_tell_member(Covey__Internal__V1__PoolSpec *pool, uint64_t member, struct arena *arena);

#endif
