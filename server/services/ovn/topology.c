/* The rows that every network has: its router, the inner switch of the NICs, and the outer switch on the uplink. */
#include "network.h"

#include "server/model/networks/dhcp_routes.h"

#include "server/lib/ovsdb/ovsdb_values.h"
#include "server/model/syntax.h"

#include <stdlib.h>

#define KEY_OUTER "outer"
#define KEY_GATEWAYS "gateways"
#define DOMAIN_CHARACTERS "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-_."

enum {
    POLICY_ALLOW = 600,
    POLICY_DROP = 500,
    GATEWAY_PRIORITY_MAX = 32767,
    GATEWAY_PRIORITY_PREFERRED = 1024, /* the lowest of preferred gateways */
    DOMAIN_BYTES = 256,
};

static const char *const ip[] = {"ip4", "ip6"};

static const char *row_name(const struct logical_network *network, const char *suffix)
{
    return arena_printf(network->arena, "%s-%s", network->prefix, suffix);
}

static json_t *map_of(const char *key, const char *value)
{
    json_t *map = ovsdb_map();
    if (value != NULL) {
        ovsdb_map_add(map, key, value);
    }
    return map;
}

static bool has_any(const struct subnet addresses[FAMILY_COUNT])
{
    return addresses[FAMILY_IPV4].family != 0 || addresses[FAMILY_IPV6].family != 0;
}

/* ---- the router ---- */

/* Returns the port's columns. */
static json_t *want_router_port(const struct logical_network *network, struct ovn_rows *rows, const char *key,
                                const char *name, const struct subnet addresses[FAMILY_COUNT])
{
    json_t *networks = ovsdb_set();
    for (size_t family = 0; family < FAMILY_COUNT; family++) {
        char text[SUBNET_TEXT_MAX];
        if (addresses[family].family != 0) {
            subnet_text(&addresses[family], true, text);
            ovsdb_set_add(networks, json_string(text));
        }
    }
    json_t *columns = json_pack("{s:s,s:s,s:o,s:o}", "name", name, "mac", network->hwaddr, "networks", networks,
                                "options", map_of("gateway_mtu", settings_get(&network->config, "bridge.mtu")));
    ovn_rows_add(rows, OVN_ROUTER_PORT, key, columns);
    ovn_rows_link(rows, OVN_ROUTER, OVN_KEY_ROUTER, "ports", key);
    return columns;
}

void ovn_want_route(const struct logical_network *network, struct ovn_rows *rows, const char *prefix,
                    const struct subnet *next_hop, const char *router_port)
{
    const char *via = ovn_address_text(network, next_hop);
    const char *key = arena_printf(network->arena, "%" PRId64 " %s via %s", rows->nic, prefix, via);
    ovn_rows_add(
        rows, OVN_ROUTE, key,
        json_pack("{s:s,s:s,s:s}", "ip_prefix", prefix, "nexthop", via, "output_port", row_name(network, router_port)));
    ovn_rows_link(rows, OVN_ROUTER, OVN_KEY_ROUTER, "static_routes", key);
}

static void want_policy(struct ovn_rows *rows, int priority, const char *match)
{
    ovn_rows_add(rows, OVN_POLICY, match,
                 json_pack("{s:i,s:s,s:s}", "priority", priority, "match", match, "action",
                           priority == POLICY_ALLOW ? "allow" : "drop"));
    ovn_rows_link(rows, OVN_ROUTER, OVN_KEY_ROUTER, "policies", match);
}

/* Makes the address sets PREFIX_KEY_ip4 and _ip6 of what is routed to `owner`. ACLs trust these addresses, so they are
 * dropped as sources on the uplink. */
static void want_address_sets(const struct logical_network *network, struct ovn_rows *rows, const char *key,
                              const struct logical_network *owner)
{
    for (size_t family = 0; family < FAMILY_COUNT; family++) {
        const char *suffix = arena_printf(network->arena, "%s_%s", key, ip[family]);
        const char *name = arena_printf(network->arena, "%s_%s", network->prefix, suffix);
        ovn_rows_add(rows, OVN_ADDRESS_SET, suffix,
                     json_pack("{s:s,s:o}", "name", name, "addresses",
                               ovn_set_of_keys(logical_network_subnets(owner, network, family))));
        if (has_any(network->outer)) {
            want_policy(rows, POLICY_DROP,
                        arena_printf(network->arena, "inport == \"%s\" && %s.src == $%s",
                                     row_name(network, "lr-lrp-ext"), ip[family], name));
        }
    }
}

/* ---- switches ---- */

static void want_switch_port(struct ovn_rows *rows, const char *switch_key, const char *key, const char *name,
                             const char *type, const char *addresses, json_t *options)
{
    ovn_rows_add(
        rows, OVN_SWITCH_PORT, key,
        json_pack("{s:s,s:s,s:s,s:o}", "name", name, "type", type, "addresses", addresses, "options", options));
    ovn_rows_link(rows, OVN_SWITCH, switch_key, "ports", key);
}

/* OVN copies DHCP options into the actions of its flows, so only plain domain names are passed on. */
static const char *domain_list(const struct logical_network *network, const char *at)
{
    const char *list = "";
    char item[DOMAIN_BYTES];
    while (config__next_item(&at, item, sizeof item)) {
        if (item[strspn(item, DOMAIN_CHARACTERS)] == '\0') {
            list = arena_printf(network->arena, "%s%s%s", list, *list != '\0' ? "," : "", item);
        }
    }
    return list;
}

static const char *search_domains(const struct logical_network *network)
{
    const char *search = settings_get(&network->config, "dns.search");
    return domain_list(network, search != NULL ? search : ovn_setting(&network->config, "dns.domain"));
}

/* Adds the value between the two characters of `enclosure`, unless it is empty. */
static void add_option(const struct logical_network *network, json_t *options, const char *key, const char *enclosure,
                       const char *value)
{
    if (!str_empty(value)) {
        ovsdb_map_add(
            options, key,
            arena_printf(network->arena, "%.1s%s%s", enclosure, value, *enclosure != '\0' ? enclosure + 1 : ""));
    }
}

const char *ovn_dhcp_key(const struct logical_network *network, size_t family)
{
    const bool enabled = ovn_is_true(ovn_setting(&network->config, family_keys[family].dhcp));
    return enabled && network->inner[family].family != 0 ? ip[family] : NULL;
}

static bool is_stateful(const struct logical_network *network)
{
    return ovn_is_true(settings_get(&network->config, "ipv6.dhcp.stateful"));
}

static const char *dhcp_routes(const struct logical_network *network, const char *router)
{
    const char *list = settings_get(&network->config, "ipv4.dhcp.routes");
    struct buf routes = {0};
    if (list == NULL) {
        return NULL;
    }
    dhcp_routes_format(list, router, &routes);
    const char *copy = arena_strdup(network->arena, routes.data);
    buf_free(&routes);
    return copy;
}

static void want_dhcp(const struct logical_network *network, struct ovn_rows *rows, size_t family)
{
    const struct settings *config = &network->config;
    const char *router = ovn_address_text(network, &network->inner[family]);
    json_t *options = ovsdb_map();
    add_option(network, options, "dns_server", "{}", ovn_dns_servers(network, family));
    if (family == FAMILY_IPV4) {
        ovsdb_map_add(options, "server_id", router);
        ovsdb_map_add(options, "server_mac", network->hwaddr);
        ovsdb_map_add(options, "router", router);
        ovsdb_map_add(options, "lease_time", "3600");
        add_option(network, options, "classless_static_route", "{}", dhcp_routes(network, router));
        add_option(network, options, "mtu", "", settings_get(config, "bridge.mtu"));
        add_option(network, options, "domain_name", "\"\"", domain_list(network, ovn_setting(config, "dns.domain")));
        add_option(network, options, "domain_search_list", "\"\"",
                   domain_list(network, settings_get(config, "dns.search")));
    } else {
        ovsdb_map_add(options, "server_id", network->hwaddr);
        add_option(network, options, "dhcpv6_stateless", "", is_stateful(network) ? NULL : "true");
        add_option(network, options, "domain_search", "\"\"", search_domains(network));
    }
    ovn_rows_add(rows, OVN_DHCP, ovn_dhcp_key(network, family),
                 json_pack("{s:s,s:o}", "cidr", ovn_subnet_text(network, &network->inner[family]), "options", options));
}

static json_t *advertisements(const struct logical_network *network)
{
    json_t *options = ovsdb_map();
    if (network->inner[FAMILY_IPV6].family == 0) {
        return options;
    }
    const char *dhcp_mode = is_stateful(network) ? "dhcpv6_stateful" : "dhcpv6_stateless";
    ovsdb_map_add(options, "address_mode", ovn_dhcp_key(network, FAMILY_IPV6) != NULL ? dhcp_mode : "slaac");
    ovsdb_map_add(options, "send_periodic", "true");
    ovsdb_map_add(options, "min_interval", "30");
    ovsdb_map_add(options, "max_interval", "60");
    add_option(network, options, "mtu", "", settings_get(&network->config, "bridge.mtu"));
    add_option(network, options, "dnssl", "", search_domains(network));
    const char *servers = ovn_dns_servers(network, FAMILY_IPV6); /* OVN advertises only one. */
    add_option(network, options, "rdnss", "", arena_strndup(network->arena, servers, strcspn(servers, ",")));
    return options;
}

/* Drops what arrives at a port of the router, unless its source is in the address sets of `key`. */
static void want_source_check(const struct logical_network *network, struct ovn_rows *rows, const char *router_port,
                              const char *key)
{
    want_policy(rows, POLICY_DROP, arena_printf(network->arena, "inport == \"%s\"", router_port));
    for (size_t family = 0; family < FAMILY_COUNT; family++) {
        want_policy(rows, POLICY_ALLOW,
                    arena_printf(network->arena, "inport == \"%s\" && %s.src == $%s_%s_%s", router_port, ip[family],
                                 network->prefix, key, ip[family]));
    }
}

static void want_inner(const struct logical_network *network, struct ovn_rows *rows)
{
    const char *router_port = row_name(network, "lr-lrp-int");
    json_t *columns = want_router_port(network, rows, OVN_KEY_INNER, router_port, network->inner);
    json_object_set_new(columns, "ipv6_ra_configs", advertisements(network));
    want_switch_port(rows, OVN_KEY_INNER, "inner-router", row_name(network, "ls-int-lsp-router"), "router", "router",
                     map_of("router-port", router_port));
    want_source_check(network, rows, router_port, "routes");
    for (size_t family = 0; family < FAMILY_COUNT; family++) {
        if (ovn_dhcp_key(network, family) != NULL) {
            want_dhcp(network, rows, family);
        }
    }
}

/* ---- the uplink ---- */

/* A hash spreads the networks over the members, and a change of the members leaves the order of the others alone. */
static int gateway_priority(const struct logical_network *network, const struct ovn_gateway *gateway)
{
    char digest[65];
    const char *seed = arena_printf(network->arena, "%s/%" PRIu64, network->prefix, gateway->member);
    sha256_hex(seed, strlen(seed), digest);
    digest[8] = '\0';
    const int range = GATEWAY_PRIORITY_MAX + 1 - GATEWAY_PRIORITY_PREFERRED;
    const int rank = (int)(strtoul(digest, NULL, 16) % range);
    return gateway->preferred ? GATEWAY_PRIORITY_PREFERRED + rank : rank * GATEWAY_PRIORITY_PREFERRED / range;
}

static void want_gateways(const struct logical_network *network, struct ovn_rows *rows)
{
    ovn_rows_add(rows, OVN_CHASSIS_GROUP, KEY_GATEWAYS, json_pack("{s:s}", "name", network->prefix));
    ovn_rows_link(rows, OVN_ROUTER_PORT, KEY_OUTER, "ha_chassis_group", KEY_GATEWAYS);
    for (size_t i = 0; i < network->gateway_count; i++) {
        const struct ovn_gateway *gateway = &network->gateways[i];
        ovn_rows_add(
            rows, OVN_CHASSIS, gateway->chassis,
            json_pack("{s:s,s:i}", "chassis_name", gateway->chassis, "priority", gateway_priority(network, gateway)));
        ovn_rows_link(rows, OVN_CHASSIS_GROUP, KEY_GATEWAYS, "ha_chassis", gateway->chassis);
    }
}

void ovn_want_snat(const struct logical_network *network, struct ovn_rows *rows, size_t family, const char *prefix)
{
    const char *configured = ovn_setting(&network->config, family_keys[family].nat_address);
    struct subnet source;
    if (configured == NULL || address_parse(configured, &source) != 0) {
        source = network->outer[family];
    }
    const char *key = arena_printf(network->arena, "%" PRId64 " snat %s", rows->nic, prefix);
    ovn_rows_add(rows, OVN_NAT, key,
                 json_pack("{s:s,s:s,s:s}", "type", "snat", "external_ip", ovn_address_text(network, &source),
                           "logical_ip", prefix));
    ovn_rows_link(rows, OVN_ROUTER, OVN_KEY_ROUTER, "nat", key);
}

static void want_outer(const struct logical_network *network, struct ovn_rows *rows)
{
    static const char *const everywhere[] = {"0.0.0.0/0", "::/0"};
    const char *router_port = row_name(network, "lr-lrp-ext");
    char uplink[OVN_NAME_BYTES];
    ovn_uplink_name(network->cluster, network->uplink, uplink);
    want_router_port(network, rows, KEY_OUTER, router_port, network->outer);
    want_gateways(network, rows);
    ovn_rows_add(rows, OVN_SWITCH, KEY_OUTER, json_pack("{s:s}", "name", row_name(network, "ls-ext")));
    json_t *options = map_of("router-port", router_port);
    ovsdb_map_add(options, "nat-addresses", "router"); /* A new gateway announces them by gratuitous ARP. */
    want_switch_port(rows, KEY_OUTER, "outer-router", row_name(network, "ls-ext-lsp-router"), "router", "router",
                     options);
    want_switch_port(rows, KEY_OUTER, "outer-provider", row_name(network, "ls-ext-lsp-provider"), "localnet", "unknown",
                     map_of("network_name", uplink));
    for (size_t family = 0; family < FAMILY_COUNT; family++) {
        if (network->outer[family].family == 0) {
            continue;
        }
        ovn_want_route(network, rows, everywhere[family], &network->next_hop[family], "lr-lrp-ext");
        if (network->inner[family].family != 0 && ovn_is_true(ovn_setting(&network->config, family_keys[family].nat))) {
            ovn_want_snat(network, rows, family, ovn_subnet_text(network, &network->inner[family]));
        }
    }
}

/* ---- peers ---- */

/* This network's half of a peering. It carries traffic once the other network has its half. */
static void want_peer(const struct logical_network *network, struct ovn_rows *rows,
                      const struct logical_network *target)
{
    const char *key = arena_printf(network->arena, OVN_KEY_PEER "%" PRId64, target->id);
    const char *port = arena_printf(network->arena, "lr-lrp-peer-net%" PRId64, target->id);
    want_address_sets(network, rows, key, target);
    if (!has_any(network->inner) || !has_any(target->inner)) {
        return;
    }
    struct subnet addresses[] = {network->inner[FAMILY_IPV4], network->inner[FAMILY_IPV6]};
    addresses[FAMILY_IPV4].prefix = 32;
    addresses[FAMILY_IPV6].prefix = 128;
    json_t *columns = want_router_port(network, rows, key, row_name(network, port), addresses);
    json_object_set_new(columns, "peer", json_sprintf("%s-lr-lrp-peer-net%" PRId64, target->prefix, network->id));
    want_source_check(network, rows, row_name(network, port), key);
    for (size_t family = 0; family < FAMILY_COUNT; family++) {
        if (network->inner[family].family == 0 || target->inner[family].family == 0) {
            continue;
        }
        json_t *subnets = logical_network_subnets(target, network, family);
        const char *subnet = NULL;
        json_t *unused = NULL;
        json_object_foreach(subnets, subnet, unused)
        {
            ovn_want_route(network, rows, subnet, &target->inner[family], port);
        }
        json_decref(subnets);
    }
}

void ovn_want_topology(const struct logical_network *network, struct ovn_rows *rows)
{
    /* By default each router would learn the addresses of all others on its uplink. */
    ovn_rows_add(rows, OVN_ROUTER, OVN_KEY_ROUTER,
                 json_pack("{s:s,s:o}", "name", row_name(network, "lr"), "options",
                           map_of("always_learn_from_arp_request", "false")));
    ovn_rows_add(rows, OVN_SWITCH, OVN_KEY_INNER, json_pack("{s:s}", "name", row_name(network, "ls-int")));
    want_address_sets(network, rows, "routes", network);
    if (has_any(network->inner)) {
        want_inner(network, rows);
    }
    if (has_any(network->outer)) {
        want_outer(network, rows);
    }
    for (size_t i = 0; i < network->peer_count; i++) {
        want_peer(network, rows, network->peers[i].target);
    }
}
