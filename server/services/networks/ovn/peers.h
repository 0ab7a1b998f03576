/* The peers of OVN networks. Two networks are connected when each has a row that links to the other. */
#ifndef COVEY_SERVER_SERVICES_NETWORKS_OVN_PEERS_H
#define COVEY_SERVER_SERVICES_NETWORKS_OVN_PEERS_H

#include "server/services/networks/networks.h"

enum { NETWORK_PEERS_MAX = 1000 }; /* of one network */

/* Refuses an OVN network if the rules of an ACL name one of its peers as @NETWORK/PEER. In a transaction. */
int peers_check_unused(struct sql *sql, const struct stored_network *network, struct error *err);

void peers_bind(void);

#endif
