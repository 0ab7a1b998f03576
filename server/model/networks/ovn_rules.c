/* See ovn_rules.h. The checks of names are with the key tables, in network_keys.c and device_options.c. */
#include "ovn_rules.h"

#include <stdio.h>
#include <string.h>

enum { SLAAC_PREFIX = 64 };

#define KEYS_OF(family)                                                                                                \
    {                                                                                                                  \
        .address = family ".address", .gateway = family ".gateway", .nat = family ".nat",                              \
        .nat_address = family ".nat.address", .dhcp = family ".dhcp", .dhcp_ranges = family ".dhcp.ranges",            \
        .ovn_ranges = family ".ovn.ranges", .routes = family ".routes", .external_routes = family ".routes.external",  \
        .anycast = family ".routes.anycast", .router_address = "volatile.network." family ".address"                   \
    }
const struct family_keys family_keys[FAMILY_COUNT] = {KEYS_OF("ipv4"), KEYS_OF("ipv6")};

static bool find_subnet(const struct device_option *config, size_t count, const char *key, struct subnet *out)
{
    const char *value = network_get(config, count, key);
    if (value == NULL || subnet_parse(value, out) != 0) {
        *out = (struct subnet){0};
        return false;
    }
    return true;
}

bool uplink_gateway(const struct device_option *config, size_t count, size_t family, struct subnet *out)
{
    return find_subnet(config, count, family_keys[family].address, out) ||
           find_subnet(config, count, family_keys[family].gateway, out);
}

/* ---- ranges ---- */

bool range_list_next(const char **at, struct subnet *first, struct subnet *last)
{
    char item[2 * SUBNET_TEXT_MAX];
    if (*at == NULL) {
        return false;
    }
    *at += strspn(*at, ", ");
    const size_t length = strcspn(*at, ", ");
    snprintf(item, sizeof item, "%.*s", (int)length, *at);
    *at += length;
    return range_parse(item, first, last) == 0;
}

static bool list_overlaps(const char *list, const struct subnet *first, const struct subnet *last)
{
    struct subnet from;
    struct subnet to;
    while (range_list_next(&list, &from, &to)) {
        if (from.family == first->family && memcmp(from.address, last->address, sizeof from.address) <= 0 &&
            memcmp(first->address, to.address, sizeof to.address) <= 0) {
            return true;
        }
    }
    return false;
}

/* ---- uplinks ---- */

static bool leases_addresses(int64_t type, const struct device_option *config, size_t count, size_t family)
{
    return type == NETWORK_BRIDGE && network_get_bool(config, count, family_keys[family].dhcp) &&
           (family == FAMILY_IPV4 || network_get_bool(config, count, "ipv6.dhcp.stateful"));
}

bool uplink_address_usable(int64_t type, const struct device_option *config, size_t count, size_t family,
                           const struct subnet *address)
{
    const char *dhcp_ranges = network_get(config, count, family_keys[family].dhcp_ranges);
    struct subnet gateway;
    if (!uplink_gateway(config, count, family, &gateway) || !subnet_contains(&gateway, address) ||
        !subnet_usable(&gateway, address)) {
        return false;
    }
    if (!leases_addresses(type, config, count, family)) {
        return true;
    }
    /* Without ranges, an IPv6 subnet is too large for a collision to be likely. */
    return dhcp_ranges != NULL ? !list_overlaps(dhcp_ranges, address, address) : family == FAMILY_IPV6;
}

static int check_router_ranges(const struct device_option *config, size_t count, size_t family, bool has_dhcp,
                               struct error *err)
{
    const struct family_keys *keys = &family_keys[family];
    const char *ranges = network_get(config, count, keys->ovn_ranges);
    const char *dhcp_ranges = network_get(config, count, keys->dhcp_ranges);
    struct subnet gateway;
    struct subnet first;
    struct subnet last;
    if (ranges == NULL || !uplink_gateway(config, count, family, &gateway)) {
        return STATUS_OK;
    }
    if (has_dhcp && dhcp_ranges == NULL) {
        return error_set(err, STATUS_INVALID_ARGUMENT,
                         "\"%s\" must be used in conjunction with non-overlapping \"%s\" when %s is enabled",
                         keys->ovn_ranges, keys->dhcp_ranges, family == FAMILY_IPV4 ? "DHCPv4" : "stateful DHCPv6");
    }
    while (range_list_next(&ranges, &first, &last)) {
        char from[SUBNET_TEXT_MAX];
        char to[SUBNET_TEXT_MAX];
        subnet_text(&first, false, from);
        subnet_text(&last, false, to);
        if (!subnet_contains(&gateway, &first) || !subnet_contains(&gateway, &last)) {
            return error_set(err, STATUS_INVALID_ARGUMENT,
                             "IP range \"%s-%s\" of \"%s\" does not fall within any of the allowed networks", from, to,
                             keys->ovn_ranges);
        }
        if (list_overlaps(dhcp_ranges, &first, &last)) {
            return error_set(err, STATUS_INVALID_ARGUMENT,
                             "The range specified in \"%s\" (\"%s-%s\") cannot overlap with \"%s\"", keys->ovn_ranges,
                             from, to, keys->dhcp_ranges);
        }
    }
    return STATUS_OK;
}

int uplink_config_check(int64_t type, const struct device_option *config, size_t count, struct error *err)
{
    const bool is_overlay = str_eq(network_get(config, count, "bridge.mode"), "overlay");
    for (size_t family = 0; family < FAMILY_COUNT; family++) {
        const struct family_keys *keys = &family_keys[family];
        if (is_overlay && network_get(config, count, keys->ovn_ranges) != NULL) {
            return error_set(
                err, STATUS_INVALID_ARGUMENT,
                "Config key \"%s\" cannot be used with bridge.mode=overlay: an overlay cannot be an uplink",
                keys->ovn_ranges);
        }
        if (check_router_ranges(config, count, family, leases_addresses(type, config, count, family), err) !=
            STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

/* ---- OVN networks ---- */

struct subnet ovn_probe_source(const struct subnet *subnet)
{
    struct subnet address;
    subnet_nth(subnet, -2, &address);
    return address;
}

int ovn_config_check(const struct device_option *config, size_t count, struct error *err)
{
    struct subnet subnet;
    if (!find_subnet(config, count, "ipv6.address", &subnet) || subnet.prefix == SLAAC_PREFIX) {
        return STATUS_OK;
    }
    return error_set(err, STATUS_INVALID_ARGUMENT,
                     "IPv6 subnet must be %s a /%d: the addresses in ipv6.address are derived from MAC addresses",
                     subnet.prefix < SLAAC_PREFIX ? "at least" : "exactly", SLAAC_PREFIX);
}
