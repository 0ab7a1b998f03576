/* See ip_addresses.h. */
#include "ip_addresses.h"
#include "server/agent/system/specs.h"

#include <stdio.h>
#include <string.h>

uint32_t ipv4_number(const struct subnet *address)
{
    const uint8_t *bytes = address->address;
    return (uint32_t)bytes[0] << 24 | (uint32_t)bytes[1] << 16 | (uint32_t)bytes[2] << 8 | bytes[3];
}

void ipv4_text(uint32_t number, char out[SUBNET_TEXT_MAX])
{
    snprintf(out, SUBNET_TEXT_MAX, "%u.%u.%u.%u", number >> 24, number >> 16 & 0xff, number >> 8 & 0xff, number & 0xff);
}

static void add_range(struct dhcp_pool *pool, const struct subnet *first, const struct subnet *last)
{
    const struct ipv4_range range = {ipv4_number(first), ipv4_number(last)};
    pool->ranges[pool->count++] = range;
    pool->size += (uint64_t)range.last - range.first + 1;
}

void dhcp_pool_init(struct dhcp_pool *pool, const struct subnet *subnet, const char *ranges)
{
    char item[2 * SUBNET_TEXT_MAX];
    struct subnet first;
    struct subnet last;
    *pool = (struct dhcp_pool){0};
    while (pool->count < NETWORK_LIST_MAX && config__next_item(&ranges, item, sizeof item)) {
        if (range_parse(item, &first, &last) == 0) {
            add_range(pool, &first, &last);
        }
    }
    if (pool->count == 0 && subnet->prefix <= 30) {
        subnet_nth(subnet, 1, &first);
        subnet_nth(subnet, -2, &last);
        add_range(pool, &first, &last);
    }
}

bool dhcp_pool_contains(const struct dhcp_pool *pool, uint32_t address)
{
    for (size_t i = 0; i < pool->count; i++) {
        if (address >= pool->ranges[i].first && address <= pool->ranges[i].last) {
            return true;
        }
    }
    return false;
}

uint32_t dhcp_pool_at(const struct dhcp_pool *pool, uint64_t position)
{
    covey_assert(position < pool->size);
    const struct ipv4_range *range = pool->ranges;
    for (; position > range->last - range->first; range++) {
        position -= (uint64_t)range->last - range->first + 1;
    }
    return range->first + (uint32_t)position;
}

void hwaddr_parse(const char *text, uint8_t out[6])
{
    memset(out, 0, 6);
    sscanf(text, "%2hhx:%2hhx:%2hhx:%2hhx:%2hhx:%2hhx", &out[0], &out[1], &out[2], &out[3], &out[4], &out[5]);
}

void ipv6_from_hwaddr(const struct subnet *subnet, const char *hwaddr, char out[SUBNET_TEXT_MAX])
{
    uint8_t mac[6];
    struct subnet address;
    hwaddr_parse(hwaddr, mac);
    subnet_network(subnet, &address);
    const uint8_t identifier[] = {mac[0] ^ 2, mac[1], mac[2], 0xff, 0xfe, mac[3], mac[4], mac[5]};
    memcpy(address.address + 8, identifier, sizeof identifier);
    subnet_text(&address, false, out);
}
