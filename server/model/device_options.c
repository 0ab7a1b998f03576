/* See device_options.h. */
#include "device_options.h"
#include "device_rules.h"
#include "proto/core/core.h"
#include "value_rules.h"

#include <arpa/inet.h>
#include <ctype.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { MAC_TEXT_LEN = 17, INTERFACE_NAME_MAX = 15, MTU_MIN = 68, MTU_MAX = 65535, VLAN_MAX = 4094 };

static bool is_bool(const char *value)
{
    bool out;
    return parse_bool(value, &out) == 0;
}

static bool is_number(const char *value)
{
    int64_t out;
    return parse_i64(value, 0, INT64_MAX, &out) == 0;
}

static bool is_mtu(const char *value)
{
    int64_t out;
    return parse_i64(value, MTU_MIN, MTU_MAX, &out) == 0;
}

static bool is_size(const char *value)
{
    int64_t out;
    return size_parse(value, &out) == 0;
}

static bool is_interface(const char *value)
{
    size_t len = strlen(value);
    if (!len || len > INTERFACE_NAME_MAX || str_eq(value, ".") || str_eq(value, ".."))
        return false;
    for (const char *c = value; *c; c++)
        if (isspace((unsigned char)*c) || *c == '/' || *c == ':' || (unsigned char)*c < 0x21 ||
            (unsigned char)*c > 0x7e)
            return false;
    return true;
}

bool device_is_mac(const char *value)
{
    if (strlen(value) != MAC_TEXT_LEN)
        return false;
    for (int i = 0; i < MAC_TEXT_LEN; i++)
        if (i % 3 == 2 ? value[i] != ':' : !isxdigit((unsigned char)value[i]))
            return false;
    return true;
}

static bool is_ipv4(const char *value)
{
    struct in_addr address;
    return inet_pton(AF_INET, value, &address) == 1;
}

static bool is_ipv6(const char *value)
{
    struct in6_addr address;
    return inet_pton(AF_INET6, value, &address) == 1;
}

/* Of a mount inside: no way up, no control characters. */
static bool is_path(const char *value)
{
    if (!*value)
        return false;
    for (const char *part = value; *part;) {
        size_t n = strcspn(part, "/");
        if (n == 2 && part[0] == '.' && part[1] == '.')
            return false;
        part += n + (part[n] == '/');
    }
    for (const char *c = value; *c; c++)
        if ((unsigned char)*c < 0x20 || *c == 0x7f)
            return false;
    return true;
}

static bool is_nictype(const char *value)
{
    static const char *const known[] = {"bridged", "macvlan", "physical", "p2p", "ipvlan", "routed", "sriov", "ovn"};
    for (size_t i = 0; i < sizeof(known) / sizeof(known[0]); i++)
        if (str_eq(value, known[i]))
            return true;
    return false;
}

static bool is_infiniband(const char *value)
{
    return str_eq(value, "physical") || str_eq(value, "sriov");
}

/* What IP addresses of an interface may be: one or several, or none at all. */
static bool is_addresses(const char *value, bool (*is_address)(const char *))
{
    char item[INET6_ADDRSTRLEN + sizeof("/128")];
    for (const char *at = value; !str_eq(value, "none"); at++) {
        at += strspn(at, " ");
        size_t length = strcspn(at, ", ");
        snprintf(item, sizeof(item), "%.*s", (int)(length < sizeof(item) ? length : 0), at);
        if (!is_address(item))
            return false;
        at += length + strspn(at + length, " ");
        if (!*at)
            break;
        if (*at != ',')
            return false;
    }
    return true;
}

/* Networks with the length of their prefix. */
static bool is_route(const char *value)
{
    char address[48];
    int64_t length;
    const char *slash = strchr(value, '/');
    if (!slash || slash - value >= (int)sizeof(address))
        return false;
    snprintf(address, sizeof(address), "%.*s", (int)(slash - value), value);
    return is_ipv4(address) ? parse_i64(slash + 1, 0, 32, &length) == 0
                            : is_ipv6(address) && parse_i64(slash + 1, 0, 128, &length) == 0;
}

static bool is_ipv4_or_subnet(const char *value)
{
    return is_ipv4(value) || (is_route(value) && !strchr(value, ':'));
}

static bool is_ipv6_or_subnet(const char *value)
{
    return is_ipv6(value) || (is_route(value) && strchr(value, ':'));
}

/* device_rules.c decides which NICs may have several addresses or a prefix length. */
static bool is_ipv4s(const char *value)
{
    return is_addresses(value, is_ipv4_or_subnet);
}

static bool is_ipv6s(const char *value)
{
    return is_addresses(value, is_ipv6_or_subnet);
}

static bool is_ipv4_routes(const char *value)
{
    return !strchr(value, ':') && is_addresses(value, is_route) && !str_eq(value, "none");
}

static bool is_ipv6_routes(const char *value)
{
    return strchr(value, ':') && is_addresses(value, is_route);
}

static bool is_rate(const char *value)
{
    int64_t bits;
    return rate_parse(value, &bits) == 0;
}

static bool is_gateway(const char *value)
{
    return str_eq(value, "auto") || str_eq(value, "none") || is_ipv4(value) || is_ipv6(value);
}

static bool is_mode(const char *value)
{
    return value[strspn(value, "01234567")] == 0 && strlen(value + strspn(value, "0")) <= 4;
}

static bool is_host_path(const char *value)
{
    return value[0] == '/' && is_path(value);
}

static bool is_vendor(const char *value)
{
    return strlen(value) == 4 && value[strspn(value, "0123456789abcdefABCDEF")] == 0;
}

/* With its domain or without. */
static bool is_pci(const char *value)
{
    int end = 0;
    unsigned part;
    const char *address = strlen(value) > 7 && value[4] == ':' ? value + 5 : value;
    return (address == value || strspn(value, "0123456789abcdefABCDEF") == 4) && strlen(address) == 7 &&
           sscanf(address, "%2x:%2x.%1x%n", &part, &part, &part, &end) == 3 && end == 7;
}

static bool is_bind(const char *value)
{
    return str_eq(value, "host") || str_eq(value, "instance") || str_eq(value, "container") || str_eq(value, "guest");
}

static bool is_gputype(const char *value)
{
    return str_eq(value, "physical") || str_eq(value, "mdev") || str_eq(value, "mig") || str_eq(value, "sriov");
}

static bool is_io_rate(const char *value)
{
    struct io_rate rate;
    return io_rate_parse(value, &rate) == 0;
}

static bool is_propagation(const char *value)
{
    static const char *const known[] = {"private", "shared", "slave", "unbindable"};
    for (size_t i = 0; i < sizeof(known) / sizeof(known[0]); i++)
        if (str_eq(value, known[i]) || (value[0] == 'r' && str_eq(value + 1, known[i])))
            return true;
    return false;
}

/* What mount gets after -o. */
static bool is_options(const char *value)
{
    return str_plain(value) && !strchr(value, ' ');
}

bool vlan_valid(const char *value)
{
    int64_t number;
    return parse_i64(value, 1, VLAN_MAX, &number) == 0;
}

/* Of a port of a bridge: "none" takes it out of the usual one. */
static bool is_port_vlan(const char *value)
{
    return str_eq(value, "none") || vlan_valid(value);
}

/* "5,10-20" */
static bool is_vlans(const char *value)
{
    for (const char *at = value;; at++) {
        char first[8] = "", last[8] = "";
        int length = 0;
        at += strspn(at, " ");
        if (sscanf(at, "%7[0-9]%n-%7[0-9]%n", first, &length, last, &length) < 1 || !vlan_valid(first) ||
            (*last && (!vlan_valid(last) || atoi(last) < atoi(first))))
            return false;
        at += length;
        at += strspn(at, " ");
        if (*at != ',')
            return !*at;
    }
}

static bool is_table(const char *value)
{
    int64_t number;
    return parse_i64(value, 1, UINT32_MAX, &number) == 0;
}

static bool is_mode_of_ipvlan(const char *value)
{
    return str_eq(value, "l2") || str_eq(value, "l3s");
}

/* What a refused value should have been. */
static const struct value_rule wishes[] = {
    {is_bool, "true or false"},
    {is_number, "a number from 0 on"},
    {is_mtu, "a number of 68 to 65535"},
    {is_size, "a size like 10GiB"},
    {is_interface, "a name of at most 15 letters, without blanks, \"/\" and \":\""},
    {device_is_mac, "an address like 00:16:3e:12:34:56"},
    {is_ipv4, "an IPv4 address"},
    {is_ipv6, "an IPv6 address"},
    {is_path, "a path without \"..\""},
    {is_nictype, "one of bridged, ipvlan, macvlan, p2p, physical, routed, sriov"},
    {is_infiniband, "physical or sriov"},
    {is_ipv4s, "IPv4 addresses with commas between, or none"},
    {is_ipv6s, "IPv6 addresses with commas between, or none"},
    {is_ipv4_routes, "networks like 10.0.0.0/24 with commas between"},
    {is_ipv6_routes, "networks like fd42::/64 with commas between"},
    {is_rate, "a rate like 100Mbit"},
    {is_gateway, "auto, none or an address"},
    {is_mode, "permissions like 0644"},
    {is_host_path, "an absolute path without \"..\""},
    {is_vendor, "four hexadecimal digits"},
    {is_pci, "an address like 0000:01:00.0"},
    {is_bind, "host or instance"},
    {is_gputype, "physical"},
    {is_io_rate, "a rate like 30MB or 100iops"},
    {is_propagation, "one of private, shared, slave, unbindable, each with an r before it, too"},
    {is_options, "options as mount takes them after -o, without blanks"},
    {is_port_vlan, "none or a number of 1 to 4094"},
    {is_vlans, "numbers of 1 to 4094 like 5,10-20"},
    {is_table, "a number from 1 on"},
    {is_mode_of_ipvlan, "l2 or l3s"},
};

static const struct option_rule none_options[] = {{"type", NULL, true}, {NULL, NULL, false}};
static const struct option_rule disk_options[] = {
    {"type", NULL, true},
    {"path", is_path, true},
    {"source", is_path, true},
    {"pool", NULL, true},
    {"size", is_size, true},
    {"size.state", is_size, true},
    {"limits.read", is_io_rate, true},
    {"limits.write", is_io_rate, true},
    {"limits.max", is_io_rate, true},
    {"boot.priority", is_number, true},
    {"readonly", is_bool, true},
    {"required", is_bool, true},
    {"optional", is_bool, true},
    {"recursive", is_bool, true},
    {"shift", is_bool, true},
    {"propagation", is_propagation, true},
    {"raw.mount.options", is_options, true},
    {"ceph.user_name", NULL, false},
    {"ceph.cluster_name", NULL, false},
    {NULL, NULL, false},
};
static const struct option_rule nic_options[] = {
    {"type", NULL, true},
    {"network", NULL, true},
    {"nictype", is_nictype, true},
    {"parent", is_interface, true},
    {"name", is_interface, true},
    {"hwaddr", device_is_mac, true},
    {"host_name", is_interface, true},
    {"mtu", is_mtu, true},
    {"boot.priority", is_number, true},
    {"queue.tx.length", is_number, true},
    {"ipv4.address", is_ipv4s, true},
    {"ipv6.address", is_ipv6s, true},
    {"ipv4.gateway", is_gateway, true},
    {"ipv6.gateway", is_gateway, true},
    {"ipv4.routes", is_ipv4_routes, true},
    {"ipv6.routes", is_ipv6_routes, true},
    {"limits.ingress", is_rate, true},
    {"limits.egress", is_rate, true},
    {"limits.max", is_rate, true},
    {"security.mac_filtering", is_bool, true},
    {"security.ipv4_filtering", is_bool, true},
    {"security.ipv6_filtering", is_bool, true},
    {"security.port_isolation", is_bool, true},
    {"vlan", is_port_vlan, true},
    {"vlan.tagged", is_vlans, true},
    {"gvrp", is_bool, true},
    {"mode", is_mode_of_ipvlan, true},
    {"ipv4.host_address", is_ipv4, true},
    {"ipv6.host_address", is_ipv6, true},
    {"ipv4.host_table", is_table, true},
    {"ipv6.host_table", is_table, true},
    {"ipv4.routes.external", is_ipv4_routes, true},
    {"ipv6.routes.external", is_ipv6_routes, true},
    {"ipv4.neighbor_probe", is_bool, true},
    {"ipv6.neighbor_probe", is_bool, true},
    {"maas.subnet.ipv4", NULL, false},
    {"maas.subnet.ipv6", NULL, false},
    {"security.acls", NULL, false},
    {"security.acls.default.ingress.action", NULL, false},
    {"security.acls.default.egress.action", NULL, false},
    {"security.acls.default.ingress.logged", is_bool, false},
    {"security.acls.default.egress.logged", is_bool, false},
    {"security.trusted", is_bool, false},
    {NULL, NULL, false},
};
static const struct option_rule proxy_options[] = {
    {"type", NULL, true},
    {"listen", NULL, true},
    {"connect", NULL, true},
    {"bind", is_bind, true},
    {"nat", is_bool, true},
    {"mode", is_mode, true},
    {"uid", is_number, true},
    {"gid", is_number, true},
    {"security.uid", is_number, true},
    {"security.gid", is_number, true},
    {"proxy_protocol", is_bool, true},
    {NULL, NULL, false},
};
static const struct option_rule unix_options[] = {
    {"type", NULL, true},       {"source", is_host_path, true}, {"path", is_path, true},
    {"major", is_number, true}, {"minor", is_number, true},     {"uid", is_number, true},
    {"gid", is_number, true},   {"mode", is_mode, true},        {"required", is_bool, true},
    {NULL, NULL, false},
};
static const struct option_rule hotplug_options[] = {
    /* usb too */
    {"type", NULL, true},     {"vendorid", is_vendor, true}, {"productid", is_vendor, true}, {"uid", is_number, true},
    {"gid", is_number, true}, {"mode", is_mode, true},       {"required", is_bool, true},    {NULL, NULL, false},
};
static const struct option_rule gpu_options[] = {
    {"type", NULL, true},           {"gputype", is_gputype, true}, {"vendorid", is_vendor, true},
    {"productid", is_vendor, true}, {"id", is_number, true},       {"pci", is_pci, true},
    {"mdev", NULL, false},          {"mig.gi", NULL, false},       {"mig.ci", NULL, false},
    {"mig.uuid", NULL, false},      {"uid", is_number, true},      {"gid", is_number, true},
    {"mode", is_mode, true},        {NULL, NULL, false},
};
static const struct option_rule infiniband_options[] = {
    {"type", NULL, true},
    {"nictype", is_infiniband, true},
    {"parent", is_interface, true},
    {"name", is_interface, true},
    {"mtu", is_mtu, true},
    {"hwaddr", NULL, false},
    {NULL, NULL, false},
};
static const struct option_rule tpm_options[] = {
    {"type", NULL, true}, {"path", is_path, true}, {"pathrm", is_path, true}, {NULL, NULL, false}};

static const struct type_rule types[] = {
    {"none", none_options, true},
    {"disk", disk_options, true},
    {"nic", nic_options, true},
    {"proxy", proxy_options, true},
    {"unix-char", unix_options, true},
    {"unix-block", unix_options, true},
    {"unix-hotplug", hotplug_options, true},
    {"usb", hotplug_options, true},
    {"gpu", gpu_options, true},
    {"infiniband", infiniband_options, true},
    {"tpm", tpm_options, true},
    {"pci", NULL, false},
};

const struct type_rule *device_type_find(const char *name)
{
    for (size_t i = 0; name && i < sizeof(types) / sizeof(types[0]); i++)
        if (str_eq(types[i].type, name))
            return &types[i];
    return NULL;
}

const struct option_rule *device_option_find(const struct type_rule *type, const char *key)
{
    for (const struct option_rule *rule = type->options; rule->key; rule++)
        if (str_eq(rule->key, key))
            return rule;
    return NULL;
}

bool device_option_is_off(const struct option_rule *rule, const char *value)
{
    bool on = true;
    return rule->check == is_bool && parse_bool(value, &on) == 0 && !on;
}

const char *device_value_wanted(const struct option_rule *rule)
{
    return value_wanted(wishes, sizeof wishes / sizeof *wishes, rule->check);
}
