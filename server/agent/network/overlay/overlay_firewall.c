/* The nftables rules that an overlay needs in addition to those of a bridge; see overlay.h. */
#include "overlay.h"
#include "server/agent/network/firewall/inbound.h"
#include "server/agent/system/link.h"

#include <stdcountof.h>
#include <string.h>

static const char *family_word(const char *address)
{
    return strchr(address, ':') != NULL ? "ip6" : "ip";
}

static void add_element(struct buf *set, const char *element)
{
    buf_printf(set, "%s%s", set->len > 0 ? ", " : "", element);
}

/* Anyone can forge a peer's address, so its packets must arrive on the interface that leads back to it, or on one that
 * the administrator trusts. */
static void add_peer_chain(const struct network *network, struct buf *out)
{
    char name[64];
    buf_puts(out, "  chain tunnel_peers {\n    fib saddr . iif oif exists accept\n");
    for (const char *at = network__get(network, "overlay.interfaces"); config__next_item(&at, name, sizeof name);) {
        link__resolve_name(name, sizeof name);
        buf_printf(out, "    iifname \"%s\" accept\n", name);
    }
    buf_puts(out, "    counter drop\n  }\n");
}

bool overlay__has_dropped_strays(const struct network *network)
{
    uint64_t count = 0;
    return nft__count_packets((struct nft_table){"inet", network->name}, "tunnel_peers", &count, ERROR_IGNORED) ==
               STATUS_OK &&
           count > 0;
}

/* VXLAN authenticates nobody, so this member accepts the overlay's packets only from its peers. It also forwards
 * nothing to their tunnel port, because NAT would give it this member's address. Nor does it forward the overlay's
 * header elsewhere: a member whose address or port it has not learned yet already trusts that address. */
static void add_tunnel_chains(const struct network *network, struct buf *out)
{
    const struct overlay_state *state = network->driver_state;
    const char *local = state->own->tunnel_address;
    const char *ip = family_word(local);
    const long long port = overlay__number(network, "overlay.port");
    struct buf peers = {0};
    if (*local == '\0') {
        return;
    }
    for (size_t i = 0; i < state->topology->n_members; i++) {
        if (overlay__is_peer(state, state->topology->members[i])) {
            add_element(&peers, state->topology->members[i]->tunnel_address);
        }
    }
    add_peer_chain(network, out);
    buf_puts(out, "  chain tunnel_packets {\n");
    if (peers.len > 0) {
        buf_printf(out, "    %s saddr { %s } %s daddr %s goto tunnel_peers\n", ip, peers.data, ip, local);
    }
    /* The VNI follows the UDP header and 32 bits of flags. A ct rule makes the kernel reassemble fragments first. */
    buf_printf(out,
               "    ct state invalid drop\n    drop\n  }\n"
               "  chain tunnel_input {\n    type filter hook input priority filter; policy accept;\n"
               "    udp dport %lld @th,96,24 %lld jump tunnel_packets\n  }\n",
               port, (long long)overlay__number(network, "overlay.id"));
    buf_printf(out,
               "  chain tunnel_forward {\n    type filter hook forward priority filter; policy accept;\n"
               "    meta l4proto udp @th,64,32 0x08000000 @th,96,24 %lld ",
               (long long)overlay__number(network, "overlay.id"));
    inbound__add_leaving_match(out);
    buf_puts(out, " drop\n");
    if (peers.len > 0) {
        buf_printf(out, "    udp dport %lld %s daddr { %s } drop\n", port, ip, peers.data);
    }
    buf_puts(out, "  }\n");
    buf_free(&peers);
}

json_t *overlay__list_local_addresses(const struct overlay_state *state)
{
    json_t *addresses = json_object();
    for (const struct known_nic *nic = state->nics; nic != NULL; nic = nic->hh.next) {
        if (nic->member == state->own->id) {
            json_object_set_new(addresses, nic->ipv4, json_true());
            json_object_set_new(addresses, nic->ipv6, json_true());
        }
    }
    return addresses;
}

/* Every member has the gateway's addresses and serves only its own instances, so the gateway's frames, DHCP and router
 * discovery do not enter the tunnel. */
static void add_bridge_chains(const struct network *network, struct buf *out)
{
    struct subnet gateway;
    char text[SUBNET_TEXT_MAX];
    char tunnel[IF_NAMESIZE];
    /* None of the rules concerns TCP, which carries most of the traffic. */
    buf_puts(out, "  chain local_only {\n    meta l4proto tcp accept\n");
    if (network__subnet(network, "ipv4", &gateway)) {
        subnet_text(&gateway, false, text);
        buf_printf(out, "    arp saddr ip %s drop\n    arp daddr ip %s drop\n    ip saddr %s drop\n", text, text, text);
        if (network__bool(network, "ipv4.dhcp")) {
            buf_puts(out, "    ether type ip udp dport { 67, 68 } drop\n");
        }
    }
    if (network__subnet(network, "ipv6", &gateway)) {
        char target[2 * sizeof gateway.address + 1];
        subnet_text(&gateway, false, text);
        hex_encode(gateway.address, sizeof gateway.address, target);
        buf_printf(out,
                   "    ip6 saddr %s drop\n    icmpv6 type { nd-router-solicit, nd-router-advert } drop\n"
                   "    icmpv6 type { nd-neighbor-solicit, nd-neighbor-advert } @th,64,128 0x%s drop\n",
                   text, target);
        if (network__bool(network, "ipv6.dhcp")) {
            buf_puts(out, "    ether type ip6 udp dport { 546, 547 } drop\n");
        }
    }
    overlay__tunnel_name(network, tunnel);
    buf_printf(out,
               "  }\n  chain tunnel_output {\n    type filter hook postrouting priority 0; policy accept;\n"
               "    oifname \"%s\" jump local_only\n  }\n",
               tunnel);
}

bool overlay__plan_firewall(const struct network *network, struct firewall_plan *out)
{
    static const char *const families[] = {"ipv4", "ipv6"};
    const struct overlay_state *state = network->driver_state;
    struct forward_overlay *overlay = &out->overlay;
    if (state->topology == NULL) {
        return false;
    }
    add_tunnel_chains(network, &out->inet);
    bridge__add_chains(network, &out->inet);
    add_bridge_chains(network, &out->bridge);
    if (rule_store_forwards(network->all->rules, network->name) == NULL) {
        return true;
    }
    *overlay = (struct forward_overlay){.network = network->name,
                                        .own_ipv4 = network->own_ipv4,
                                        .own_ipv6 = network->own_ipv6,
                                        .local_addresses = overlay__list_local_addresses(state)};
    for (size_t i = 0; i < countof(families); i++) {
        overlay->subnet_count += network__subnet(network, families[i], &overlay->subnets[overlay->subnet_count]);
    }
    return true;
}
