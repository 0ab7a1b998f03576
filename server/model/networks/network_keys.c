/* The types, names and keys of networks. See network_rules.h. */
#include "bridge_ports.h"
#include "dhcp_routes.h"
#include "host_addresses.h"
#include "member_keys.h"
#include "ovn_rules.h"
#include "proto/core/hint.h"
#include "server/model/devices/device_options.h"
#include "server/model/keys/key_hints.h"
#include "server/model/keys/peer_keys.h"
#include "server/model/network_rules.h"
#include "server/model/syntax.h"

#include <arpa/inet.h>
#include <stdcountof.h>
#include <stdio.h>
#include <string.h>

enum { KEY_NAME_BYTES_MAX = 255 };

/* ---- types and names ---- */

static const struct {
    int64_t type;
    const char *name;
    bool implemented;
} types[] = {
    {NETWORK_BRIDGE, "bridge", true}, {NETWORK_MACVLAN, "macvlan", true},   {NETWORK_SRIOV, "sriov", false},
    {NETWORK_OVN, "ovn", true},       {NETWORK_PHYSICAL, "physical", true},
};

const char *network_type_name(int64_t type)
{
    for (size_t i = 0; i < countof(types); i++)
        if (types[i].type == type)
            return types[i].name;
    return "unknown";
}

int network_type_parse(const char *name, int64_t *type, struct error *err)
{
    *type = NETWORK_BRIDGE;
    if (str_empty(name))
        return STATUS_OK;
    for (size_t i = 0; i < countof(types); i++) {
        if (!str_eq(types[i].name, name))
            continue;
        *type = types[i].type;
        return types[i].implemented
                   ? STATUS_OK
                   : error_set(err, STATUS_UNIMPLEMENTED, "not implemented: networks of type \"%s\"", name);
    }
    return error_choice(err, "bridge macvlan ovn physical", "Unrecognised network type \"%.64s\"", name);
}

int network_name_check(const char *name, struct error *err)
{
    size_t len = strlen(name);
    if (!len)
        return error_invalid(err, "name", "No name provided");
    if (len < 2)
        return error_invalid(err, "name", "Network interface is too short (minimum 2 characters)");
    if (len > NETWORK_NAME_MAX)
        return error_invalid(err, "name", "Network interface is too long (maximum 15 characters)");
    /* In the kernel's sysctl paths, "all" and "default" stand for every interface. */
    if (!plain_interface_name_valid(name) || str_eq(name, "all") || str_eq(name, "default"))
        return error_invalid(err, "name", "Network interface contains invalid characters");
    return STATUS_OK;
}

int ovn_network_name_check(const char *name, struct error *err)
{
    if (str_empty(name))
        return error_invalid(err, "name", "No name provided");
    if (!plain_name_valid(name, OVN_NETWORK_NAME_MAX))
        return error_invalid(err, "name",
                             "Invalid network name \"%.64s\": it must be at most %d letters, digits, \"-\", \"_\" and "
                             "\".\", and cannot start with \"-\" or \".\"",
                             name, OVN_NETWORK_NAME_MAX);
    return STATUS_OK;
}

/* ---- values ---- */

/* No other host can reach a loopback address, and the IPv4 addresses from 240.0.0.0 on are reserved. */
static bool is_special(const struct subnet *address)
{
    static const uint8_t loopback[16] = {[15] = 1};
    const uint8_t *byte = address->address;
    return host_address_problem(address, NULL) != NULL ||
           (address->family == AF_INET ? byte[0] == 127 || byte[0] >= 240
                                       : memcmp(byte, loopback, sizeof loopback) == 0);
}

/* An address that a router can forward to. BGP cannot carry an IPv6 link-local address as the only next hop. */
static bool is_next_hop(const char *value, int family)
{
    struct subnet address, link_local;
    return address_parse(value, &address) == 0 && address.family == family && !is_special(&address) &&
           subnet_parse("fe80::/10", &link_local) == 0 && !subnet_contains(&link_local, &address);
}

static bool is_next_hop4(const char *value)
{
    return is_next_hop(value, AF_INET);
}

static bool is_next_hop6(const char *value)
{
    return is_next_hop(value, AF_INET6);
}

/* The bridge's own address, which cannot be the network or broadcast address. */
static bool is_own_cidr(const char *value, int family)
{
    struct subnet subnet;
    if (str_eq(value, "none") || str_eq(value, "auto"))
        return true;
    return subnet_parse(value, &subnet) == 0 && subnet.family == family && subnet.prefix > 0 &&
           subnet_usable(&subnet, &subnet) && !is_special(&subnet);
}

static bool is_cidr4(const char *value)
{
    return is_own_cidr(value, AF_INET);
}

static bool is_cidr6(const char *value)
{
    struct subnet subnet;
    return is_own_cidr(value, AF_INET6) ||
           (ipv6_is_bare_prefix(value) && subnet_parse(value, &subnet) == 0 && !is_special(&subnet));
}

static bool is_gateway4(const char *value)
{
    return strchr(value, '/') && is_cidr4(value);
}

static bool is_gateway6(const char *value)
{
    return strchr(value, '/') && is_own_cidr(value, AF_INET6);
}

static bool is_network(const char *value, int family)
{
    struct subnet subnet, network;
    if (subnet_parse(value, &subnet) || subnet.family != family)
        return false;
    subnet_network(&subnet, &network);
    return memcmp(subnet.address, network.address, sizeof(subnet.address)) == 0;
}

static bool is_network4(const char *value)
{
    return is_network(value, AF_INET);
}

static bool is_network6(const char *value)
{
    return is_network(value, AF_INET6);
}

static bool are_networks4(const char *value)
{
    return list_valid(value, NETWORK_LIST_MAX, is_network4);
}

static bool are_networks6(const char *value)
{
    return list_valid(value, NETWORK_LIST_MAX, is_network6);
}

bool subnet_list_valid(const char *list, int family)
{
    return family == AF_INET ? are_networks4(list) : are_networks6(list);
}

static bool are_interfaces(const char *value)
{
    return list_valid(value, NETWORK_LIST_MAX, plain_interface_name_valid);
}

static bool is_range(const char *value, int family)
{
    struct subnet first, last;
    return range_parse(value, &first, &last) == 0 && first.family == family;
}

static bool is_range4(const char *value)
{
    return is_range(value, AF_INET);
}

static bool is_range6(const char *value)
{
    return is_range(value, AF_INET6);
}

static bool are_ranges4(const char *value)
{
    return list_valid(value, NETWORK_LIST_MAX, is_range4);
}

static bool are_ranges6(const char *value)
{
    return list_valid(value, NETWORK_LIST_MAX, is_range6);
}

/* A lease time for dnsmasq: seconds, a number with m, h, d or w, or "infinite". */
static bool is_expiry(const char *value)
{
    size_t digits = strspn(value, "0123456789");
    return str_eq(value, "infinite") ||
           (digits && digits <= 9 && (!value[digits] || (strchr("smhdwSMHDW", value[digits]) && !value[digits + 1])));
}

static bool are_domains(const char *value)
{
    return list_valid(value, NETWORK_LIST_MAX, host_name_valid);
}

static bool are_ips(const char *value)
{
    return list_valid(value, NETWORK_LIST_MAX, ip_valid);
}

static bool are_vlans(const char *value)
{
    return device_option_check(&nic_options, "vlan.tagged", value, ERROR_IGNORED) == STATUS_OK;
}

/* Whether the zone exists is checked where the key is stored. */
static bool is_zone(const char *value)
{
    return domain_name_check(value, ERROR_IGNORED) == STATUS_OK;
}

static bool are_zones(const char *value)
{
    return list_valid(value, NETWORK_LIST_MAX, is_zone);
}

/* ---- keys ---- */

/* In an error, the rule follows "it must be". */
static const struct value_type boolean = {VALUE_BOOL, "true or false"};
static const struct value_type nat_order = {VALUE_STRING, "before or after", .choices = "before after"};
static const struct value_type bridge_driver = {VALUE_STRING, "native", .choices = "native",
                                                .unimplemented = "openvswitch"};
static const struct value_type bridge_mode = {VALUE_STRING, "standard or overlay", .choices = "standard overlay",
                                              .unimplemented = "fan"};
static const struct value_type interface_list = {VALUE_STRING, "comma-separated interface names", are_interfaces};
static const struct value_type port_list = {
    VALUE_STRING, "comma-separated interface names, or NAME/PARENT/VLAN with a VLAN from 1 to 4094",
    bridge_ports_valid};
static const struct value_type route_list = {
    VALUE_STRING, "at most 16 subnets, each followed by its gateway, like 192.0.2.0/24,10.20.0.5", dhcp_routes_valid};
static const struct value_type interface_name = {VALUE_STRING, "the name of an interface", plain_interface_name_valid};
static const struct value_type mac_address = {VALUE_STRING, "an address like 00:16:3e:12:34:56", mac_unicast_valid};
static const struct value_type mtu = {VALUE_INTEGER, "a number from 68 to 65535", .min = NETWORK_MTU_MIN,
                                      .max = NETWORK_MTU_MAX};
static const struct value_type bridge_ipv4 = {VALUE_STRING, "none, auto or an address of the bridge like 10.20.0.1/24",
                                              is_cidr4};
static const struct value_type bridge_ipv6 = {VALUE_STRING, "none, auto or an address of the bridge like fd42::1/64",
                                              is_cidr6};
static const struct value_type ipv4_address = {VALUE_STRING, "an IPv4 address", ipv4_valid};
static const struct value_type ipv6_address = {VALUE_STRING, "an IPv6 address", ipv6_valid};
static const struct value_type next_hop4 = {VALUE_STRING, "an IPv4 unicast address other than a loopback address",
                                            is_next_hop4};
static const struct value_type next_hop6 = {
    VALUE_STRING, "an IPv6 unicast address other than a loopback or link-local address", is_next_hop6};
static const struct value_type ipv4_ranges = {VALUE_STRING, "comma-separated ranges like 10.20.0.10-10.20.0.99",
                                              are_ranges4};
static const struct value_type ipv6_ranges = {VALUE_STRING, "comma-separated ranges like fd42::10-fd42::99",
                                              are_ranges6};
static const struct value_type ipv4_subnets = {VALUE_STRING, "comma-separated subnets like 10.0.0.0/24", are_networks4};
static const struct value_type ipv6_subnets = {VALUE_STRING, "comma-separated subnets like fd42::/64", are_networks6};
static const struct value_type lease_time = {VALUE_STRING, "infinite, or seconds, or a number with m, h, d or w",
                                             is_expiry};
static const struct value_type dns_mode = {VALUE_STRING, "managed, dynamic or none", .choices = "managed dynamic none"};
static const struct value_type domain_name = {VALUE_STRING, "a domain name", host_name_valid};
static const struct value_type domain_list = {VALUE_STRING, "comma-separated domain names", are_domains};
static const struct value_type acl_list = {VALUE_STRING, "comma-separated ACL names", acl_list_valid};
static const struct value_type acl_action = {VALUE_STRING, "allow, reject or drop", .choices = "allow reject drop"};
static const struct value_type vlan_id = {VALUE_INTEGER, "a number from 1 to 4094", .min = 1, .max = 4094};
static const struct value_type vlan_list = {VALUE_STRING, "numbers from 1 to 4094, like 5,10-20", are_vlans};
static const struct value_type ip_address = {VALUE_STRING, "an IP address", ip_valid};
static const struct value_type tunnel_protocol = {VALUE_STRING, "vxlan or gre", .choices = "vxlan gre"};
static const struct value_type udp_port = {VALUE_INTEGER, "a number from 1 to 65535", .min = 1, .max = 65535};
static const struct value_type time_to_live = {VALUE_INTEGER, "a number from 0 to 255", .max = 255};
static const struct value_type vxlan_id = {VALUE_INTEGER, "a number from 0 to 16777215", .max = (1 << 24) - 1};
static const struct value_type overlay_id = {VALUE_INTEGER, "a number from 1 to 16777215", .min = 1,
                                             .max = (1 << 24) - 1};
static const struct value_type uplink_name = {VALUE_STRING, "none, or the name of a bridge or physical network",
                                              plain_interface_name_valid};
static const struct value_type ipv4_gateway = {VALUE_STRING, "an address with its prefix length like 192.0.2.1/24",
                                               is_gateway4};
static const struct value_type ipv6_gateway = {VALUE_STRING, "an address with its prefix length like 2001:db8::1/64",
                                               is_gateway6};
static const struct value_type ip_addresses = {VALUE_STRING, "comma-separated IP addresses", are_ips};
static const struct value_type ingress_mode = {VALUE_STRING, "l2proxy or routed", .choices = "l2proxy routed"};
static const struct value_type as_number = {VALUE_INTEGER, "a number from 1 to 4294967294", .min = 1,
                                            .max = UINT32_MAX - 1};
static const struct value_type hold_time = {VALUE_INTEGER, "a number from 9 to 65535", .min = 9, .max = UINT16_MAX};
static const struct value_type zone_name = {VALUE_STRING, "the name of a DNS zone", is_zone};
static const struct value_type zone_list = {VALUE_STRING, "comma-separated names of DNS zones", are_zones};

static const struct config_key rows[] = {
    {"ipv4.nat.order", &nat_order, "before", KEY_IGNORED,
     "Accepted but ignored: the NAT rules are in a separate nftables table.", .only = "bridge"},
    {"ipv6.nat.order", &nat_order, "before", KEY_IGNORED,
     "Accepted but ignored: the NAT rules are in a separate nftables table.", .only = "bridge"},
    {"bridge.driver", &bridge_driver, "native", KEY_LIVE, "Bridge driver. Only `native` is implemented.",
     .only = "bridge"},
    {"bridge.mode", &bridge_mode, "standard", KEY_AT_CREATION,
     "`standard`, or `overlay` for one layer 2 network across all members, over VXLAN.", .only = "bridge",
     .fixed = true},
    {"bridge.external_interfaces", &port_list, NULL, KEY_LIVE,
     "Comma-separated host interfaces to add to the bridge. `NAME/PARENT/VLAN` also creates the VLAN interface NAME.",
     .only = "bridge", .local = true},
    {"bridge.hwaddr", &mac_address, NULL, KEY_LIVE, "MAC address of the bridge, or of an OVN network's router.",
     .only = "bridge ovn"},
    {"bridge.mtu", &mtu, "1500", KEY_LIVE,
     "MTU of the network. A running instance gets a new value at its next start. On an overlay or an OVN network, the "
     "default follows from the MTU of the members' interfaces and the tunnel's headers.",
     .only = "bridge ovn"},
    {"ipv4.address", &bridge_ipv4, NULL, KEY_LIVE,
     "Address of the gateway with its prefix length (`10.20.0.1/24`), `auto` for an unused subnet, or `none`.",
     .only = "bridge ovn"},
    {"ipv4.nat", &boolean, "false", KEY_LIVE,
     "Apply NAT to outgoing traffic. Enabled when the subnet is chosen automatically.", .only = "bridge ovn"},
    {"ipv4.nat.address", &ipv4_address, NULL, KEY_LIVE,
     "Source address for NAT, instead of the host's or the router's.", .only = "bridge ovn"},
    {"ipv4.dhcp", &boolean, "true", KEY_LIVE, "Assign addresses by DHCP.", .only = "bridge ovn"},
    {"ipv4.dhcp.ranges", &ipv4_ranges, NULL, KEY_LIVE, "Comma-separated DHCP ranges: `10.20.0.100-10.20.0.200`.",
     .only = "bridge ovn"},
    {"ipv4.dhcp.expiry", &lease_time, "1h", KEY_LIVE, "Lifetime of DHCP leases.", .only = "bridge"},
    {"ipv4.dhcp.gateway", &ipv4_address, NULL, KEY_LIVE, "Default gateway announced by DHCP.", .only = "bridge"},
    {"ipv4.dhcp.routes", &route_list, NULL, KEY_LIVE,
     "Routes announced by DHCP, as subnets that are each followed by a gateway: `192.0.2.0/24,10.20.0.5`.",
     .only = "bridge ovn"},
    {"ipv4.firewall", &boolean, "true", KEY_LIVE,
     "Create firewall rules for the bridge. With NAT, they admit only exposed ports from outside.", .only = "bridge"},
    {"ipv4.routing", &boolean, "true", KEY_LIVE, "Route traffic into and out of the bridge.", .only = "bridge"},
    {"ipv4.routes", &ipv4_subnets, NULL, KEY_LIVE,
     "Further comma-separated subnets that are routed to the network. OVN networks with this uplink may use them.",
     .only = "bridge physical"},
    {"ipv6.address", &bridge_ipv6, NULL, KEY_LIVE,
     "Address of the gateway with its prefix length, `auto` for an unused subnet, or `none`. With a bare prefix such "
     "as "
     "`fd42::/64`, a standard bridge derives its address on each member from its MAC address.",
     .only = "bridge ovn"},
    {"ipv6.nat", &boolean, "false", KEY_LIVE, "Apply NAT to outgoing IPv6 traffic.", .only = "bridge ovn"},
    {"ipv6.nat.address", &ipv6_address, NULL, KEY_LIVE,
     "Source address for NAT, instead of the host's or the router's.", .only = "bridge ovn"},
    {"ipv6.dhcp", &boolean, "true", KEY_LIVE, "Provide further network settings by DHCPv6.", .only = "bridge ovn"},
    {"ipv6.dhcp.stateful", &boolean, "false", KEY_LIVE, "Assign addresses by DHCPv6 instead of SLAAC.",
     .only = "bridge ovn"},
    {"ipv6.dhcp.ranges", &ipv6_ranges, NULL, KEY_LIVE, "Comma-separated DHCPv6 ranges.", .only = "bridge"},
    {"ipv6.dhcp.expiry", &lease_time, "1h", KEY_LIVE, "Lifetime of DHCPv6 leases.", .only = "bridge"},
    {"ipv6.firewall", &boolean, "true", KEY_LIVE,
     "Create IPv6 firewall rules for the bridge. With NAT, they admit only exposed ports from outside.",
     .only = "bridge"},
    {"ipv6.routing", &boolean, "true", KEY_LIVE, "Route IPv6 traffic into and out of the bridge.", .only = "bridge"},
    {"ipv6.routes", &ipv6_subnets, NULL, KEY_LIVE,
     "Further comma-separated subnets that are routed to the network. OVN networks with this uplink may use them.",
     .only = "bridge physical"},
    {"dns.mode", &dns_mode, "managed", KEY_LIVE,
     "Source of DNS records: instance names (`managed`), names that clients send (`dynamic`), or `none`.",
     .only = "bridge"},
    {"dns.domain", &domain_name, "lxd", KEY_LIVE, "DNS domain appended to instance names.", .only = "bridge ovn"},
    {"dns.search", &domain_list, NULL, KEY_LIVE, "Comma-separated search domains announced to clients.",
     .only = "bridge ovn"},
    {"raw.dnsmasq", &any_lines, NULL, KEY_LIVE, "Additional dnsmasq configuration.", .only = "bridge"},
    {"overlay.id", &overlay_id, NULL, KEY_LIVE,
     "VXLAN network identifier (VNI) of an overlay. A free one is chosen at creation.", .only = "bridge"},
    {"overlay.port", &udp_port, "4789", KEY_LIVE, "UDP port of an overlay's tunnel.", .only = "bridge"},
    {"overlay.encryption", &boolean, "false", KEY_LIVE,
     "Encrypt an overlay's tunnel with IPsec ESP. Every member's kernel must support it.", .only = "bridge"},
    {"overlay.address", &ip_address, NULL, KEY_LIVE,
     "Address that the member uses for an overlay's tunnel. Default: the host of its cluster address.",
     .only = "bridge", .local = true},
    {"overlay.interfaces", &interface_list, NULL, KEY_LIVE,
     "Interfaces on which the member accepts an overlay's tunnel packets, besides the one that leads to their sender.",
     .only = "bridge", .local = true},
    {"tunnel.*.protocol", &tunnel_protocol, NULL, KEY_LIVE,
     "Protocol of a tunnel that connects the bridges of several hosts: `vxlan` or `gre`.", .only = "bridge"},
    {"tunnel.*.local", &ip_address, NULL, KEY_LIVE,
     "Local address of the tunnel. GRE requires it. With `--target`, a member gets its own value.", .only = "bridge"},
    {"tunnel.*.remote", &ip_address, NULL, KEY_LIVE, "Remote address of the tunnel. GRE requires it.",
     .only = "bridge"},
    {"tunnel.*.group", &ip_address, "239.0.0.1", KEY_LIVE,
     "Multicast group of a VXLAN tunnel without a remote address.", .only = "bridge"},
    {"tunnel.*.interface", &interface_name, NULL, KEY_LIVE,
     "Host interface of the tunnel. Default for multicast: that of the default route. With `--target`, a member "
     "gets its own value.",
     .only = "bridge"},
    {"tunnel.*.id", &vxlan_id, "1", KEY_LIVE, "VXLAN network identifier.", .only = "bridge"},
    {"tunnel.*.port", &udp_port, "4789", KEY_LIVE, "UDP port of a VXLAN tunnel.", .only = "bridge"},
    {"tunnel.*.ttl", &time_to_live, NULL, KEY_LIVE, "TTL of the tunnel's packets. Default for VXLAN: 1.",
     .only = "bridge"},
    {"security.acls", &acl_list, NULL, KEY_LIVE,
     "Comma-separated ACLs to apply. Traffic that matches no rule gets the default action.", .only = "bridge ovn"},
    {"security.acls.default.ingress.action", &acl_action, "reject", KEY_LIVE,
     "Default action for traffic to instances: `allow`, `reject` or `drop`.", .only = "bridge ovn"},
    {"security.acls.default.egress.action", &acl_action, "reject", KEY_LIVE,
     "Default action for traffic from instances.", .only = "bridge ovn"},
    {"security.acls.default.ingress.logged", &boolean, "false", KEY_LIVE,
     "Write unmatched traffic to instances to the kernel log, or to OVN's log.", .only = "bridge ovn"},
    {"security.acls.default.egress.logged", &boolean, "false", KEY_LIVE,
     "Write unmatched traffic from instances to the kernel log, or to OVN's log.", .only = "bridge ovn"},
    {"parent", &interface_name, NULL, KEY_NEXT_START,
     "Host interface. A physical network on a bridge is a LAN, whose NICs are ports of that bridge.",
     .only = "macvlan physical", .local = true, .required = true},
    {"mtu", &mtu, NULL, KEY_NEXT_START, "MTU of the instances' interfaces.", .only = "macvlan physical"},
    {"vlan", &vlan_id, NULL, KEY_NEXT_START, "VLAN ID on `parent`.", .only = "macvlan physical"},
    {"vlan.tagged", &vlan_list, NULL, KEY_NEXT_START,
     "VLANs that the NICs of a LAN also receive, with their tags: `5,10-20`.", .only = "physical"},
    {"probes", &boolean, "true", KEY_LIVE,
     "Test whether the members of a LAN reach each other. That takes one more MAC address on each switch port.",
     .only = "physical"},
    {"gvrp", &boolean, "false", KEY_NEXT_START, "Register the VLAN with GVRP.", .only = "macvlan physical"},
    {"network", &uplink_name, NULL, KEY_LIVE,
     "Uplink: a bridge or physical network of the project `default`, or `none`. Default: the only one that the "
     "project may use.",
     .only = "ovn"},
    {"volatile.network.ipv4.address", &ipv4_address, NULL, KEY_LIVE,
     "IPv4 address of the router on the uplink. The server chooses it.", .only = "ovn"},
    {"volatile.network.ipv6.address", &ipv6_address, NULL, KEY_LIVE,
     "IPv6 address of the router on the uplink. The server chooses it.", .only = "ovn"},
    {"ipv4.ovn.ranges", &ipv4_ranges, NULL, KEY_LIVE,
     "Comma-separated ranges of addresses for the routers of OVN networks with this uplink.",
     .only = "bridge physical"},
    {"ipv6.ovn.ranges", &ipv6_ranges, NULL, KEY_LIVE,
     "Comma-separated ranges of IPv6 addresses for OVN routers. Default: each derives one from its MAC address.",
     .only = "bridge physical"},
    {"ipv4.gateway", &ipv4_gateway, NULL, KEY_LIVE, "Gateway of OVN routers, with its prefix length: `192.0.2.1/24`.",
     .only = "physical"},
    {"ipv6.gateway", &ipv6_gateway, NULL, KEY_LIVE, "IPv6 gateway of OVN routers, with its prefix length.",
     .only = "physical"},
    {"ipv4.routes.anycast", &boolean, "false", KEY_LIVE,
     "Let several OVN networks use the same external IPv4 subnet. Requires `ovn.ingress_mode=routed`.",
     .only = "physical"},
    {"ipv6.routes.anycast", &boolean, "false", KEY_LIVE,
     "Let several OVN networks use the same external IPv6 subnet. Requires `ovn.ingress_mode=routed`.",
     .only = "physical"},
    {"dns.nameservers", &ip_addresses, NULL, KEY_LIVE,
     "Comma-separated DNS servers announced to instances. Default: a bridge's own server; for an OVN network, those of "
     "its physical uplink, or the uplink's gateway.",
     .only = "bridge ovn physical"},
    {"ovn.ingress_mode", &ingress_mode, "l2proxy", KEY_LIVE,
     "How traffic reaches the external addresses of OVN networks: their routers answer ARP and NDP (`l2proxy`), or the "
     "gateway has routes to them (`routed`).",
     .only = "physical"},
    {"dns.zone.forward", &zone_list, NULL, KEY_LIVE, "Comma-separated DNS zones that list the names of instances.",
     .only = "bridge ovn"},
    {"dns.zone.reverse.ipv4", &zone_name, NULL, KEY_LIVE, "DNS zone that lists the IPv4 addresses of instances.",
     .only = "bridge ovn"},
    {"dns.zone.reverse.ipv6", &zone_name, NULL, KEY_LIVE, "DNS zone that lists the IPv6 addresses of instances.",
     .only = "bridge ovn"},
    {"maas.subnet.ipv4", &any_string, NULL, KEY_LIVE, "MAAS subnet in which NICs get their IPv4 address.",
     .only = "bridge macvlan physical"},
    {"maas.subnet.ipv6", &any_string, NULL, KEY_LIVE, "MAAS subnet in which NICs get their IPv6 address.",
     .only = "bridge macvlan physical"},
    {"maas.subnet.*", &any_string, NULL, KEY_IGNORED, "Accepted but ignored.", .only = "bridge macvlan physical"},
    {"bgp.peers.*.address", &ip_address, NULL, KEY_LIVE, "Address of a BGP peer.", .only = "bridge physical"},
    {"bgp.peers.*.asn", &as_number, NULL, KEY_LIVE, "AS number of the peer.", .only = "bridge physical"},
    {"bgp.peers.*.password", &any_string, NULL, KEY_LIVE, "TCP-MD5 password of the session.", .only = "bridge physical",
     .secrecy = KEY_SECRET},
    {"bgp.peers.*.holdtime", &hold_time, "180", KEY_LIVE, "Seconds of the session's hold time.",
     .only = "bridge physical"},
    {"bgp.ipv4.nexthop", &next_hop4, NULL, KEY_LIVE,
     "Next hop of the IPv4 prefixes that the member announces. Default: its address towards the peer.",
     .only = "bridge", .local = true},
    {"bgp.ipv6.nexthop", &next_hop6, NULL, KEY_LIVE,
     "Next hop of the IPv6 prefixes that the member announces. Default: its address towards the peer.",
     .only = "bridge", .local = true},
    USER_KEYS,
    {"fan.*", &any_string, NULL, KEY_REFUSED, "Fan networking."},
};
const struct key_table network_keys = {KEY_ROWS(rows), .variants = "bridge macvlan ovn physical",
                                       .name_bytes_max = KEY_NAME_BYTES_MAX,
                                       .value_bytes_max = NETWORK_VALUE_BYTES_MAX};

/* ACLs and peers have only user data. */
static const struct config_key user_rows[] = {USER_KEYS};
const struct key_table user_only_keys = {KEY_ROWS(user_rows), .name_bytes_max = KEY_NAME_BYTES_MAX};

bool network_key_member(const char *key)
{
    return key_is_local(&network_keys, key);
}

bool network_key_overridable(const char *key)
{
    const struct config_key *row = key_find(&network_keys, NULL, key);
    return row != NULL && (str_eq(row->name, "tunnel.*.local") || str_eq(row->name, "tunnel.*.interface"));
}

bool network_key_per_member(const char *key)
{
    return network_key_member(key) || network_key_overridable(key);
}

static bool is_tunnel_key(int64_t type, const char *key)
{
    return type == NETWORK_BRIDGE && str_prefix(key, "tunnel.") && !str_eq(key, "tunnel.") &&
           strlen(key) <= KEY_NAME_BYTES_MAX;
}

/* The interface of "tunnel.NAME.OPTION" is called NETWORK-NAME, which must be a valid interface name. */
static bool tunnel_name_valid(const char *network, const char *key)
{
    const char *name = key + strlen("tunnel."), *dot = strrchr(name, '.');
    char tunnel[NETWORK_NAME_MAX + 1];
    const size_t length = dot ? (size_t)(dot - name) : 0;
    if (!length || strlen(network) + 1 + length > NETWORK_NAME_MAX)
        return false;
    snprintf(tunnel, sizeof(tunnel), "%.*s", (int)length, name);
    return plain_interface_name_valid(tunnel) && !strchr(tunnel, '.');
}

static int check_setting(int64_t type, const char *network, const char *key, const char *value, struct error *err)
{
    const struct config_key *row = NULL;
    const enum key_verdict verdict = key_validate(&network_keys, network_type_name(type), key, value, &row, err);
    if (is_tunnel_key(type, key) && (verdict != KEY_VALID || !tunnel_name_valid(network, key))) {
        error_set(err, STATUS_INVALID_ARGUMENT,
                  "Invalid value for network \"%s\" option \"%.100s\": Invalid value \"%.64s\"", network, key,
                  value ? value : "");
        if (verdict == KEY_UNKNOWN)
            return key_hint_name(&network_keys, network_type_name(type), key, err);
        if (verdict == KEY_VALID)
            return error_hint(err,
                              "the tunnel's interface, NETWORK-TUNNEL, needs a plain name of at most %d characters",
                              NETWORK_NAME_MAX);
        return verdict == KEY_BREAKS_RULE ? error_hint(err, "it must be %s", row->type->rule) : (int)err->code;
    }
    if (verdict == KEY_VALID)
        return STATUS_OK;
    if (verdict == KEY_UNKNOWN) {
        error_set(err, STATUS_INVALID_ARGUMENT, "Invalid option for network \"%s\" option \"%.100s\"", network, key);
        return key_hint_name(&network_keys, network_type_name(type), key, err);
    }
    if (verdict == KEY_CHECK_FAILED)
        return error_prefix(err, "Invalid value for network \"%s\" option \"%s\"", network, key);
    if (row->effect == KEY_REFUSED) {
        error_set(err, STATUS_INVALID_ARGUMENT, "not implemented: %.100s of network \"%s\"", key, network);
        return peer_key_hint(&network_keys, NULL, key, err);
    }
    if (verdict == KEY_NOT_IMPLEMENTED)
        return error_set(err, STATUS_INVALID_ARGUMENT, "not implemented: %s=%s of network \"%s\"", key, value, network);
    if (str_eq(row->name, "bgp.peers.*.password")) /* A secret must not appear in the error. */
        return error_set(err, STATUS_INVALID_ARGUMENT, "Invalid value for network \"%s\" option \"%s\": it is too long",
                         network, key);
    return error_set(err, STATUS_INVALID_ARGUMENT,
                     "Invalid value for network \"%s\" option \"%s\": Invalid value \"%.64s\": it must be %s", network,
                     key, value, row->type->rule != NULL ? row->type->rule : "at most 4096 bytes long");
}

int network_key_check(int64_t type, const char *network, const char *key, const char *value, struct error *err)
{
    return check_setting(type, network, key, value, err) == STATUS_OK ? STATUS_OK : error_field(err, "config.%s", key);
}

static bool was_domain(const char *value)
{
    return plain_name_valid(value, DOMAIN_NAME_MAX);
}

int network_stored_key_check(int64_t type, const char *network, const char *key, const char *value, struct error *err)
{
    const struct config_key *row = key_find(&network_keys, network_type_name(type), key);
    const bool has_domains = row != NULL && (row->type == &domain_name || row->type == &domain_list);
    const bool has_zones = row != NULL && (row->type == &zone_name || row->type == &zone_list);
    if (!str_empty(value) &&
        ((has_zones && str_plain(value)) ||
         (has_domains && list_valid(value, row->type == &domain_name ? 1 : NETWORK_LIST_MAX, was_domain))))
        return STATUS_OK;
    return network_key_check(type, network, key, value, err);
}
