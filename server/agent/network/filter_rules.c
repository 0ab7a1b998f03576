/* See filter_rules.h. */
#include "filter_rules.h"
#include "nat_rules.h"
#include "server/agent/system/specs.h"
#include <arpa/inet.h>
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

static void add_verdict(struct buf *out, const char *network, const char *action, bool logged)
{
    if (logged) {
        buf_printf(out, " log prefix \"covey %s %s \"", network, action);
    }
    buf_printf(out, " %s\n", str_eq(action, "allow") ? "accept" : action);
}

/* `side`: iifname for what instances send, oifname for what is sent to them. */
static void add_rule(struct buf *out, const char *network, const char *side, const Rule *rule)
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
            buf_printf(out, "    %s \"%s\"%s", side, network, line.len > 0 ? line.data : "");
            add_protocol(out, rule);
            add_verdict(out, network, rule->action, str_eq(rule->state, "logged"));
        }
        buf_free(&line);
    }
}

static void add_defaults(struct buf *out, const char *network, const struct device_option *config, size_t count)
{
    static const struct {
        const char *side, *action, *logged;
    } defaults[] = {{"oifname", "security.acls.default.ingress.action", "security.acls.default.ingress.logged"},
                    {"iifname", "security.acls.default.egress.action", "security.acls.default.egress.logged"}};
    for (size_t i = 0; i < sizeof defaults / sizeof *defaults; i++) {
        buf_printf(out, "    %s \"%s\"", defaults[i].side, network);
        add_verdict(out, network, network_get(config, count, defaults[i].action),
                    network_get_bool(config, count, defaults[i].logged));
    }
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
    for (size_t i = 0; i < sizeof keys / sizeof *keys; i++) {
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
               "    udp sport . udp dport { 67 . 68, 547 . 546 } accept\n    jump acl\n  }\n"
               /* br_netfilter shows the frames between two ports of the bridge to the forward hook. */
               "  chain acl_bridged {\n    %s\n"
               "    udp sport . udp dport { 68 . 67, 67 . 68, 546 . 547, 547 . 546 } accept\n  }\n",
               discovery, target->accept_bridged ? "accept" : discovery);
    buf_printf(out,
               "  chain acl_input {\n    type filter hook input priority filter; policy accept;\n"
               "    iifname \"%s\" jump acl_to_host\n  }\n"
               "  chain acl_output {\n    type filter hook output priority filter; policy accept;\n"
               "    oifname \"%s\" jump acl_from_host\n  }\n"
               "  chain acl_forward {\n    type filter hook forward priority filter; policy accept;\n"
               "    iifname \"%s\" oifname \"%s\" jump acl_bridged\n"
               "    iifname \"%s\" jump acl\n    oifname \"%s\" jump acl\n  }\n",
               network, network, network, network, network, network);
}

void acl_chains(const struct acl_target *target, const Covey__Internal__V1__NetworkRules *rules, struct buf *out)
{
    const char *network = target->network;
    static const char *const actions[] = {"drop", "reject", "allow"}; /* in order of precedence */
    const char *names = network_get(target->config, target->count, "security.acls");
    char name[ACL_ITEM_BYTES];
    if (names == NULL) {
        return;
    }
    buf_puts(out, "  chain acl {\n    ct state established,related accept\n");
    for (size_t i = 0; i < sizeof actions / sizeof *actions; i++) {
        for (const char *at = names; config__next_item(&at, name, sizeof name);) {
            for (size_t k = 0; rules != NULL && k < rules->n_acls; k++) {
                const Covey__V1__NetworkAcl *acl = rules->acls[k];
                for (size_t r = 0; str_eq(acl->name, name) && r < acl->n_ingress + acl->n_egress; r++) {
                    const bool in = r < acl->n_ingress;
                    const Rule *rule = in ? acl->ingress[r] : acl->egress[r - acl->n_ingress];
                    if (str_eq(rule->action, actions[i])) {
                        add_rule(out, network, in ? "oifname" : "iifname", rule);
                    }
                }
            }
        }
    }
    add_defaults(out, network, target->config, target->count);
    buf_puts(out, "  }\n");
    add_hooks(out, target);
}

/* ---- forwards as chains ---- */

void forward_chains(const char *network, const Covey__Internal__V1__NetworkRules *rules, struct buf *out)
{
    struct nat_rules nat = {0};
    for (size_t i = 0; rules != NULL && i < rules->n_forwards; i++) {
        const Forward *forward = rules->forwards[i]->forward;
        if (!str_eq(rules->forwards[i]->network, network) || forward == NULL) {
            continue;
        }
        for (size_t k = 0; k < forward->n_ports; k++) {
            const Covey__V1__NetworkForwardPort *port = forward->ports[k];
            nat_rules_add(&nat, &(struct nat_mapping){.listen = forward->listen_address,
                                                      .target = port->target_address,
                                                      .protocol = port->protocol,
                                                      .listen_ports = port->listen_port,
                                                      .target_ports = port->target_port});
        }
        if (forward_default_target(forward) != NULL) {
            nat_rules_add(&nat, &(struct nat_mapping){.listen = forward->listen_address,
                                                      .target = forward_default_target(forward)});
        }
    }
    nat_rules_finish(&nat, out);
}

static void add_target(json_t *targets, const char *target)
{
    struct subnet address;
    char text[SUBNET_TEXT_MAX];
    if (target != NULL && packet_address_parse(target, &address) == 0) {
        subnet_text(&address, false, text);
        json_object_set_new(targets, text, json_true());
    }
}

json_t *forward_targets(const char *network, const Covey__Internal__V1__NetworkRules *rules)
{
    json_t *targets = json_object();
    for (size_t i = 0; rules != NULL && i < rules->n_forwards; i++) {
        const Forward *forward = rules->forwards[i]->forward;
        if (!str_eq(rules->forwards[i]->network, network) || forward == NULL) {
            continue;
        }
        add_target(targets, forward_default_target(forward));
        for (size_t k = 0; k < forward->n_ports; k++) {
            add_target(targets, forward->ports[k]->target_address);
        }
    }
    return targets;
}
