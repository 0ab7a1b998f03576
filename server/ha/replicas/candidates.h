/* The placement facts for an instance whose member is lost. Replicas are placed by the rules that a failover applies.
 * Inside transactions; everything lives in the given arena. */
#ifndef COVEY_SERVER_REPLICAS_CANDIDATES_H
#define COVEY_SERVER_REPLICAS_CANDIDATES_H

#include "followers.h"

/* For the members that may start the instance. `followers` is empty for an instance in a shared pool, whose local
 * volumes stay on the lost member. `assumed` is NULL, except in a forecast. */
int failover_query_load(struct sql *sql, const struct instance *instance, const struct followers *followers,
                        const struct online_members *online, const struct placement_assumptions *assumed,
                        struct placement_query *query, struct arena *arena, struct error *err);
/* For the members that may hold its replicas. */
int replicas_query_load(struct sql *sql, const struct instance *instance, const struct online_members *online,
                        struct placement_query *query, struct arena *arena, struct error *err);
/* For an instance in a shared pool: why it stays on a lost member, whatever the others could run; or NULL. The rule is
 * that of an evacuation. Pure. */
const char *failover_find_tie(const struct instance *instance, const char *remote_pools, struct arena *arena);
/* After a load: treats all members as online and in service, to tell lasting obstacles from passing ones. */
void failover_assume_all_back(struct placement_query *query);

#endif
