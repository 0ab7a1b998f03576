/* See nat_targets.h. */
#include "nat_targets.h"

#include "server/agent/network/network_subnets.h"
#include "server/model/devices/proxy_rules.h"

const char *const nat_targets__flags[2] = {"nat_ipv4", "nat_ipv6"};

static bool is_attached_nic(const struct device *device)
{
    return str_eq(device_get(device, "type"), "nic") && !config__is_detached(device);
}

static const char *static_address(const struct device *nic, bool ipv6)
{
    return device_get(nic, ipv6 ? "ipv6.address" : "ipv4.address");
}

static bool gets_address(const struct device_view *view, const struct device *nic, bool ipv6)
{
    const char *network = device_get(nic, "network");
    struct network_subnets subnets;
    struct network_nic ovn;
    if (network == NULL && str_eq(device_get(nic, "nictype"), "bridged")) {
        network = device_get(nic, "parent");
    }
    return is_attached_nic(nic) && network != NULL && static_address(nic, ipv6) == NULL &&
           !nic_ovn__find_network(view, nic, &ovn) && networks__subnets(view->host, network, view->arena, &subnets) &&
           subnets.subnets[ipv6].family != 0;
}

const struct device *nat_targets__find(const struct device_view *view, bool ipv6)
{
    for (size_t i = 0; i < view->count; i++) {
        if (gets_address(view, &view->devices[i], ipv6)) {
            return &view->devices[i];
        }
    }
    return NULL;
}

static bool has_proxy_without_target(const struct device_view *view, bool ipv6)
{
    bool found = false;
    for (size_t i = 0; i < view->count; i++) {
        const struct device *device = &view->devices[i];
        struct proxy_address connect;
        if (is_attached_nic(device) && static_address(device, ipv6) != NULL &&
            !str_eq(static_address(device, ipv6), "none")) {
            return false;
        }
        found = found || (str_eq(device_get(device, "type"), "proxy") && devices__flag(device, "nat", false) &&
                          proxy_address_parse(device_get(device, "connect"), &connect, ERROR_IGNORED) == STATUS_OK &&
                          proxy_address_any(&connect) && connect.v6 == ipv6);
    }
    return found;
}

bool nat_targets__needs_address(const struct device_view *view, const struct device *nic, bool ipv6)
{
    if (view->dry_run) {
        return false;
    }
    if (json_object_get(devices__now(view, nic->name, nic_part.name), nat_targets__flags[ipv6]) != NULL) {
        return gets_address(view, nic, ipv6);
    }
    return has_proxy_without_target(view, ipv6) && nat_targets__find(view, ipv6) == nic;
}
