/* The nftables rules that an overlay needs in addition to those of a bridge; see overlay.h. */
#include "filter_rules.h"
#include "overlay.h"

#include "server/agent/system/link.h"

#include <stdlib.h>
#include <string.h>

static const char *family_word(const char *address)
{
    return strchr(address, ':') != NULL ? "ip6" : "ip";
}

static void add_element(struct buf *set, const char *element)
{
    buf_printf(set, "%s%s", set->len > 0 ? ", " : "", element);
}

/* VXLAN authenticates nobody. This member accepts the overlay's packets only from its peers, on the interface that
 * leads to them. It also forwards nothing to their tunnel port, because NAT would give it this member's address. */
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
    buf_puts(out, "  chain tunnel_packets {\n");
    if (peers.len > 0) {
        buf_printf(out, "    %s saddr { %s } %s daddr %s fib saddr . iif oif exists accept\n", ip, peers.data, ip,
                   local);
    }
    /* The VNI follows the UDP header and 32 bits of flags. A ct rule makes the kernel reassemble fragments first. */
    buf_printf(out,
               "    ct state invalid drop\n    drop\n  }\n"
               "  chain tunnel_input {\n    type filter hook input priority filter; policy accept;\n"
               "    udp dport %lld @th,96,24 %lld jump tunnel_packets\n  }\n",
               port, (long long)overlay__number(network, "overlay.id"));
    if (peers.len > 0) {
        buf_printf(out,
                   "  chain tunnel_forward {\n    type filter hook forward priority filter; policy accept;\n"
                   "    udp dport %lld %s daddr { %s } drop\n  }\n",
                   port, ip, peers.data);
    }
    buf_free(&peers);
}

static json_t *list_local_addresses(const struct overlay_state *state)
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

/* The reply to a forwarded connection must pass the member that translated it. A target on another member would send it
 * to its own gateway, and any target would reply to a client in the overlay directly. */
static void add_return_rules(const struct network *network, const char *family, const char *own, const json_t *targets,
                             const json_t *local, struct buf *out)
{
    struct subnet subnet;
    struct buf remote = {0};
    char text[SUBNET_TEXT_MAX];
    const char *ip = family_word(own);
    const char *target = NULL;
    const json_t *value = NULL;
    if (*own == '\0' || !network__subnet(network, family, &subnet)) {
        return;
    }
    json_object_foreach((json_t *)targets, target, value)
    {
        if (str_eq(family_word(target), ip) && json_object_get(local, target) == NULL) {
            add_element(&remote, target);
        }
    }
    subnet_network(&subnet, &subnet);
    subnet_text(&subnet, true, text);
    buf_printf(out, "    oifname \"%s\" ct status dnat %s saddr %s snat %s to %s\n", network->name, ip, text, ip, own);
    if (remote.len > 0) {
        buf_printf(out, "    oifname \"%s\" ct status dnat %s daddr { %s } snat %s to %s\n", network->name, ip,
                   remote.data, ip, own);
    }
    buf_free(&remote);
}

/* The caller frees the result. */
static char *build_inet_chains(const struct network *network)
{
    struct buf chains = {0};
    json_t *targets = forward_targets(network->name, network->all->rules);
    add_tunnel_chains(network, &chains);
    if (json_object_size(targets) > 0) {
        json_t *local = list_local_addresses(network->driver_state);
        buf_puts(&chains,
                 "  chain forwards_return {\n    type nat hook postrouting priority srcnat - 1; policy accept;\n");
        add_return_rules(network, "ipv4", network->own_ipv4, targets, local, &chains);
        add_return_rules(network, "ipv6", network->own_ipv6, targets, local, &chains);
        buf_puts(&chains, "  }\n");
        json_decref(local);
    }
    json_decref(targets);
    return buf_take(&chains);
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

/* Takes `chains`. */
static int install_firewall(const struct network *network, char *chains, struct error *err)
{
    struct overlay_state *state = network->driver_state;
    struct buf body = {0};
    struct buf script = {0};
    buf_puts(&body, chains);
    bridge__add_chains(network, &body);
    nft__add_table(&script, "inet", network->name, body.data);
    buf_free(&body);
    add_bridge_chains(network, &body);
    nft__add_table(&script, "bridge", network->name, body.data);
    buf_free(&body);
    if (nft__commit(&script, err) != STATUS_OK) {
        free(chains);
        return (int)err->code;
    }
    free(state->firewall);
    state->firewall = chains;
    return STATUS_OK;
}

int overlay__apply_firewall(const struct network *network, struct error *err)
{
    const struct overlay_state *state = network->driver_state;
    return state->topology != NULL ? install_firewall(network, build_inet_chains(network), err) : STATUS_OK;
}

int overlay__refresh_firewall(const struct network *network, struct error *err)
{
    const struct overlay_state *state = network->driver_state;
    char *chains = build_inet_chains(network);
    if (str_eq(chains, state->firewall)) {
        free(chains);
        return STATUS_OK;
    }
    return install_firewall(network, chains, err);
}
