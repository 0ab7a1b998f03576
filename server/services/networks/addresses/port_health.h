/* Whether clients reach an instance through a port of a load balancer, for the lists of Exposures. On the leader. */
#ifndef COVEY_SERVER_SERVICES_NETWORKS_ADDRESSES_PORT_HEALTH_H
#define COVEY_SERVER_SERVICES_NETWORKS_ADDRESSES_PORT_HEALTH_H

#include "covey/v1/exposure.pb-c.h"
#include "proto/core/core.h"
#include "proto/core/error.h"

/* A port specification of a load balancer, and one of its backends under its stored name. */
struct asked_port {
    int64_t network;
    const char *listen_address, *protocol, *listen_port, *backend;
    Covey__V1__Reachability *answer;
};

struct port_inquiry {
    struct asked_port *ports; /* those of one load balancer should be adjacent */
    size_t count;
};

/* Never blocks. The result is "unknown" until port_inquiry_answer(). The texts must live as long as `arena`. */
Covey__V1__Reachability *port_inquiry_add(struct port_inquiry *inquiry, struct asked_port port, struct arena *arena);
/* Blocks on the members and OVN, unless the inquiry is empty. */
int port_inquiry_answer(const struct port_inquiry *inquiry, struct arena *arena, struct error *err);

#endif
