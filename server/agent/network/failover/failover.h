/* The failover addresses of this host; see docs/design/failover-addresses.md. A thread takes part in their elections
 * while there are any. The addresses stay in the kernel when the daemon stops. Any thread. */
#ifndef COVEY_SERVER_AGENT_NETWORK_FAILOVER_H
#define COVEY_SERVER_AGENT_NETWORK_FAILOVER_H

#include "proto/core/core.h"

/* What this member knows about its place in the cluster. */
struct failover_standing {
    bool has_leader, evacuated;
    int64_t offline_ms; /* cluster.offline_threshold */
};
/* Registers the function that reads it, which must not block. Until then, the member counts as isolated. */
void host_failover_watch_standing(void (*read)(struct failover_standing *out));
/* Whether the cluster has any failover address, or one with this canonical text, as far as this host knows. These
 * never block. */
bool host_failover_is_used(void);
bool host_is_failover_address(const char *text);
/* Before the host shuts down: hands its addresses over, and claims none again. Waits up to 15 s for the successors and,
 * if `patient`, for open connections. */
void host_failover_resign(bool patient);

#endif
