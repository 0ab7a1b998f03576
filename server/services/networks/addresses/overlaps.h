/* A host has one route for each address, so the subnet of a bridge or an overlay must not overlap that of another
 * network on the hosts, or of a host's own interface. OVN networks have routers of their own, and may overlap.
 *
 * A subnet that lies within the network's previous one passes, so that overlaps which exist already keep working. The
 * condition `subnet-overlap` reports those. A refusal is INVALID_ARGUMENT. */
#ifndef COVEY_SERVER_SERVICES_NETWORKS_ADDRESSES_OVERLAPS_H
#define COVEY_SERVER_SERVICES_NETWORKS_ADDRESSES_OVERLAPS_H

#include "server/services/networks/networks.h"

/* Compares the new subnets of a network with those of the others. Part of network_settle(). */
int overlaps_check_networks(struct sql *sql, const struct network_change *change, struct error *err);
/* Compares the new subnets of a bridge with the members' interfaces. `before` is NULL for a new network. A member that
 * does not answer is skipped. Blocks; call it before the transaction. */
int overlaps_check_hosts(const char *network, const struct settings *before, const struct settings *after,
                         struct arena *arena, struct error *err);

#endif
