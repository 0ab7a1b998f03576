/* A machine that moves live does not ask for an address again, but each member has its own DHCP server for a standard
 * bridge. These functions take the IPv4 lease along. Any thread. */
#ifndef COVEY_SERVER_AGENT_NETWORK_MOVED_LEASES_H
#define COVEY_SERVER_AGENT_NETWORK_MOVED_LEASES_H

#include "proto/core/core.h"

struct host;

/* *address is NULL unless the network is a standard bridge that has leased an IPv4 address to the NIC. */
int moved_leases__find(struct host *host, const char *network, const char *hwaddr, struct arena *arena,
                       const char **address, struct error *err);
/* Leases the address to the NIC here too. FAILED_PRECONDITION if another NIC has it. */
int moved_leases__adopt(struct host *host, const char *network, const char *hwaddr, const char *address,
                        struct arena *arena, struct error *err);

#endif
