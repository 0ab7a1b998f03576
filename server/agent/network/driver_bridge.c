/* The driver of standard bridges: each member has a separate bridge with its own DHCP and DNS server. The overlay
 * driver shares the functions that network_private.h declares. */
#include "dhcp_reservations.h"
#include "server/agent/network/firewall/firewall.h"
#include "server/agent/system/sysfs.h"
#include "server/model/networks/host_addresses.h"

#include <stdcountof.h>
#include <stdio.h>

static bool find_subnet(const struct device_option *config, size_t count, const char *key, struct subnet *out)
{
    const char *value = network_get(config, count, key);
    return value != NULL && subnet_parse(value, out) == 0;
}

/* Without an address, the DHCP keys have no effect. */
static int check_ranges(const struct device_option *config, size_t count, const char *address_key,
                        const char *ranges_key, struct error *err)
{
    struct subnet subnet;
    struct subnet first;
    struct subnet last;
    char item[2 * SUBNET_TEXT_MAX];
    if (!find_subnet(config, count, address_key, &subnet)) {
        return STATUS_OK;
    }
    for (const char *at = network_get(config, count, ranges_key); config__next_item(&at, item, sizeof item);) {
        if (range_parse(item, &first, &last) != 0 || !subnet_contains(&subnet, &first) ||
            !subnet_contains(&subnet, &last)) {
            return error_set(err, STATUS_INVALID_ARGUMENT,
                             "IP range \"%s\" of \"%s\" does not fall within any of the allowed networks", item,
                             ranges_key);
        }
    }
    return STATUS_OK;
}

int bridge__check_addresses(const struct device_option *config, size_t count, struct error *err)
{
    struct subnet subnet;
    int64_t mtu = 0;
    if (check_ranges(config, count, "ipv4.address", "ipv4.dhcp.ranges", err) != STATUS_OK ||
        check_ranges(config, count, "ipv6.address", "ipv6.dhcp.ranges", err) != STATUS_OK) {
        return (int)err->code;
    }
    if (find_subnet(config, count, "ipv6.address", &subnet) &&
        parse_i64(network_get(config, count, "bridge.mtu"), 0, IPV6_MTU_MIN - 1, &mtu) == 0) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "The minimum MTU for an interface with an IPv6 address is %d",
                         IPV6_MTU_MIN);
    }
    return STATUS_OK;
}

static int check_bridge_config(const struct device_option *config, size_t count, bool complete, struct error *err)
{
    for (size_t i = 0; i < count; i++) {
        if (str_prefix(config[i].key, "overlay.")) {
            return error_set(err, STATUS_INVALID_ARGUMENT, "Config key \"%s\" requires bridge.mode=overlay",
                             config[i].key);
        }
    }
    return bridge__check_addresses(config, count, err);
}

int bridge__check_name_free(const struct network *network, struct error *err)
{
    if (tool__interface(network->name) && !bridge__is_left(network)) {
        return error_set(err, STATUS_ALREADY_EXISTS, "Network interface \"%s\" already exists", network->name);
    }
    return STATUS_OK;
}

bool bridge__has_subnet(const struct network *network)
{
    struct subnet subnet;
    return network__subnet(network, "ipv4", &subnet) || network__subnet(network, "ipv6", &subnet);
}

void bridge__describe_nic(const struct network *network, struct network_nic *out)
{
    snprintf(out->parent, sizeof out->parent, "%s", network->name);
    snprintf(out->mtu, sizeof out->mtu, "%s", bridge__mtu(network));
}

/* A reload of the host's sysctl settings can turn forwarding off. */
static bool lacks_forwarding(const struct network *network, const char *family, const char *routing_key)
{
    struct subnet gateway;
    return network__subnet(network, family, &gateway) && network__bool(network, routing_key) &&
           sysfs_number("", 1, "/proc/sys/net/%s/conf/all/forwarding", family) == 0;
}

const char *bridge__find_loss(const struct network *network, const struct host_links *links)
{
    static const char *const families[] = {"ipv4", "ipv6"};
    if (lacks_forwarding(network, "ipv4", "ipv4.routing") || lacks_forwarding(network, "ipv6", "ipv6.routing")) {
        return "Forwarding was turned off";
    }
    if (links == NULL) {
        return NULL;
    }
    if (!host_links_is_up(links, network->name, NULL)) {
        return "The bridge is missing or down";
    }
    for (size_t i = 0; i < countof(families); i++) {
        struct subnet gateway;
        if (network__subnet(network, families[i], &gateway) &&
            !host_links_has_address(links, network->name, &gateway)) {
            return "The bridge has lost an address";
        }
    }
    return tunnels__are_up(network, links) ? NULL : "A tunnel is missing, down or detached";
}

void bridge__notice_missing_link(struct network *now, const struct network *before)
{
    if (!tool__interface(now->name)) {
        dns__stop(now); /* A dnsmasq that served an earlier link of this name receives nothing from the new one. */
        now->new_link = before != NULL;
    }
}

static int apply_bridge(struct network *now, const struct network *before, struct error *err)
{
    struct subnet own;
    now->own_ipv6[0] = '\0';
    if (ipv6_is_bare_prefix(network__get(now, "ipv6.address")) && network__subnet(now, "ipv6", &own)) {
        subnet_text(&own, false, now->own_ipv6); /* for the rules that read the configuration */
    }
    bridge__notice_missing_link(now, before);
    if (bridge__apply(now, before, err) != STATUS_OK || dns__follow_mode(now, before, err) != STATUS_OK ||
        reservations__apply(now, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    return dns__apply(now, err);
}

static bool plan_bridge_firewall(const struct network *network, struct firewall_plan *out)
{
    bridge__add_chains(network, &out->inet);
    return true;
}

static int remove_bridge(struct network *network, struct error *err)
{
    dns__stop(network);
    return bridge__remove(network, err);
}

const struct network_driver bridge_driver = {.type = NETWORK_BRIDGE,
                                             .nic_type = "bridged",
                                             .owns_interface = true,
                                             .manages_addresses = true,
                                             .auto_prefix = 24,
                                             .check_config = check_bridge_config,
                                             .check_host = bridge__check_name_free,
                                             .apply = apply_bridge,
                                             .remove = remove_bridge,
                                             .plan_firewall = plan_bridge_firewall,
                                             .find_loss = bridge__find_loss,
                                             .needs_dnsmasq = bridge__has_subnet,
                                             .describe_nic = bridge__describe_nic,
                                             .find_address = bridge__find_address};
