/* The routers with which the members peer: the bgp.peers.* keys of all networks. Runs inside a transaction. */
#ifndef COVEY_SERVER_SERVICES_BGP_ROUTERS_H
#define COVEY_SERVER_SERVICES_BGP_ROUTERS_H

#include "covey/internal/v1/bgp.pb-c.h"
#include "server/services/networks/networks.h"

struct bgp_router {
    int64_t network_id; /* whose keys name it */
    Covey__Internal__V1__BgpPeer peer;
};

/* Loads the peers that have an address and an ASN, ordered by address. Several networks may name the same one. */
int bgp_routers_load(struct sql *sql, struct arena *arena, struct bgp_router **out, size_t *count, struct error *err);
/* For network_check_register(): the network's peers must be valid, and agree with all others of the same address. */
int bgp_routers_check(struct sql *sql, const struct network_change *change, struct arena *arena, struct error *err);

#endif
