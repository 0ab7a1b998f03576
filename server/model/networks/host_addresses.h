/* Which addresses a host can have: one rule for gateways, NICs, forwards, load balancers and NAT proxies. Pure. */
#ifndef COVEY_SERVER_MODEL_NETWORKS_HOST_ADDRESSES_H
#define COVEY_SERVER_MODEL_NETWORKS_HOST_ADDRESSES_H

#include "server/model/network_rules.h"

/* Returns what the address is instead, such as "a multicast address", or NULL if a host can have it. `network` is the
 * ipv4.address or ipv6.address of a network, whose subnet need not contain the address; it may be NULL. */
const char *host_address_problem(const struct subnet *address, const char *network);
/* The same as INVALID_ARGUMENT: `"10.0.0.255" is …, which no interface can have`. A text that is no address passes. */
int host_address_check(const char *text, const char *network, struct error *err);

/* Whether a bridge's ipv6.address is a /64 without a host part, such as fd42::/64. Each member's bridge then derives
 * its own address from its MAC address. Accepts NULL. */
bool ipv6_is_bare_prefix(const char *value);

#endif
