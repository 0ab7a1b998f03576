/* Before a join changes anything, it tests the connections between the joiner and the members that hold the database,
 * in both directions. Any of those members can become the leader. */
#ifndef COVEY_SERVER_CLUSTER_JOIN_PROBE_H
#define COVEY_SERVER_CLUSTER_JOIN_PROBE_H

#include "join.h"

/* Binds covey.internal.v1.Reachability. */
void join_probe_bind(void);
/* On the joiner, after Introduce. Fails with FAILED_PRECONDITION, and names the port, if a direction is blocked. A
 * member that is down or slow hinders no join. Blocks. */
int join__probe(struct daemon *daemon, struct join *join, struct error *err);

#endif
