/* Ends this host's use of Ceph at a shutdown of the host, before the agent stops. */
#ifndef COVEY_SERVER_AGENT_TRANSFER_SHARED_POOLS_H
#define COVEY_SERVER_AGENT_TRANSFER_SHARED_POOLS_H

#include "server/agent/system/host_context.h"

/* Unlocks the idle volumes, and unmaps and unmounts all. Call it once, after host_pools_down(). Returns false if that
 * has not ended within the time limit, as when Ceph does not serve. host_stop() repeats it for what stays. */
bool host_leave_shared_pools(struct host *host, int64_t timeout_ms);

#endif
