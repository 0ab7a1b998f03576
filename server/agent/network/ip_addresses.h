/* Address arithmetic for the allocators of the agent and of the services. Pure. */
#ifndef COVEY_SERVER_AGENT_NETWORK_IP_ADDRESSES_H
#define COVEY_SERVER_AGENT_NETWORK_IP_ADDRESSES_H

#include "proto/core/core.h"
#include "server/model/network_rules.h"

enum { EUI64_PREFIX_MAX = 64 };

struct ipv4_range {
    uint32_t first, last;
};

/* The addresses that a network hands out by DHCP. */
struct dhcp_pool {
    struct ipv4_range ranges[NETWORK_LIST_MAX];
    size_t count;
    uint64_t size; /* of all ranges together */
};

uint32_t ipv4_number(const struct subnet *address);
void ipv4_text(uint32_t number, char out[SUBNET_TEXT_MAX]);

/* `ranges` is the value of ipv4.dhcp.ranges. NULL selects the whole subnet except its first and last address. */
void dhcp_pool_init(struct dhcp_pool *pool, const struct subnet *subnet, const char *ranges);
bool dhcp_pool_contains(const struct dhcp_pool *pool, uint32_t address);
/* The address at a position below pool->size. */
uint32_t dhcp_pool_at(const struct dhcp_pool *pool, uint64_t position);

/* Returns zeros for the bytes that cannot be parsed. */
void hwaddr_parse(const char *text, uint8_t out[6]);
/* The address that an interface derives from its MAC address in a subnet of at most EUI64_PREFIX_MAX bits. */
void ipv6_from_hwaddr(const struct subnet *subnet, const char *hwaddr, char out[SUBNET_TEXT_MAX]);

#endif
