/* See inbound.h. The state is in the kernel's device groups, so no table names another network or a NIC, and an
 * exemption ends with its interface. */
#include "inbound.h"

#include "proto/core/cleanup.h"
#include "server/agent/system/link.h"
#include "server/agent/system/sysfs.h"
#include "server/helpers/dns/labels.h"

#include <stdcountof.h>
#include <stdio.h>

static_assert((int)GROUP_EXEMPT_PORT == EXEMPT_PORT_GROUP);

/* Only the bridge knows a packet's port. Up to there, these label a packet that only an exempt port may receive: the
 * priority on the host that has routed it, and the source address in an overlay's tunnel. */
#define OUTSIDE_PRIORITY "c0fe:1"
#define OUTSIDE_HWADDR "02:63:6f:76:65:79"
#define TUNNEL_PREFIX "covey-"

static const struct family {
    const char *name, *word, *nat, *firewall, *routing, *routes;
} families[] = {{"ipv4", "ip", "ipv4.nat", "ipv4.firewall", "ipv4.routing", "ipv4.routes"},
                {"ipv6", "ip6", "ipv6.nat", "ipv6.firewall", "ipv6.routing", "ipv6.routes"}};

static bool find_private_subnet(const struct network *network, const struct family *family, struct subnet *gateway)
{
    return network__bool(network, family->nat) && network__bool(network, family->firewall) &&
           network__subnet(network, family->name, gateway) && !subnet_is_link_local(gateway);
}

static bool is_private(const struct network *network)
{
    struct subnet gateway;
    return find_private_subnet(network, &families[0], &gateway) || find_private_subnet(network, &families[1], &gateway);
}

/* ---- device groups ---- */

static int64_t read_group(const char *interface)
{
    return sysfs_number("", 0, "/sys/class/net/%s/netdev_group", interface);
}

static json_t *list_ports(const char *bridge)
{
    AUTO(free_memory) char *path = xasprintf("/sys/class/net/%s/brif", bridge);
    return sysfs_names("", path, "");
}

static bool has_exempt_port(const char *bridge)
{
    json_auto_t *ports = list_ports(bridge);
    bool found = false;
    for (size_t i = 0; i < json_array_size(ports) && !found; i++) {
        found = read_group(json_string_value(json_array_get(ports, i))) == GROUP_EXEMPT_PORT;
    }
    return found;
}

static int set_group(const char *interface, enum device_group group, struct error *err)
{
    AUTO(free_memory) char *line = xasprintf("link set dev %s group %d\n", interface, (int)group);
    return link__run_batch(NULL, line, err);
}

static int exempt_ports(const char *bridge, struct error *err)
{
    json_auto_t *ports = list_ports(bridge);
    for (size_t i = 0; i < json_array_size(ports); i++) {
        const char *port = json_string_value(json_array_get(ports, i));
        struct error one = ERROR_INIT;
        if (set_group(port, GROUP_EXEMPT_PORT, &one) != STATUS_OK && tool__interface(port)) { /* it may have stopped */
            *err = one;
            return (int)one.code;
        }
    }
    return STATUS_OK;
}

int inbound__prepare_bridge(const struct network *network, struct error *err)
{
    const char *name = network->name;
    enum device_group wanted = bridge__has_subnet(network) ? GROUP_BRIDGE : GROUP_PLAIN_BRIDGE;
    if (!tool__interface(name)) {
        AUTO(free_memory) char *line = xasprintf("link add name %s group %d type bridge\n", name, (int)wanted);
        return link__run_batch(NULL, line, err);
    }
    const int64_t group = read_group(name);
    const bool is_earlier = group < GROUP_PLAIN_BRIDGE || group > GROUP_EXEMPTING_BRIDGE;
    if (is_earlier && exempt_ports(name, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (is_private(network) && (is_earlier || group == GROUP_EXEMPTING_BRIDGE) && has_exempt_port(name)) {
        wanted = GROUP_EXEMPTING_BRIDGE;
    }
    return group == wanted ? STATUS_OK : set_group(name, wanted, err);
}

json_t *inbound_list_exempt_ports(const struct host *host)
{
    AUTO(free_memory) char *path = xasprintf("%s/networks", host->state_dir);
    json_auto_t *networks = sysfs_names("", path, "");
    json_t *exempt = json_object();
    for (size_t i = 0; i < json_array_size(networks); i++) {
        const char *bridge = json_string_value(json_array_get(networks, i));
        json_auto_t *ports = read_group(bridge) == GROUP_EXEMPTING_BRIDGE ? list_ports(bridge) : NULL;
        for (size_t k = 0; k < json_array_size(ports); k++) {
            const char *port = json_string_value(json_array_get(ports, k));
            if (!str_prefix(port, TUNNEL_PREFIX) && read_group(port) == GROUP_EXEMPT_PORT) {
                json_object_set_new(exempt, port, json_string(bridge));
            }
        }
    }
    return exempt;
}

/* ---- rules ---- */

void inbound__add_chain(const struct network *network, const struct acl_target *acls, struct buf *out)
{
    char route[SUBNET_TEXT_MAX];
    if (!is_private(network)) {
        return;
    }
    /* Every way of exposing a port translates the destination, or connects from the host. */
    buf_printf(out,
               "  chain inbound {\n    ct state established,related accept\n    ct status dnat accept\n"
               "    iifgroup { %d, %d } accept\n    meta priority " INBOUND_ANNOUNCED_PRIORITY " accept\n",
               GROUP_BRIDGE, GROUP_EXEMPTING_BRIDGE);
    for (size_t i = 0; i < countof(families); i++) {
        for (const char *at = network__get(network, families[i].routes); config__next_item(&at, route, sizeof route);) {
            buf_printf(out, "    %s daddr %s accept\n", families[i].word, route);
        }
    }
    acl_openings_add(acls, out);
    buf_printf(out, "    %s\n  }\n",
               read_group(network->name) == GROUP_EXEMPTING_BRIDGE ? "meta priority set " OUTSIDE_PRIORITY " accept"
                                                                   : "reject with icmpx admin-prohibited");
}

void inbound__add_jumps(const struct network *network, const char *family, struct buf *input, struct buf *forward)
{
    const bool ipv6 = str_eq(family, "ipv6");
    const struct family *keys = &families[ipv6];
    const char *own = ipv6 ? network->own_ipv6 : network->own_ipv4;
    struct subnet subnet;
    char text[SUBNET_TEXT_MAX];
    if (!find_private_subnet(network, keys, &subnet)) {
        return;
    }
    /* The host answers for the bridge's addresses on all its interfaces, and its DNS servers know the instances. */
    subnet_text(&subnet, false, text);
    buf_printf(input,
               "    %s daddr { %s%s%s } meta l4proto { tcp, udp } th dport { 53, %d } iifname != \"lo\" jump inbound\n",
               keys->word, text, *own != '\0' ? ", " : "", own, DNSMASQ_PORT);
    if (network__bool(network, keys->routing)) { /* Without routing, not even exposed ports pass. */
        subnet_network(&subnet, &subnet);
        subnet_text(&subnet, true, text);
        buf_printf(forward, "    oifname \"%s\" %s daddr %s jump inbound\n", network->name, keys->word, text);
    }
}

void inbound__add_leaving_match(struct buf *out)
{
    buf_printf(out, "oifgroup != { %d, %d, %d }", GROUP_PLAIN_BRIDGE, GROUP_BRIDGE, GROUP_EXEMPTING_BRIDGE);
}

/* The hook sees the frames of all bridges. The rules are the same for each network, so their order does not matter. */
void inbound__add_bridge_chain(const struct network *network, struct buf *out)
{
    const bool exempts = read_group(network->name) == GROUP_EXEMPTING_BRIDGE;
    if (!exempts && !network->driver->spans_cluster) {
        return;
    }
    buf_printf(out,
               "  chain exemptions {\n    type filter hook postrouting priority 0; policy accept;\n"
               "    ether saddr " OUTSIDE_HWADDR " oifgroup != %d oifname != \"" TUNNEL_PREFIX "*\" drop\n",
               GROUP_EXEMPT_PORT);
    if (exempts) { /* A tunnel's packet would inherit the priority. */
        buf_printf(out,
                   "    meta priority != " OUTSIDE_PRIORITY " accept\n    meta priority set 0:0\n"
                   "    oifname \"" TUNNEL_PREFIX "*\" ether saddr set " OUTSIDE_HWADDR " accept\n"
                   "    oifgroup != %d drop\n",
                   GROUP_EXEMPT_PORT);
    }
    buf_puts(out, "  }\n");
}
