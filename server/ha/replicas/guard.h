/* The member's side of leases: it runs replicated instances only while it has a lease. Thread: any; may block for
 * seconds. */
#ifndef COVEY_SERVER_REPLICAS_GUARD_H
#define COVEY_SERVER_REPLICAS_GUARD_H

#include "covey/internal/v1/replica.rpc.h"
#include "server/core/base/daemon.h"

#define SHUTDOWN_NONE COVEY__INTERNAL__V1__SHUTDOWN_STAGE__SHUTDOWN_NONE
#define SHUTDOWN_BEGUN COVEY__INTERNAL__V1__SHUTDOWN_STAGE__SHUTDOWN_BEGUN
#define SHUTDOWN_STOPPED COVEY__INTERNAL__V1__SHUTDOWN_STAGE__SHUTDOWN_STOPPED

/* host_config.before_start: refuses a replicated instance while there is no lease. */
int guard_before_start(void *ud, const Covey__Internal__V1__InstanceSpec *spec, struct error *err);
/* Puts an instance that is getting its first replica under the lease. */
Internal_Replicas_GuardInstance guard_instance;
/* At startup: begins to renew the lease of the instances that are already running. */
void guard_begin(struct daemon *daemon);

/* Announces a planned shutdown (suspension.h), if this member has instances under a lease or `always`. The lease is
 * renewed from then on until guard_announce_stop(), so that it cannot cut a clean stop short. */
int guard_announce_shutdown(bool always, struct error *err);
/* Announces that these instances have stopped, and lists them in `arena`. None of them can start afterwards. */
int guard_announce_stop(Covey__Internal__V1__ReplicatedInstance ***instances, size_t *count, struct arena *arena,
                        struct error *err);

#endif
