/* Validates the load balancers of OVN networks. Pure. */
#ifndef COVEY_SERVER_MODEL_BALANCER_RULES_H
#define COVEY_SERVER_MODEL_BALANCER_RULES_H

#include "covey/v1/network_load_balancer.pb-c.h"
#include "key_table.h"

enum {
    BALANCER_BACKENDS_MAX = 1000,
    BALANCER_MAPPINGS_MAX = 1 << 15, /* listen ports times backends: OVN stores each pair */
    BALANCER_BACKEND_NAME_MAX = 255,
};

extern const struct key_table balancer_keys;

/* Also removes the blanks from port lists, with texts in `arena`. `ipv4` and `ipv6` are the network's addresses with
 * prefix. In a valid load balancer, each port specification names existing backends, and each of those has no target
 * port, one, or one for each listen port. */
int balancer_check(Covey__V1__NetworkLoadBalancer *balancer, const char *ipv4, const char *ipv6, struct arena *arena,
                   struct error *err);

#endif
