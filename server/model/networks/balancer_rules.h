/* Validates load balancers, and reads their settings and backends. Pure. */
#ifndef COVEY_SERVER_MODEL_BALANCER_RULES_H
#define COVEY_SERVER_MODEL_BALANCER_RULES_H

#include "covey/v1/network_load_balancer.pb-c.h"
#include "server/model/keys/key_table.h"
#include "server/model/network_rules.h"

enum {
    BALANCER_BACKENDS_MAX = 1000,
    BALANCER_MAPPINGS_MAX = 1 << 15, /* listen ports times backends: OVN stores each pair */
    BALANCER_BACKEND_NAME_MAX = 255,
};

extern const struct key_table balancer_keys;

/* Also removes the blanks from port lists, with texts in `arena`. `ipv4` and `ipv6` are the network's addresses with
 * prefix, or "none"; with NULL, every address is a valid target and no name is. In a valid load balancer, each port
 * specification names existing backends, and each of those has no target port, one, or one for each listen port. */
int balancer_check(Covey__V1__NetworkLoadBalancer *balancer, const char *ipv4, const char *ipv6, struct arena *arena,
                   struct error *err);

/* ---- these take a valid load balancer ---- */

struct balancer_settings {
    bool checks_health;
    int64_t interval_ms, timeout_ms, failure_count, success_count, drain_ms;
};
struct balancer_settings balancer_read_settings(const Covey__V1__NetworkLoadBalancer *balancer);

/* A port of a backend to which a port specification leads. */
struct balancer_endpoint {
    const Covey__V1__NetworkLoadBalancerPort *listen;
    const Covey__V1__NetworkLoadBalancerBackend *backend;
    const char *address; /* canonical; empty unless the backend's target is an address */
    int port;
    const char *key; /* "tcp 10.0.0.2 80"; several endpoints can have the same */
};
struct balancer_endpoints {
    struct balancer_endpoint *items; /* in the order of the port specifications */
    size_t count;
};
/* Without `all_ports`, each pair of a port specification and a backend has one endpoint, for its first port. */
struct balancer_endpoints balancer_list_endpoints(const Covey__V1__NetworkLoadBalancer *balancer, bool all_ports,
                                                  struct arena *arena);

#endif
