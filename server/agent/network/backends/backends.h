/* The backends of the overlays' load balancers on this host; see docs/design/load-balancers.md. */
#ifndef COVEY_SERVER_AGENT_NETWORK_BACKENDS_H
#define COVEY_SERVER_AGENT_NETWORK_BACKENDS_H

#include "covey/internal/v1/backends.pb-c.h"
#include "server/agent/system/specs.h"

/* Adds the backends that are on this member to `out`, in `arena`. Any thread. */
void host_list_local_backends(struct host *host, struct arena *arena, Covey__Internal__V1__BackendAddresses *out);

#endif
