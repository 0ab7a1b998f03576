/* Generates BIRD's configuration. Pure. */
#ifndef COVEY_SERVER_AGENT_BGP_BIRD_CONFIG_H
#define COVEY_SERVER_AGENT_BGP_BIRD_CONFIG_H

#include "covey/internal/v1/bgp.pb-c.h"
#include "server/model/network_rules.h"

/* Who this member is in BGP. */
struct bgp_identity {
    struct subnet listen; /* the family is 0 for all addresses */
    int port;
    struct subnet router_id;
    int64_t asn;
};

/* The host's addresses on the interface that leads to a peer. The family is 0 for one that it lacks. */
struct own_addresses {
    struct subnet ipv4, ipv6;
};

/* Appends the configuration. `own` has an element for each peer of the plan. No text of the plan is copied unchecked:
 * INVALID_ARGUMENT if an address, a prefix or a password is not valid. */
int bird_config_write(const struct bgp_identity *identity, const Covey__Internal__V1__BgpPlan *plan,
                      const struct own_addresses *own, struct buf *out, struct error *err);

#endif
