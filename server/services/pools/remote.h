/* Pools that all members see. */
#ifndef COVEY_SERVER_POOLS_REMOTE_H
#define COVEY_SERVER_POOLS_REMOTE_H

#include "proto/core/core.h"

#include "covey/internal/v1/agent.pb-c.h"

struct sql;
/* Their names, each between blanks; inside a transaction. */
int pools_remote(struct sql *sql, struct arena *arena, const char **out, struct error *err);
/* An agent's UpdatePool is told one thing more. */
void pool_spec_tell(Covey__Internal__V1__PoolSpec *pool, const char *key, const char *value, struct arena *arena);
/* Whose part of the pool it is: so members are known in pools that all see. Of no effect in others. */
void pool_spec_tell_member(Covey__Internal__V1__PoolSpec *pool, uint64_t member, struct arena *arena);

#endif
