/* The targets of forwards and load balancers that name an instance. The table networks_targets binds each to the
 * instance's ID. The names and addresses in a listener's content (named_targets.h) are derived from those rows, so that
 * nothing else needs the table. All functions run inside a transaction, and have changes applied after the commit.
 *
 * A target is withdrawn with its instance, unless it is kept for the next instance of a name in a project. It then ends
 * with that project. */
#ifndef COVEY_SERVER_SERVICES_NETWORKS_ADDRESSES_TARGETS_H
#define COVEY_SERVER_SERVICES_NETWORKS_ADDRESSES_TARGETS_H

#include "server/services/networks/networks.h"

/* An SQL expression for the IPv4 address in the row `a` of networks_addresses. */
#define SQL_NIC_IPV4 "printf('%d.%d.%d.%d', a.ipv4 >> 24, a.ipv4 >> 16 & 255, a.ipv4 >> 8 & 255, a.ipv4 & 255)"

/* Call after storing a request's forward or load balancer, which the caller has applied. A name that it did not have
 * before must be that of an instance with an address in the network. */
int targets_bind(struct sql *sql, const struct stored_network *network, const char *listen, struct error *err);

/* Call after an instance was created, or its NICs, its name or its project have changed. It receives the targets that
 * were kept for its name. */
int targets_follow_instance(struct sql *sql, int64_t instance, struct error *err);
int targets_follow_network(struct sql *sql, int64_t network, struct error *err); /* after its addresses have changed */
int targets_follow_project(struct sql *sql, int64_t project, struct error *err); /* after its rename */

/* Keeps the targets of an instance that is about to be deleted. They are its own again if it stays. */
int targets_keep(struct sql *sql, int64_t instance, struct error *err);
/* Removes the targets that have lost their instance or project, with the ports that have no other target. A load
 * balancer that is left with nothing is deleted. */
int targets_withdraw_ended(struct sql *sql, struct error *err);

#endif
