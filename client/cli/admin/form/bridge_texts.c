/* See bridge_texts.h. */
#include "bridge_texts.h"

#include "proto/core/cleanup.h"

#include <stdcountof.h>
#include <string.h>

/* networkd gives an interface only the first file that matches it, in the order of their names. */
#define USUAL_PREFIX "05-"
#define EARLIEST_PREFIX "0-"

enum { FAMILIES = 2 };

/* Appends the items as one line, unless there are none. */
static void write_list(const char *head, const struct text_list *list, const char *separator, const char *tail,
                       struct buf *out)
{
    for (size_t i = 0; i < list->count; i++) {
        buf_printf(out, "%s%s", i == 0 ? head : separator, list->items[i]);
    }
    buf_puts(out, list->count > 0 ? tail : "");
}

static void write_lines(const char *head, const struct text_list *list, struct buf *out)
{
    for (size_t i = 0; i < list->count; i++) {
        buf_printf(out, "%s%s\n", head, list->items[i]);
    }
}

static void write_metric(const char *head, const struct bridge_route *route, const char *tail, struct buf *out)
{
    if (route->metric != 0) {
        buf_printf(out, "%s%lld%s", head, (long long)route->metric, tail);
    }
}

/* ---- ifupdown ---- */

static void write_ifupdown_link(const struct bridge_config *config, struct buf *out)
{
    buf_printf(out,
               "    bridge_ports %s\n    bridge_hw %s\n    hwaddress ether %s\n    bridge_stp off\n    bridge_fd 0\n",
               config->port, config->hwaddr, config->hwaddr);
    if (config->mtu != 0) {
        buf_printf(out, "    up ip link set dev %s mtu %d\n    up ip link set dev %s mtu %d\n", config->port,
                   (int)config->mtu, config->bridge, (int)config->mtu);
    }
    if (config->vlans.count > 0) {
        buf_printf(out, "    up ip link set dev %s type bridge vlan_filtering 1\n", config->bridge);
    }
    for (size_t i = 0; i < config->vlans.count; i++) {
        buf_printf(out, "    up bridge vlan add dev %s vid %s\n", config->port, config->vlans.items[i]);
    }
}

static void write_ifupdown_routes(const struct bridge_config *config, const struct bridge_family *family,
                                  struct buf *out)
{
    for (const struct bridge_route *route = family->routes; route < family->routes + family->route_count; route++) {
        buf_printf(out, "    up ip route replace %s%s%s dev %s%s", route->subnet, route->gateway != NULL ? " via " : "",
                   route->gateway != NULL ? route->gateway : "", config->bridge, route->on_link ? " onlink" : "");
        write_metric(" metric ", route, "", out);
        buf_puts(out, "\n");
    }
    write_list("    dns-nameservers ", &family->nameservers, " ", "\n", out);
}

/* Each address has a stanza of its own. The first stanza creates the bridge. */
static void write_ifupdown(const struct bridge_config *config, struct buf *out)
{
    buf_printf(out,
               "# Install the package bridge-utils. In /etc/network/interfaces and the files that it includes,\n"
               "# %s %s.\n",
               config->port_is_virtual ? "set the method \"manual\" and remove the addresses of"
                                       : "remove the lines of",
               config->port);
    buf_puts(
        out,
        "# If /etc/network/interfaces does not include interfaces.d, add \"source /etc/network/interfaces.d/*\".\n");
    buf_printf(out, "# Then reboot.\n\n# File: /etc/network/interfaces.d/%s\nauto %s\n", config->bridge,
               config->bridge);
    for (size_t i = 0; i < FAMILIES; i++) {
        const struct bridge_family *family = &config->families[i];
        const size_t stanzas = family->addresses.count + family->automatic;
        if (i == 0 && stanzas == 0) {
            buf_printf(out, "iface %s inet manual\n", config->bridge);
            write_ifupdown_link(config, out);
        }
        for (size_t k = 0; k < stanzas; k++) {
            buf_printf(out, "iface %s %s ", config->bridge, i == 0 ? "inet" : "inet6");
            if (k < family->addresses.count) {
                buf_printf(out, "static\n    address %s\n", family->addresses.items[k]);
            } else {
                buf_puts(out, i == 0 ? "dhcp\n" : "auto\n");
            }
            if (i == 0 && k == 0) {
                write_ifupdown_link(config, out);
            }
        }
        write_ifupdown_routes(config, family, out);
    }
    write_list("    dns-search ", &config->domains, " ", "\n", out);
}

/* ---- systemd-networkd ---- */

static void write_networkd_mtu(const struct bridge_config *config, struct buf *out)
{
    if (config->mtu != 0) {
        buf_printf(out, "[Link]\nMTUBytes=%d\n", (int)config->mtu);
    }
}

/* networkd removes the VLANs that a port's file does not list, including the untagged one. */
static void write_networkd_vlans(const struct bridge_config *config, struct buf *out)
{
    if (config->vlans.count > 0) {
        buf_puts(out, "[BridgeVLAN]\nPVID=1\nEgressUntagged=1\n");
        write_lines("VLAN=", &config->vlans, out);
    }
}

static void write_networkd(const struct bridge_config *config, struct buf *out)
{
    const char *bridge = config->bridge;
    AUTO(free_memory) char *usual = xasprintf(USUAL_PREFIX "%s-port.network", bridge);
    const bool is_preceded = config->port_file != NULL && strcmp(strrchr(config->port_file, '/') + 1, usual) < 0;
    AUTO(free_memory) char *stem = xasprintf("%s%s", is_preceded ? EARLIEST_PREFIX : USUAL_PREFIX, bridge);
    buf_printf(out, "# These files take precedence over the .network file of %s. Write them, and reboot.\n",
               config->port);
    buf_printf(out, "\n# File: /etc/systemd/network/%s.netdev\n[NetDev]\nName=%s\nKind=bridge\nMACAddress=%s\n", stem,
               bridge, config->hwaddr);
    buf_printf(out, "[Bridge]\nSTP=no\n%s", config->vlans.count > 0 ? "VLANFiltering=yes\n" : "");
    buf_printf(out, "\n# File: /etc/systemd/network/%s-port.network\n[Match]\nName=%s\n[Network]\nBridge=%s\n", stem,
               config->port, bridge);
    write_networkd_mtu(config, out);
    write_networkd_vlans(config, out);
    buf_printf(out, "\n# File: /etc/systemd/network/%s.network\n[Match]\nName=%s\n", stem, bridge);
    write_networkd_mtu(config, out);
    buf_printf(out, "[Network]\n%s%s", config->families[0].automatic ? "DHCP=ipv4\n" : "",
               config->families[1].automatic ? "IPv6AcceptRA=yes\n" : "");
    for (size_t i = 0; i < FAMILIES; i++) {
        write_lines("Address=", &config->families[i].addresses, out);
        write_lines("DNS=", &config->families[i].nameservers, out);
    }
    write_list("Domains=", &config->domains, " ", "\n", out);
    buf_puts(out, config->families[0].automatic ? "[DHCPv4]\nClientIdentifier=mac\n" : "");
    for (const struct bridge_family *family = config->families; family < config->families + FAMILIES; family++) {
        for (const struct bridge_route *route = family->routes; route < family->routes + family->route_count; route++) {
            buf_printf(out, "[Route]\nDestination=%s\n%s%s\n%s", route->subnet,
                       route->gateway != NULL ? "Gateway=" : "Scope=", route->gateway != NULL ? route->gateway : "link",
                       route->on_link ? "GatewayOnLink=yes\n" : "");
            write_metric("Metric=", route, "\n", out);
        }
    }
}

/* ---- netplan ---- */

static void write_netplan_addresses(const struct bridge_config *config, struct buf *out)
{
    const struct bridge_family *ipv4 = &config->families[0];
    const struct bridge_family *ipv6 = &config->families[1];
    buf_puts(out, ipv4->automatic ? "      dhcp4: true\n      dhcp-identifier: mac\n" : "");
    buf_puts(out, ipv6->automatic ? "      accept-ra: true\n" : "");
    buf_puts(out, ipv4->addresses.count + ipv6->addresses.count > 0 ? "      addresses:\n" : "");
    for (const struct bridge_family *family = ipv4; family <= ipv6; family++) {
        write_list("        - \"", &family->addresses, "\"\n        - \"", "\"\n", out);
    }
    buf_puts(out, ipv4->route_count + ipv6->route_count > 0 ? "      routes:\n" : "");
    for (const struct bridge_family *family = ipv4; family <= ipv6; family++) {
        for (const struct bridge_route *route = family->routes; route < family->routes + family->route_count; route++) {
            buf_printf(out, "        - {to: \"%s\", %s: \"%s\"%s", route->subnet,
                       route->gateway != NULL ? "via" : "scope", route->gateway != NULL ? route->gateway : "link",
                       route->on_link ? ", on-link: true" : "");
            write_metric(", metric: ", route, "", out);
            buf_puts(out, "}\n");
        }
    }
    if (ipv4->nameservers.count + ipv6->nameservers.count > 0) {
        buf_puts(out, "      nameservers:\n");
        write_list("        search: [\"", &config->domains, "\", \"", "\"]\n", out);
        buf_puts(out, "        addresses:\n");
        for (const struct bridge_family *family = ipv4; family <= ipv6; family++) {
            write_list("          - \"", &family->nameservers, "\"\n          - \"", "\"\n", out);
        }
    }
}

/* A definition with another ID, such as one for "en*", is not merged with one that is named like the port. */
static bool has_other_netplan_id(const struct bridge_config *config)
{
    AUTO(free_memory) char *own = xasprintf(NETPLAN_FILES "%s.network", config->port);
    return !config->port_is_virtual && config->port_file != NULL && str_prefix(config->port_file, NETPLAN_FILES) &&
           !str_eq(config->port_file, own);
}

/* netplan has no settings for the VLANs of a bridge, so drop-in files add them to those that it generates. */
static void write_netplan(const struct bridge_config *config, struct buf *out)
{
    const char *bridge = config->bridge;
    const bool overrides = has_other_netplan_id(config);
    AUTO(free_memory) char *id = xasprintf("%s%s", overrides ? EARLIEST_PREFIX : "", config->port);
    if (overrides) {
        buf_printf(out, "# The definition %s takes precedence over the others that match %s.\n", id, config->port);
    } else {
        buf_printf(out, "# In the other files of /etc/netplan, remove the addresses, routes and DHCP settings of %s.\n",
                   config->port);
    }
    buf_printf(out,
               "# Let only root read the new file, and reboot.\n\n# File: /etc/netplan/90-%s.yaml\n"
               "network:\n  version: 2\n",
               bridge);
    if (!config->port_is_virtual) {
        buf_printf(out, "  ethernets:\n    \"%s\":\n      dhcp4: false\n      dhcp6: false\n", id);
    }
    if (overrides) {
        buf_printf(out, "      match: {name: \"%s\"}\n", config->port);
    }
    if (!config->port_is_virtual && config->mtu != 0) {
        buf_printf(out, "      mtu: %d\n", (int)config->mtu);
    }
    buf_printf(out,
               "  bridges:\n    \"%s\":\n      interfaces: [\"%s\"]\n      macaddress: \"%s\"\n"
               "      parameters: {stp: false, forward-delay: 0}\n",
               bridge, id, config->hwaddr);
    if (config->mtu != 0) {
        buf_printf(out, "      mtu: %d\n", (int)config->mtu);
    }
    write_netplan_addresses(config, out);
    if (config->vlans.count > 0) {
        buf_printf(out, "\n# File: /etc/systemd/network/10-netplan-%s.netdev.d/vlans.conf\n", bridge);
        buf_puts(out, "[Bridge]\nVLANFiltering=yes\n");
        buf_printf(out, "\n# File: /etc/systemd/network/10-netplan-%s.network.d/vlans.conf\n", id);
        write_networkd_vlans(config, out);
    }
}

/* ---- NetworkManager ---- */

static void write_nmcli_family(const struct bridge_config *config, size_t index, struct buf *out)
{
    const struct bridge_family *family = &config->families[index];
    const char *name = index == 0 ? "ipv4" : "ipv6";
    const char *unused = index == 0 ? "disabled" : "link-local";
    bool has_gateway = false;
    const char *method = family->addresses.count > 0 ? "manual" : unused;
    buf_printf(out, " \\\n    %s.method %s", name, family->automatic ? "auto" : method);
    write_list(index == 0 ? " ipv4.addresses " : " ipv6.addresses ", &family->addresses, ",", "", out);
    if (family->automatic || family->addresses.count > 0) {
        write_list(index == 0 ? " ipv4.dns " : " ipv6.dns ", &family->nameservers, ",", "", out);
        write_list(index == 0 ? " ipv4.dns-search " : " ipv6.dns-search ", &config->domains, ",", "", out);
    }
    for (const struct bridge_route *route = family->routes; route < family->routes + family->route_count; route++) {
        if (route->is_default && route->gateway != NULL && family->addresses.count > 0 && !has_gateway) {
            buf_printf(out, " \\\n    %s.gateway %s", name, route->gateway);
            write_metric(index == 0 ? " ipv4.route-metric " : " ipv6.route-metric ", route, "", out);
            has_gateway = true;
        } else {
            buf_printf(out, " \\\n    +%s.routes '%s%s%s", name, route->subnet, route->gateway != NULL ? " " : "",
                       route->gateway != NULL ? route->gateway : "");
            write_metric(" ", route, "", out);
            buf_puts(out, route->on_link ? " onlink=true'" : "'");
        }
    }
}

static void write_nmcli(const struct bridge_config *config, struct buf *out)
{
    const char *bridge = config->bridge;
    buf_printf(out,
               "# Save these commands as a script, and run it. The last one moves %s into the bridge.\n\n"
               "set -e\nnmcli connection add type bridge con-name %s ifname %s bridge.stp no bridge.mac-address %s",
               config->port, bridge, bridge, config->hwaddr);
    buf_puts(out, config->vlans.count > 0 ? " bridge.vlan-filtering yes" : "");
    if (config->mtu != 0) {
        buf_printf(out, " ethernet.mtu %d", (int)config->mtu);
    }
    write_nmcli_family(config, 0, out);
    write_nmcli_family(config, 1, out);
    if (config->port_is_virtual) {
        buf_printf(out, "\nport=$(nmcli -g GENERAL.CONNECTION device show %s)\nnmcli connection modify \"$port\"",
                   config->port);
    } else {
        buf_printf(out, "\nport=%s-port\nnmcli connection add type ethernet con-name \"$port\" ifname %s", bridge,
                   config->port);
    }
    buf_printf(out, " master %s slave-type bridge \\\n    connection.autoconnect-priority 100", bridge);
    if (config->mtu != 0) {
        buf_printf(out, " ethernet.mtu %d", (int)config->mtu);
    }
    write_list(" bridge-port.vlans ", &config->vlans, ",", "", out);
    buf_puts(out, "\nnmcli connection up \"$port\"\n");
}

void bridge_config_write(const struct bridge_config *config, const char *manager, struct buf *out)
{
    static const struct {
        const char *id, *name;
        void (*write)(const struct bridge_config *config, struct buf *out);
    } formats[] = {{"ifupdown", "ifupdown", write_ifupdown},
                   {"networkd", "systemd-networkd", write_networkd},
                   {"netplan", "netplan", write_netplan},
                   {"networkmanager", "NetworkManager", write_nmcli}};
    size_t index = 0;
    while (!str_eq(formats[index].id, manager)) {
        index++;
        covey_assert(index < countof(formats));
    }
    buf_printf(out,
               "# The bridge %s with the port %s, for %s. Nothing has been changed.\n"
               "# The bridge gets the present MAC address, IP addresses, routes and DNS servers. Copy any other\n"
               "# settings, and keep a console at hand: a mistake cuts the host off.\n",
               config->bridge, config->port, formats[index].name);
    if (config->families[0].automatic) {
        buf_printf(out, "# Reserve the host's address for %s in the DHCP server, which may otherwise assign another.\n",
                   config->hwaddr);
    }
    write_lines("# ", &config->notes, out);
    formats[index].write(config, out);
}
