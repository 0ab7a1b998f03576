/* The subnets to which this host is directly connected. Any thread. */
#ifndef COVEY_SERVER_AGENT_NETWORK_HOST_SUBNETS_H
#define COVEY_SERVER_AGENT_NETWORK_HOST_SUBNETS_H

#include "networks.h"
#include "server/model/network_rules.h"

struct host_subnet {
    const char *interface;
    struct subnet subnet; /* without host bits */
    bool is_managed;      /* the interface is the bridge of a managed network */
};

/* Leaves out interfaces that are down, loopback and link-local addresses, and addresses without a subnet, which hosts
 * use on purpose inside a bridge's. Takes the lock of the networks. */
int host_subnets_list(struct host *host, struct host_subnet **out, size_t *count, struct arena *arena,
                      struct error *err);

#endif
