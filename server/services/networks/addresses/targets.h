/* Keeps the targets that name an instance (named_targets.h) in line with the instances. A name follows its
 * instance through a rename. After a deletion it has no address, until an instance of that name has one again. All
 * functions run inside a transaction. */
#ifndef COVEY_SERVER_SERVICES_NETWORKS_ADDRESSES_TARGETS_H
#define COVEY_SERVER_SERVICES_NETWORKS_ADDRESSES_TARGETS_H

#include "server/services/networks/networks.h"

/* An SQL expression for the IPv4 address in the row `a` of networks_addresses. */
#define SQL_NIC_IPV4 "printf('%d.%d.%d.%d', a.ipv4 >> 24, a.ipv4 >> 16 & 255, a.ipv4 >> 8 & 255, a.ipv4 & 255)"

/* Completes the valid `content` of a forward or load balancer before it is stored. A name that its stored content lacks
 * must have an address in the network. The result is in `arena`. */
int targets_bind(struct sql *sql, const struct stored_network *network, const char *listen, char **content,
                 struct arena *arena, struct error *err);
/* Call after the NICs, the name or the project of an instance have changed; 0 stands for all instances. Rewrites the
 * forwards and load balancers of the network that this affects, and has them applied after the commit. */
int targets_follow(struct sql *sql, int64_t network, int64_t instance, struct error *err);

#endif
