/* Attributes the DHCP leases of a bridge to projects. Inside a transaction. */
#ifndef COVEY_SERVER_NETWORKS_LEASE_OWNERS_H
#define COVEY_SERVER_NETWORKS_LEASE_OWNERS_H

#include "covey/v1/network.pb-c.h"
#include "server/core/base/daemon.h"

/* Removes the dynamic leases that belong only to instances of other projects. A lease's MAC address identifies its
 * instance, or its host name if it has no MAC address, as in DHCPv6. Leases of no instance stay.
 * With `only_own`, a dynamic lease stays only if its MAC address belongs to this project and to no other. */
int leases_drop_foreign(struct sql *sql, const char *project, bool only_own, Covey__V1__ListNetworkLeasesResponse *list,
                        struct arena *arena, struct error *err);

#endif
