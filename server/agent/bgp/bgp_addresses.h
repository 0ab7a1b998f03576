/* Looks up the host's addresses for BGP. Nothing here sends a packet, except to resolve a host name. Thread: any. */
#ifndef COVEY_SERVER_AGENT_BGP_BGP_ADDRESSES_H
#define COVEY_SERVER_AGENT_BGP_BGP_ADDRESSES_H

#include "bird_config.h"

/* Sets the identity's listen address and port from a canonical "host:port". May block on a host name. */
int bgp_listen_resolve(const char *canonical, struct bgp_identity *identity, struct error *err);
/* Checks that the host has the listen address and, unless `own_port` is set, that no program uses the port. */
int bgp_listen_check(const struct bgp_identity *identity, bool own_port, struct error *err);
/* Finds the addresses towards a peer. Both are missing if the host has no route to it. */
struct own_addresses bgp_addresses_towards(const char *peer);

#endif
