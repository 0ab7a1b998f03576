/* The base chains, and what they know of the networks and the members. The first rule or two of each chain decide
 * about the packets of an overlay's tunnel and of established connections. */
#include "isolation_private.h"

#include "server/agent/network/firewall/inbound.h"
#include "server/agent/network/firewall/nat_rules.h"
#include "server/agent/network/overlay/overlay.h"

#include <stdcountof.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

typedef Covey__Internal__V1__MemberPort MemberPort;

static const struct family {
    int number;
    const char *name, *word;
} families[] = {{AF_INET, "ipv4", "ip"}, {AF_INET6, "ipv6", "ip6"}};

static void add_element(struct buf *elements, const char *interface, const char *value)
{
    buf_puts(elements, elements->len > 0 ? ", " : "");
    if (interface != NULL) {
        buf_printf(elements, "\"%s\" . ", interface);
    }
    buf_puts(elements, value);
}

/* Frees the elements. */
static void add_set(const char *name, const char *type, struct buf *elements, struct buf *out)
{
    buf_printf(out, "  set %s { type %s;", name, type);
    if (elements->len > 0) {
        buf_printf(out, " elements = { %s };", elements->data);
    }
    buf_puts(out, " }\n");
    buf_free(elements);
}

static bool is_served(const struct network *network)
{
    return network->driver->manages_addresses && *network->hwaddr != '\0' && bridge__has_subnet(network);
}

static const char *bridge_hwaddr(const struct network *network)
{
    const char *configured = network__get(network, "bridge.hwaddr");
    return configured != NULL ? configured : network->hwaddr;
}

/* ---- the bridge table ---- */

/* The members of an overlay count as gateways: they get the replies of exposed ports, and apply their own rules. The
 * first hook precedes the learning of MAC addresses, and the translations of br_netfilter. */
static void add_bridge_hooks(const struct networks *all, struct buf *out)
{
    struct buf gateways = {0};
    for (const struct network *network = all->all; network != NULL; network = network->hh.next) {
        const struct overlay_state *state = network->driver == &overlay_driver ? network->driver_state : NULL;
        for (size_t i = 0; state != NULL && state->topology != NULL && i < state->topology->n_members; i++) {
            add_element(&gateways, NULL, state->topology->members[i]->hwaddr);
        }
        if (state == NULL && is_served(network)) {
            add_element(&gateways, NULL, bridge_hwaddr(network));
        }
    }
    add_set("macs_gateways", "ether_addr", &gateways, out);
    buf_puts(out, "  chain prerouting {\n    type filter hook prerouting priority filter; policy accept;\n"
                  "    iifname \"covey-*\" accept\n    iifname vmap @sent\n  }\n"
                  "  chain postrouting {\n    type filter hook postrouting priority 0; policy accept;\n"
                  "    oifname \"covey-*\" accept\n    oifname vmap @received\n    goto flooded\n  }\n");
}

/* ---- the inet table ---- */

static const char *member_address(const char *text, const struct family *family, char out[SUBNET_TEXT_MAX])
{
    struct subnet address;
    if (packet_address_parse(text, &address) != 0 || address.family != family->number) {
        return NULL;
    }
    subnet_text(&address, false, out);
    return out;
}

/* `member` is 0 for all. */
static struct buf list_member_addresses(const IsolationPolicy *policy, uint64_t member, const struct family *family)
{
    struct buf elements = {0};
    char text[SUBNET_TEXT_MAX];
    for (size_t i = 0; i < policy->n_members; i++) {
        const Covey__Internal__V1__MemberAddresses *one = policy->members[i];
        for (size_t k = 0; k < one->n_addresses && (member == 0 || member == one->member); k++) {
            if (member_address(one->addresses[k], family, text) != NULL) {
                add_element(&elements, NULL, text);
            }
        }
    }
    return elements;
}

static void add_port_rule(const MemberPort *port, const char *match, struct buf *out)
{
    buf_printf(out, "    %s", match);
    if (*port->protocol != '\0') {
        buf_printf(out, " %s dport ", str_eq(port->protocol, "udp") ? "udp" : "tcp");
        nft_add_ports(out, port->ports);
    }
    buf_puts(out, " accept\n");
}

static void add_exposed_port(const IsolationPolicy *policy, const MemberPort *port, const struct family *family,
                             struct buf *out)
{
    char text[SUBNET_TEXT_MAX];
    struct buf addresses =
        *port->address == '\0' ? list_member_addresses(policy, port->member, family) : (struct buf){0};
    if (member_address(port->address, family, text) != NULL) {
        add_element(&addresses, NULL, text);
    }
    if (addresses.len > 0) {
        char *match = xasprintf("%s daddr { %s }", family->word, addresses.data);
        add_port_rule(port, match, out);
        free(match);
    }
    buf_free(&addresses);
}

static void add_address_sets(const struct networks *all, const struct family *family, struct buf *out)
{
    struct buf services = {0}, members = list_member_addresses(all->isolation->policy, 0, family);
    char text[SUBNET_TEXT_MAX], name[32], type[32];
    for (const struct network *network = all->all; network != NULL; network = network->hh.next) {
        const char *own = family->number == AF_INET ? network->own_ipv4 : network->own_ipv6;
        struct subnet gateway;
        if (!is_served(network) || !network__subnet(network, family->name, &gateway)) {
            continue;
        }
        subnet_text(&gateway, false, text);
        add_element(&services, network->name, text);
        if (*own != '\0') {
            add_element(&services, network->name, own);
        }
    }
    snprintf(name, sizeof name, "services_%s", family->name);
    snprintf(type, sizeof type, "ifname . %s_addr", family->name);
    add_set(name, type, &services, out);
    snprintf(name, sizeof name, "members_%s", family->name);
    add_set(name, strrchr(type, ' ') + 1, &members, out);
}

static void add_input_chains(const IsolationPolicy *policy, struct buf *out)
{
    buf_puts(out, "  chain members {\n");
    for (size_t i = 0; i < policy->n_ports; i++) {
        add_exposed_port(policy, policy->ports[i], &families[0], out);
        add_exposed_port(policy, policy->ports[i], &families[1], out);
    }
    buf_printf(out,
               "    iifname . ether saddr vmap @senders\n  }\n"
               "  chain services {\n    meta l4proto { tcp, udp } th dport 53 accept\n"
               "    udp dport { 67, 547 } accept\n"
               "    icmp type echo-request accept\n    icmpv6 type echo-request accept\n  }\n"
               "  chain input {\n    type filter hook input priority filter; policy accept;\n"
               "    iifgroup != %d-%d accept\n    ct state established,related accept\n    ct status dnat accept\n"
               "    icmpv6 type { nd-router-solicit, nd-neighbor-solicit, nd-neighbor-advert, mld-listener-report,"
               " mld-listener-done, mld2-listener-report } accept\n    meta l4proto igmp accept\n"
               "    ip daddr 255.255.255.255 jump services\n    ip6 daddr { fe80::/10, ff02::1:2 } jump services\n"
               "    iifname . ip daddr @services_ipv4 jump services\n"
               "    iifname . ip6 daddr @services_ipv6 jump services\n",
               GROUP_PLAIN_BRIDGE, GROUP_EXEMPTING_BRIDGE);
    for (size_t i = 0; i < policy->n_ports; i++) {
        if (*policy->ports[i]->address == '\0' && policy->ports[i]->member == policy->recipient) {
            add_port_rule(policy->ports[i], "", out);
        }
    }
    buf_puts(out, "    goto members\n  }\n");
}

/* With br_netfilter, the hook also sees the frames between two ports, about which the bridge table has decided. */
static void add_forward_chain(const struct networks *all, struct buf *out)
{
    struct buf bridges = {0};
    for (const struct network *network = all->all; network != NULL; network = network->hh.next) {
        if (is_served(network)) {
            add_element(&bridges, network->name, bridge_hwaddr(network));
        }
    }
    add_set("bridges", "ifname . ether_addr", &bridges, out);
    buf_printf(out,
               "  chain forward {\n    type filter hook forward priority filter; policy accept;\n"
               "    ct state established,related accept\n    ct status dnat accept\n"
               "    iifname . ether daddr != @bridges accept\n"
               "    oifgroup %d-%d iifname . ether saddr vmap @senders\n"
               "    ip daddr @members_ipv4 goto members\n    ip6 daddr @members_ipv6 goto members\n  }\n",
               GROUP_BRIDGE, GROUP_EXEMPTING_BRIDGE);
}

/* With br_netfilter, the target of an exposed port would reply to a client on its own bridge directly, which looks like
 * a frame to another project. */
static void add_return_chain(const struct networks *all, struct buf *out)
{
    buf_puts(out, "  chain exposed {\n    type nat hook postrouting priority srcnat + 1; policy accept;\n"
                  "    ct status ! dnat accept\n");
    for (const struct network *network = all->all; network != NULL; network = network->hh.next) {
        for (const struct family *family = families; family < families + countof(families); family++) {
            struct subnet subnet;
            char text[SUBNET_TEXT_MAX];
            if (!is_served(network) || !network__subnet(network, family->name, &subnet)) {
                continue;
            }
            subnet_network(&subnet, &subnet);
            subnet_text(&subnet, true, text);
            for (const char *end = "sd"; *end != '\0'; end++) {
                buf_printf(out, "    oifname \"%s\" %s saddr %s %s %caddr @%s masquerade\n", network->name,
                           family->word, text, family->word, *end, family->name);
            }
        }
    }
    buf_puts(out, "  }\n");
}

char *isolation__format_hooks(const struct networks *all, enum isolation_table table)
{
    struct buf out = {0};
    if (table == TABLE_BRIDGE) {
        add_bridge_hooks(all, &out);
        return buf_take(&out);
    }
    add_address_sets(all, &families[0], &out);
    add_address_sets(all, &families[1], &out);
    add_input_chains(all->isolation->policy, &out);
    add_forward_chain(all, &out);
    add_return_chain(all, &out);
    return buf_take(&out);
}
