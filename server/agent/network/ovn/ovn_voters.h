/* Finds a dead voter in OVN's clustered databases. A server shows the voters only on its control socket, so the leader
 * cannot ask for them, and a host that runs the databases must. */
#ifndef COVEY_SERVER_AGENT_NETWORK_OVN_OVN_VOTERS_H
#define COVEY_SERVER_AGENT_NETWORK_OVN_OVN_VOTERS_H

#include "proto/core/core.h"

/* Updates this host's conditions. Blocks for a few seconds if a server hangs. */
void ovn_voters_check(struct arena *arena);

#endif
