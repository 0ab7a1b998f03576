/* Chooses the replica from which an instance would start. A failover and its forecast both use this. */
#ifndef COVEY_SERVER_REPLICAS_CHOICE_H
#define COVEY_SERVER_REPLICAS_CHOICE_H

#include "server/services/instances/instance.h"
#include "server/services/placement/turn.h"
#include "server/services/volumes/replica_rows.h"

/* Inside a transaction: loads the placement facts for an instance that must leave its member. */
int failover_query_load(struct sql *sql, const struct instance *instance, const struct online_members *online,
                        struct placement_query *query, struct arena *arena, struct error *err);
/* The same for an instance in a shared pool. It has no replica, so its local volumes stay on the lost member. */
int failover_query_load_shared(struct sql *sql, const struct instance *instance, const struct online_members *online,
                               struct placement_query *query, struct arena *arena, struct error *err);
/* Returns the newest of the instance's replicas on a suitable member, or NULL. If several members have that replica,
 * placement decides. The query then holds the decision. `turn` is NULL, except for a prediction (turn.h). */
const struct replica *failover_choose_replica(const struct instance *instance, const struct replica *replicas,
                                              size_t count, struct placement_query *query, uint64_t *turn,
                                              struct arena *arena);

#endif
