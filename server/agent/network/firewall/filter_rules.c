/* See filter_rules.h. */
#include "filter_rules.h"
#include "nat_rules.h"
#include "server/agent/network/backends/backend_probes.h"
#include "server/agent/system/specs.h"
#include "server/helpers/dns/labels.h"
#include <arpa/inet.h>
#include <limits.h>
#include <stdcountof.h>
#include <stdio.h>
#include <string.h>

typedef Covey__V1__NetworkAclRule Rule;
typedef Covey__V1__NetworkForward Forward;

/* ---- ACLs as chains ---- */

/* Adds `ip saddr { … }` with the items of this family. Returns false if the list has only items of the other. */
static bool add_addresses(struct buf *out, const char *list, int family, const char *field)
{
    char item[ACL_ITEM_BYTES];
    char text[ACL_ITEM_BYTES];
    struct buf items = {0};
    for (const char *at = list; config__next_item(&at, item, sizeof item);) {
        if (acl_subject_text(item, text) == family) {
            buf_printf(&items, "%s%s", items.len > 0 ? ", " : "", text);
        }
    }
    bool any = items.len > 0;
    if (any) {
        buf_printf(out, " %s %s { %s }", family == AF_INET ? "ip" : "ip6", field, items.data);
    }
    buf_free(&items);
    return any || str_empty(list);
}

static void add_protocol(struct buf *out, const Rule *rule)
{
    const char *icmp = str_eq(rule->protocol, "icmp4") ? "icmp" : "icmpv6";
    int64_t number = 0;
    if (str_prefix(rule->protocol, "icmp")) {
        buf_printf(out, " meta l4proto %s", str_eq(icmp, "icmp") ? "icmp" : "ipv6-icmp");
        if (parse_i64(rule->icmp_type, 0, ICMP_MAX, &number) == 0) {
            buf_printf(out, " %s type %d", icmp, (int)number);
        }
        if (parse_i64(rule->icmp_code, 0, ICMP_MAX, &number) == 0) {
            buf_printf(out, " %s code %d", icmp, (int)number);
        }
    } else if (*rule->protocol) {
        buf_printf(out, " meta l4proto %s", rule->protocol);
        if (*rule->source_port) {
            buf_printf(out, " %s sport ", rule->protocol);
            nft_add_ports(out, rule->source_port);
        }
        if (*rule->destination_port) {
            buf_printf(out, " %s dport ", rule->protocol);
            nft_add_ports(out, rule->destination_port);
        }
    }
}

const char *acl_verdict(const struct acl_verdicts *verdicts, const char *action)
{
    if (str_eq(action, "allow")) {
        return verdicts->allow;
    }
    return str_eq(action, "reject") ? verdicts->reject : "drop";
}

static void add_verdict(struct buf *out, const struct acl_verdicts *verdicts, const char *action, bool logged)
{
    if (logged) {
        buf_printf(out, " log prefix \"covey %s %s \"", verdicts->label, action);
    }
    buf_printf(out, " %s\n", acl_verdict(verdicts, action));
}

/* `match` selects the packets of the rule's direction. */
static void add_rule(struct buf *out, const struct acl_verdicts *verdicts, const char *match, const Rule *rule)
{
    static const int families[] = {AF_INET, AF_INET6};
    const bool any = !*rule->source && !*rule->destination;
    for (size_t i = 0; i < (any ? 1 : 2); i++) {
        struct buf line = {0};
        if (!any && str_eq(rule->protocol, families[i] == AF_INET ? "icmp6" : "icmp4")) {
            continue; /* no packet matches, and nft refuses the mixture */
        }
        bool fits = any || (add_addresses(&line, rule->source, families[i], "saddr") &&
                            add_addresses(&line, rule->destination, families[i], "daddr"));
        if (fits && !str_eq(rule->state, "disabled")) {
            buf_printf(out, "    %s%s", match, line.len > 0 ? line.data : "");
            add_protocol(out, rule);
            add_verdict(out, verdicts, rule->action, str_eq(rule->state, "logged"));
        }
        buf_free(&line);
    }
}

static void add_default(struct buf *out, const struct acl_target *target, const struct acl_verdicts *verdicts,
                        const char *match, const char *direction)
{
    char action[64];
    char logged[64];
    snprintf(action, sizeof action, "security.acls.default.%s.action", direction);
    snprintf(logged, sizeof logged, "security.acls.default.%s.logged", direction);
    buf_printf(out, "    %s", match);
    add_verdict(out, verdicts, network_get(target->config, target->count, action),
                network_get_bool(target->config, target->count, logged));
}

static void add_action(struct buf *out, const struct acl_verdicts *verdicts, const char *match, Rule *const *rules,
                       size_t count, const char *action)
{
    for (size_t i = 0; match != NULL && i < count; i++) {
        if (str_eq(rules[i]->action, action)) {
            add_rule(out, verdicts, match, rules[i]);
        }
    }
}

/* `ingress` and `egress` select the packets of these directions. The rules of one that is NULL are left out. */
static void add_acls(struct buf *out, const Covey__V1__NetworkAcl *const *acls, size_t count,
                     const struct acl_verdicts *verdicts, const char *ingress, const char *egress)
{
    static const char *const actions[] = {"drop", "reject", "allow"}; /* in order of precedence */
    for (size_t i = 0; i < countof(actions); i++) {
        for (size_t k = 0; k < count; k++) {
            add_action(out, verdicts, ingress, acls[k]->ingress, acls[k]->n_ingress, actions[i]);
            add_action(out, verdicts, egress, acls[k]->egress, acls[k]->n_egress, actions[i]);
        }
    }
}

void acl_rules_add(const Covey__V1__NetworkAcl *const *acls, size_t count, bool ingress,
                   const struct acl_verdicts *verdicts, struct buf *out)
{
    add_acls(out, acls, count, verdicts, ingress ? "" : NULL, ingress ? NULL : "");
}

/* A rule without a source is what an exposed port needs, and no decision about who may use the private addresses. */
void acl_openings_add(const struct acl_target *target, struct buf *out)
{
    const struct acl_verdicts verdicts = {.label = target->network, .allow = "accept", .reject = "reject"};
    for (size_t i = 0; i < target->acl_count; i++) {
        for (size_t k = 0; k < target->acls[i]->n_ingress; k++) {
            Rule rule = *target->acls[i]->ingress[k];
            if (str_eq(rule.action, "allow") && !str_empty(rule.source) && !str_eq(rule.state, "disabled")) {
                rule.state = "enabled"; /* The chain of the ACLs logs the packet. */
                add_rule(out, &verdicts, "", &rule);
            }
        }
    }
}

static void add_acl_chain(struct buf *out, const char *chain, const struct acl_target *target, const char *ingress,
                          const char *egress)
{
    const struct acl_verdicts verdicts = {.label = target->network, .allow = "accept", .reject = "reject"};
    buf_printf(out, "  chain %s {\n    ct state established,related accept\n", chain);
    add_acls(out, target->acls, target->acl_count, &verdicts, ingress, egress);
    add_default(out, target, &verdicts, ingress, "ingress");
    if (egress != NULL) {
        add_default(out, target, &verdicts, egress, "egress");
    }
    buf_puts(out, "  }\n");
}

/* The host answers for the bridge's addresses on all its interfaces. From another network, a query to the DNS server or
 * a ping of the gateway is therefore ingress, although it never passes the bridge. */
static void add_gateway_guard(struct buf *out, const struct acl_target *target)
{
    const char *const addresses[] = {network_get(target->config, target->count, "ipv4.address"), target->own_ipv4,
                                     network_get(target->config, target->count, "ipv6.address"), target->own_ipv6};
    buf_puts(out, "  chain acl_to_gateway {\n");
    for (size_t i = 0; i < countof(addresses); i++) {
        struct subnet own;
        char text[SUBNET_TEXT_MAX];
        if (str_empty(addresses[i]) ||
            (subnet_parse(addresses[i], &own) != 0 && address_parse(addresses[i], &own) != 0)) {
            continue;
        }
        const char *ip = own.family == AF_INET ? "ip" : "ip6";
        subnet_text(&own, false, text);
        /* A link-local address is not reachable from other links, which may have the same one. */
        if (!str_prefix(text, "fe80:")) {
            buf_printf(out, "    %s daddr %s meta l4proto { tcp, udp } th dport { 53, %d } jump acl_ingress\n", ip,
                       text, DNSMASQ_PORT);
            buf_printf(out, "    %s daddr %s %s type echo-request jump acl_ingress\n", ip, text,
                       own.family == AF_INET ? "icmp" : "icmpv6");
        }
    }
    buf_puts(out, "  }\n");
}

/* Instances need DHCP, DNS and neighbour discovery whatever the rules say. These exceptions hold between them and the
 * bridge's own services only, never for routed packets. */
static void add_hooks(struct buf *out, const struct acl_target *target)
{
    const char *network = target->network;
    static const char *const keys[] = {"ipv4.address", "ipv6.address"};
    static const char discovery[] = "icmpv6 type { nd-router-solicit, nd-router-advert, nd-neighbor-solicit, "
                                    "nd-neighbor-advert, mld2-listener-report } accept";
    buf_printf(out, "  chain acl_to_host {\n    %s\n", discovery);
    for (size_t i = 0; i < countof(keys); i++) {
        const char *value = network_get(target->config, target->count, keys[i]);
        char text[SUBNET_TEXT_MAX];
        struct subnet own;
        if (value == NULL || subnet_parse(value, &own) != 0) {
            continue;
        }
        subnet_text(&own, false, text);
        if (own.family == AF_INET) {
            buf_printf(out, "    ip daddr %s meta l4proto { tcp, udp } th dport 53 accept\n", text);
            buf_printf(out, "    ip daddr { %s, 255.255.255.255 } udp dport 67 accept\n", text);
        } else {
            buf_printf(out, "    ip6 daddr { %s, fe80::/10 } meta l4proto { tcp, udp } th dport 53 accept\n", text);
            buf_printf(out, "    ip6 daddr { %s, fe80::/10, ff02::1:2 } udp dport 547 accept\n", text);
        }
    }
    if (!str_empty(target->own_ipv4)) {
        buf_printf(out, "    ip daddr %s udp dport 67 accept\n", target->own_ipv4);
    }
    if (!str_empty(target->own_ipv6)) {
        buf_printf(out, "    ip6 daddr %s meta l4proto { tcp, udp } th dport 53 accept\n", target->own_ipv6);
    }
    buf_printf(out,
               "    jump acl\n  }\n"
               "  chain acl_from_host {\n    %s\n"
               "    udp sport . udp dport { 67 . 68, 547 . 546 } accept\n"
               "    meta priority %x:%x accept\n    jump acl\n  }\n"
               /* br_netfilter shows the frames between two ports of the bridge to the forward hook. */
               "  chain acl_bridged {\n    %s\n"
               "    udp sport . udp dport { 68 . 67, 67 . 68, 546 . 547, 547 . 546 } accept\n  }\n",
               discovery, BACKEND_PROBE_PRIORITY >> 16, BACKEND_PROBE_PRIORITY & 0xffff,
               target->accept_bridged ? "accept" : discovery);
    buf_printf(out,
               "  chain acl_input {\n    type filter hook input priority filter; policy accept;\n"
               "    iifname \"%s\" goto acl_to_host\n    iifname != \"lo\" jump acl_to_gateway\n  }\n"
               "  chain acl_output {\n    type filter hook output priority filter; policy accept;\n"
               "    oifname \"%s\" jump acl_from_host\n  }\n"
               "  chain acl_forward {\n    type filter hook forward priority filter; policy accept;\n"
               "    iifname \"%s\" oifname \"%s\" jump acl_bridged\n"
               "    iifname \"%s\" jump acl\n    oifname \"%s\" jump acl\n  }\n",
               network, network, network, network, network, network);
}

void acl_chains(const struct acl_target *target, struct buf *out)
{
    char ingress[64];
    char egress[64];
    if (network_get(target->config, target->count, "security.acls") == NULL) {
        return;
    }
    snprintf(ingress, sizeof ingress, "oifname \"%s\"", target->network);
    snprintf(egress, sizeof egress, "iifname \"%s\"", target->network);
    add_acl_chain(out, "acl", target, ingress, egress);
    add_acl_chain(out, "acl_ingress", target, "", NULL);
    add_gateway_guard(out, target);
    add_hooks(out, target);
}

/* ---- forwards as chains ---- */

static const struct {
    const char *prefix, *map;
} forward_parts[FORWARD_PART_COUNT] = {{"forward", "forwards"}, {"reply", "replies"}};

void forward_part_find(const char *listen, size_t index, struct nft_branch *out)
{
    struct subnet address;
    char text[SUBNET_TEXT_MAX];
    const int parsed = packet_address_parse(listen, &address);
    covey_assert(parsed == 0 && index < FORWARD_PART_COUNT);
    subnet_text(&address, false, text);
    *out = (struct nft_branch){.key_bytes = address.family == AF_INET ? 4 : 16};
    memcpy(out->key, address.address, out->key_bytes);
    snprintf(out->map, sizeof out->map, "%s%c", forward_parts[index].map, address.family == AF_INET ? '4' : '6');
    snprintf(out->chain, sizeof out->chain, "%s_%s", forward_parts[index].prefix, text);
    for (char *at = out->chain; (at = strpbrk(at, ".:")) != NULL;) {
        *at = '_';
    }
}

static void add_map(struct buf *out, size_t part, int family, const char *const *listen, size_t count)
{
    const char *lead = " elements = { ";
    buf_printf(out, "  map %s%c { type %s : verdict;", forward_parts[part].map, family == AF_INET ? '4' : '6',
               family == AF_INET ? "ipv4_addr" : "ipv6_addr");
    for (size_t i = 0; i < count; i++) {
        struct nft_branch branch;
        char text[INET6_ADDRSTRLEN];
        forward_part_find(listen[i], part, &branch);
        if ((branch.key_bytes == 4) == (family == AF_INET)) {
            buf_printf(out, "%s%s : jump %s", lead, inet_ntop(family, branch.key, text, sizeof text), branch.chain);
            lead = ", ";
        }
    }
    buf_puts(out, str_eq(lead, ", ") ? " }; }\n" : " }\n");
}

void forward_maps(const char *const *listen, size_t count, struct buf *out)
{
    for (size_t part = 0; part < FORWARD_PART_COUNT; part++) {
        add_map(out, part, AF_INET, listen, count);
        add_map(out, part, AF_INET6, listen, count);
    }
}

/* In an overlay, the reply to a forwarded connection must pass the member that translated it. A target on another
 * member would send it to its own gateway, and any target would reply to a client in the overlay directly. */
static void add_return_rule(struct buf *out, const struct forward_overlay *overlay, int family, const char *field,
                            const char *addresses)
{
    const char *own = family == AF_INET ? overlay->own_ipv4 : overlay->own_ipv6;
    const char *ip = family == AF_INET ? "ip" : "ip6";
    if (*own != '\0') {
        buf_printf(out, "    oifname \"%s\" ct status dnat %s %s %s snat %s to %s\n", overlay->network, ip, field,
                   addresses, ip, own);
    }
}

void forward_hooks(const char *network, const struct forward_overlay *overlay, struct buf *out)
{
    nat_rules_add_hooks(out, "    ip daddr vmap @forwards4\n    ip6 daddr vmap @forwards6\n");
    /* An overlay's rules precede the NAT of the network in which the client is. */
    buf_printf(out, "  chain forwards_back {\n    type nat hook postrouting priority srcnat%s; policy accept;\n",
               overlay != NULL ? " - 1" : "");
    for (size_t i = 0; overlay != NULL && i < overlay->subnet_count; i++) {
        struct subnet subnet;
        char text[SUBNET_TEXT_MAX];
        subnet_network(&overlay->subnets[i], &subnet);
        subnet_text(&subnet, true, text);
        add_return_rule(out, overlay, subnet.family, "saddr", text);
    }
    if (overlay == NULL) {
        nat_rules_add_neighbor_rule(out, network);
    }
    buf_puts(out, "    meta nfproto ipv4 ct original ip daddr vmap @replies4\n"
                  "    meta nfproto ipv6 ct original ip6 daddr vmap @replies6\n  }\n");
}

static void add_mapping(struct nat_rules *rules, const struct forward_overlay *overlay,
                        const struct nat_mapping *mapping)
{
    struct subnet address;
    char text[SUBNET_TEXT_MAX];
    if (overlay != NULL && packet_address_parse(mapping->target, &address) == 0) {
        subnet_text(&address, false, text);
        if (json_object_get(overlay->local_addresses, text) == NULL) {
            add_return_rule(&rules->hairpin, overlay, address.family, "daddr", text);
        }
    }
    nat_rules_add(rules, mapping);
}

/* Frees the rules. */
static void add_listener_chains(const char *listen, struct nat_rules *nat, struct buf *out)
{
    struct buf *const rules[FORWARD_PART_COUNT] = {&nat->dnat, &nat->hairpin};
    for (size_t i = 0; i < FORWARD_PART_COUNT; i++) {
        struct nft_branch branch;
        forward_part_find(listen, i, &branch);
        buf_printf(out, "  chain %s {\n%s  }\n", branch.chain, rules[i]->len > 0 ? rules[i]->data : "");
        buf_free(rules[i]);
    }
}

void forward_chains(const Forward *forward, const struct forward_overlay *overlay, struct buf *out)
{
    struct nat_rules nat = {0};
    for (size_t i = 0; i < forward->n_ports; i++) {
        const Covey__V1__NetworkForwardPort *port = forward->ports[i];
        add_mapping(&nat, overlay,
                    &(struct nat_mapping){.listen = forward->listen_address,
                                          .target = port->target_address,
                                          .protocol = port->protocol,
                                          .listen_ports = port->listen_port,
                                          .target_ports = port->target_port});
    }
    if (forward_default_target(forward) != NULL) {
        add_mapping(
            &nat, overlay,
            &(struct nat_mapping){.listen = forward->listen_address, .target = forward_default_target(forward)});
    }
    add_listener_chains(forward->listen_address, &nat, out);
}

/* ---- load balancers as chains ---- */

static int rank_of(const struct balancer_state *state, const struct balancer_endpoint *endpoint)
{
    const struct backend *backend = backend_find(state, endpoint->key);
    return backend != NULL ? backend_rank(backend) : BACKEND_UNKNOWN;
}

/* The first of N backends takes one in N connections, the second one in N - 1 of the rest, and so on. The others keep
 * their rules for the source, because a packet can pass the two chains on either side of a change. */
static void add_balancer_port(struct nat_rules *rules, const struct balancer_state *state,
                              const struct balancer_endpoint *endpoints, const struct forward_overlay *overlay)
{
    const Covey__V1__NetworkLoadBalancerPort *port = endpoints->listen;
    int best = INT_MAX;
    size_t left = 0;
    for (size_t i = 0; i < port->n_target_backend; i++) {
        const int rank = rank_of(state, &endpoints[i]);
        left = rank < best ? 1 : left + (rank == best);
        best = rank < best ? rank : best;
    }
    for (size_t i = 0; i < port->n_target_backend; i++) {
        struct nat_rules one = {0};
        add_mapping(&one, overlay,
                    &(struct nat_mapping){.listen = state->listen,
                                          .target = endpoints[i].address,
                                          .protocol = port->protocol,
                                          .listen_ports = port->listen_port,
                                          .target_ports = endpoints[i].backend->target_port,
                                          .one_in = left});
        if (rank_of(state, &endpoints[i]) == best) {
            buf_add(&rules->dnat, one.dnat.data, one.dnat.len);
            left--;
        }
        buf_add(&rules->hairpin, one.hairpin.data, one.hairpin.len);
        buf_free(&one.dnat);
        buf_free(&one.hairpin);
    }
}

void balancer_chains(const Covey__V1__NetworkLoadBalancer *balancer, const struct balancer_state *state,
                     const struct forward_overlay *overlay, struct buf *out)
{
    struct nat_rules nat = {0};
    struct arena arena;
    arena_init(&arena);
    const struct balancer_endpoints endpoints = balancer_list_endpoints(balancer, false, &arena);
    for (size_t i = 0; i < endpoints.count; i += endpoints.items[i].listen->n_target_backend) {
        add_balancer_port(&nat, state, &endpoints.items[i], overlay);
    }
    add_listener_chains(state->listen, &nat, out);
    arena_clear(&arena);
}
