/* An instance that has not run since its failover changes places with an equal replica: that replica becomes the
 * instance, and the instance's volumes become a replica again. No `-lost` copy is needed. */
#ifndef COVEY_SERVER_REPLICAS_REPLICA_EXCHANGE_H
#define COVEY_SERVER_REPLICAS_REPLICA_EXCHANGE_H

#include "salvage.h"

/* Inside the write. The chosen replica must have all snapshots. The caller then changes the instance's own row, and
 * deletes that of the replica's root. */
int replica_exchange(struct sql *sql, const struct instance *instance, const struct replica_choice *choice,
                     struct error *err);

#endif
