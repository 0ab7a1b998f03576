/* The bridged NICs of this host's running instances, whose traffic br_netfilter shows to the host's firewall. Any
 * thread; reads each instance's record. */
#ifndef COVEY_SERVER_AGENT_DEVICES_BRIDGED_NICS_H
#define COVEY_SERVER_AGENT_DEVICES_BRIDGED_NICS_H

#include "proto/core/core.h"

struct host;

/* Lists their bridges, each once, and returns the number. The result lives in the arena. */
size_t bridged_nics_list_bridges(struct host *host, struct arena *arena, const char ***out);
/* Adapts their ports if br_netfilter has been turned on or off since the last call, as by a start of Docker. */
void bridged_nics_follow_netfilter(struct host *host);

#endif
