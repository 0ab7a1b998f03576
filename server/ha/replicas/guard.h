/* The member's side of leases: it runs replicated instances only while it has a lease. Thread: any; may block for
 * seconds. */
#ifndef COVEY_SERVER_REPLICAS_GUARD_H
#define COVEY_SERVER_REPLICAS_GUARD_H

#include "covey/internal/v1/replica.rpc.h"
#include "server/core/base/daemon.h"

/* host_config.before_start: refuses a replicated instance while there is no lease. */
int guard_before_start(void *ud, const Covey__Internal__V1__InstanceSpec *spec, struct error *err);
/* Puts an instance that is getting its first replica under the lease. */
Internal_Replicas_GuardInstance guard_instance;
/* At startup: begins to renew the lease of the instances that are already running. */
void guard_begin(struct daemon *daemon);

#endif
