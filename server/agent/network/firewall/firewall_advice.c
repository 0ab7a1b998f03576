/* See firewall_advice.h. Each need is one or more kinds of packets, and an opening that lets them pass. */
#include "firewall_advice.h"

#include "server/agent/network/host_links.h"
#include "server/agent/system/sysfs.h"

#include <ctype.h>
#include <net/if.h>
#include <stdcountof.h>
#include <string.h>
#include <sys/socket.h>

enum { DNS_PORT = 53, DHCP_PORT = 67, DHCP_CLIENT_PORT = 68, DHCP6_PORT = 547, DHCP6_CLIENT_PORT = 546 };

/* A rule that accepts packets: by their interface, or else by their protocol and ports. */
struct opening {
    enum foreign_hook hook;
    const char *input, *output;
    const char *protocol;
    int first_port, last_port; /* 0 for ESP */
};

enum manager { MANAGER_UFW, MANAGER_FIREWALLD, MANAGER_DOCKER, MANAGER_IPTABLES, MANAGER_NFTABLES };

struct texts {
    const char **items;
    size_t count;
};

struct inquiry {
    struct firewall_survey *survey;
    struct arena *arena;
    struct texts firewalls, traffic, commands;
    const char *chain;
    bool needs_reload, is_temporary; /* the commands take effect after a reload; they do not outlast a reboot */
};

static void texts_add(struct texts *texts, const char *text, struct arena *arena)
{
    for (size_t i = 0; i < texts->count; i++) {
        if (str_eq(texts->items[i], text)) {
            return;
        }
    }
    texts->items = arena_grow(arena, (void *)texts->items, texts->count, sizeof *texts->items);
    texts->items[texts->count++] = text;
}

/* "a, b and c" */
static const char *texts_join(const struct texts *texts, const char *quote, struct arena *arena)
{
    const char *joined = "";
    for (size_t i = 0; i < texts->count; i++) {
        const char *separator = i + 1 == texts->count ? " and " : ", ";
        joined = arena_printf(arena, "%s%s%s%s%s", joined, i > 0 ? separator : "", quote, texts->items[i], quote);
    }
    return joined;
}

/* ---- commands ---- */

static enum manager manager_of(const struct foreign_firewall *rules, const struct foreign_chain *chain)
{
    const char *table = strchr(chain->table, ' ') + 1;
    const bool is_iptables = !str_prefix(chain->table, "inet ") &&
                             (str_eq(table, "filter") || str_eq(table, FOREIGN_LEGACY_TABLE)) &&
                             str_eq(chain->name, chain->hook == FOREIGN_INPUT ? "INPUT" : "FORWARD");
    if (str_eq(table, "firewalld") || foreign_firewall_find_chain(rules, chain, "INPUT_ZONES") != NULL) {
        return MANAGER_FIREWALLD;
    }
    if (!is_iptables) {
        return MANAGER_NFTABLES;
    }
    /* A disabled ufw leaves its other chains behind. */
    if (foreign_firewall_find_chain(rules, chain, "ufw-user-input") != NULL ||
        foreign_firewall_find_chain(rules, chain, "ufw6-user-input") != NULL) {
        return MANAGER_UFW;
    }
    return chain->hook == FOREIGN_FORWARD && foreign_firewall_find_chain(rules, chain, "DOCKER-USER") != NULL
               ? MANAGER_DOCKER
               : MANAGER_IPTABLES;
}

static const char *ports_text(const struct opening *opening, char dash, struct arena *arena)
{
    return opening->last_port > opening->first_port
               ? arena_printf(arena, "%d%c%d", opening->first_port, dash, opening->last_port)
               : arena_printf(arena, "%d", opening->first_port);
}

static const char *ufw_command(const struct opening *opening, struct arena *arena)
{
    if (opening->protocol == NULL) {
        return arena_printf(arena, "ufw %sallow %s on %s", opening->hook == FOREIGN_FORWARD ? "route " : "",
                            opening->input != NULL ? "in" : "out",
                            opening->input != NULL ? opening->input : opening->output);
    }
    return opening->first_port == 0
               ? arena_printf(arena, "ufw allow proto %s from any", opening->protocol)
               : arena_printf(arena, "ufw allow %s/%s", ports_text(opening, ':', arena), opening->protocol);
}

static const char *firewalld_command(const struct opening *opening, struct arena *arena)
{
    if (opening->protocol == NULL) {
        return arena_printf(arena, "firewall-cmd --permanent --zone=trusted --change-interface=%s",
                            opening->input != NULL ? opening->input : opening->output);
    }
    return opening->first_port == 0
               ? arena_printf(arena, "firewall-cmd --permanent --add-protocol=%s", opening->protocol)
               : arena_printf(arena, "firewall-cmd --permanent --add-port=%s/%s", ports_text(opening, '-', arena),
                              opening->protocol);
}

static const char *iptables_command(const struct foreign_chain *chain, const char *name, const struct opening *opening,
                                    struct arena *arena)
{
    const char *match = NULL;
    if (opening->protocol == NULL) {
        match = opening->input != NULL ? arena_printf(arena, "-i %s", opening->input)
                                       : arena_printf(arena, "-o %s", opening->output);
    } else if (opening->first_port == 0) {
        match = arena_printf(arena, "-p %s", opening->protocol);
    } else {
        match = arena_printf(arena, "-p %s --dport %s", opening->protocol, ports_text(opening, ':', arena));
    }
    return arena_printf(arena, "%s%s -I %s %s -j ACCEPT", str_prefix(chain->table, "ip6 ") ? "ip6tables" : "iptables",
                        strstr(chain->table, FOREIGN_LEGACY_TABLE) != NULL ? "-legacy" : "", name, match);
}

/* nft needs quotes around a name that could be a number or one of its keywords, few of which end in a digit. */
static const char *nft_interface(const char *name, struct arena *arena)
{
    const bool is_plain = isalpha((unsigned char)name[0]) && isdigit((unsigned char)name[strlen(name) - 1]) &&
                          !str_prefix(name, "ip") && !str_prefix(name, "icmp");
    return is_plain ? name : arena_printf(arena, "\\\"%s\\\"", name);
}

static const char *nft_command(const struct foreign_chain *chain, const struct opening *opening, struct arena *arena)
{
    const char *match = NULL;
    if (opening->protocol == NULL) {
        match = opening->input != NULL ? arena_printf(arena, "iifname %s", nft_interface(opening->input, arena))
                                       : arena_printf(arena, "oifname %s", nft_interface(opening->output, arena));
    } else if (opening->first_port == 0) {
        match = arena_printf(arena, "meta l4proto %s", opening->protocol);
    } else {
        match = arena_printf(arena, "%s dport %s", opening->protocol, ports_text(opening, '-', arena));
    }
    return arena_printf(arena, "nft insert rule %s %s %s accept", chain->table, chain->name, match);
}

static void add_remedy(struct inquiry *inquiry, const struct foreign_chain *chain, const struct opening *opening)
{
    struct arena *arena = inquiry->arena;
    const char *place = arena_printf(arena, "%s %s", chain->table, chain->name);
    const char *firewall = arena_printf(arena, "the chain '%s'", place), *command = NULL;
    const enum manager manager = manager_of(&inquiry->survey->rules, chain);
    switch (manager) {
    case MANAGER_UFW:
        firewall = "ufw";
        command = ufw_command(opening, arena);
        break;
    case MANAGER_FIREWALLD:
        firewall = "firewalld";
        command = firewalld_command(opening, arena);
        break;
    case MANAGER_DOCKER:
        firewall = "Docker's rules";
        command = iptables_command(chain, "DOCKER-USER", opening, arena);
        break;
    case MANAGER_IPTABLES:
        command = iptables_command(chain, chain->name, opening, arena);
        break;
    case MANAGER_NFTABLES:
        command = nft_command(chain, opening, arena);
        break;
    }
    inquiry->chain = inquiry->chain != NULL ? inquiry->chain : place;
    inquiry->needs_reload = inquiry->needs_reload || manager == MANAGER_FIREWALLD;
    inquiry->is_temporary = inquiry->is_temporary || (manager != MANAGER_FIREWALLD && manager != MANAGER_UFW);
    texts_add(&inquiry->firewalls, firewall, arena);
    texts_add(&inquiry->commands, command, arena);
}

/* ---- packets ---- */

/* Traffic that may take any of several interfaces is blocked only if it is blocked on all of them. */
struct traffic {
    const char *description;
    struct foreign_packet packet;
    struct texts uplinks; /* for the packet's interface that is NULL */
    struct opening opening;
};

static bool is_dropped(struct inquiry *inquiry, struct foreign_chain *chain, const struct traffic *traffic)
{
    struct foreign_packet packet = traffic->packet;
    struct arena scratch;
    bool drops = true;
    arena_init(&scratch);
    for (size_t i = 0; drops && (i == 0 || i < traffic->uplinks.count); i++) {
        if (i < traffic->uplinks.count) {
            *(traffic->packet.input == NULL ? &packet.input : &packet.output) = traffic->uplinks.items[i];
        }
        drops = foreign_chain_drops(&inquiry->survey->rules, chain, &packet, &scratch);
    }
    arena_clear(&scratch);
    return drops;
}

static bool examine(struct inquiry *inquiry, const struct traffic *traffic)
{
    const struct foreign_firewall *rules = &inquiry->survey->rules;
    bool found = false;
    for (size_t i = 0; i < rules->count; i++) {
        if (rules->chains[i].hook == traffic->packet.hook && is_dropped(inquiry, &rules->chains[i], traffic)) {
            texts_add(&inquiry->traffic, traffic->description, inquiry->arena);
            add_remedy(inquiry, &rules->chains[i], &traffic->opening);
            found = true;
        }
    }
    return found;
}

/* With `only_default`, those with a default route, if there are any. */
static struct texts list_uplinks(const struct inquiry *inquiry, const char *bridge, bool only_default)
{
    const struct uplinks *uplinks = &inquiry->survey->uplinks;
    struct texts all = {0}, routed = {0};
    for (size_t i = 0; i < uplinks->count; i++) {
        const struct uplink *one = &uplinks->items[i];
        if (str_eq(one->name, bridge)) {
            continue;
        }
        texts_add(&all, one->name, inquiry->arena);
        if (one->has_default_route) {
            texts_add(&routed, one->name, inquiry->arena);
        }
    }
    return only_default && routed.count > 0 ? routed : all;
}

/* ---- a bridge ---- */

static struct subnet known_address(const char *text)
{
    struct subnet address = {0};
    if (str_empty(text) || (subnet_parse(text, &address) != 0 && address_parse(text, &address) != 0)) {
        return (struct subnet){0};
    }
    return address;
}

static void examine_services(struct inquiry *inquiry, const char *bridge, const struct bridge_needs *needs, bool ipv6)
{
    const struct opening opening = {.hook = FOREIGN_INPUT, .input = bridge};
    const struct foreign_packet common = {.hook = FOREIGN_INPUT, .ipv6 = ipv6, .input = bridge, .protocol = "udp"};
    if (needs->dhcp) {
        struct traffic dhcp = {"DHCP requests", common, .opening = opening};
        dhcp.packet.source_port = ipv6 ? DHCP6_CLIENT_PORT : DHCP_CLIENT_PORT;
        dhcp.packet.destination_port = ipv6 ? DHCP6_PORT : DHCP_PORT;
        dhcp.packet.source = known_address(ipv6 ? "fe80::/64" : "0.0.0.0");
        dhcp.packet.destination = known_address(ipv6 ? "ff02::1:2" : "255.255.255.255");
        dhcp.packet.is_multicast = true;
        examine(inquiry, &dhcp);
    }
    if (needs->dns) {
        struct traffic dns = {"DNS queries", common, .opening = opening};
        dns.packet.destination_port = DNS_PORT;
        dns.packet.source = dns.packet.destination = needs->gateway;
        dns.packet.destination.prefix = ipv6 ? 128 : 32;
        examine(inquiry, &dns);
    }
}

static void examine_forwarding(struct inquiry *inquiry, const char *bridge, const struct bridge_needs *needs, bool ipv6)
{
    const struct opening from = {.hook = FOREIGN_FORWARD, .input = bridge};
    const struct opening to = {.hook = FOREIGN_FORWARD, .output = bridge};
    const struct foreign_packet leaving = {
        .hook = FOREIGN_FORWARD, .ipv6 = ipv6, .input = bridge, .source = needs->gateway};
    const struct foreign_packet entering = {
        .hook = FOREIGN_FORWARD, .ipv6 = ipv6, .output = bridge, .destination = needs->gateway};
    if (needs->outgoing) {
        const struct texts uplinks = list_uplinks(inquiry, bridge, true);
        struct traffic replies = {"outgoing connections", entering, uplinks, to};
        replies.packet.is_reply = true;
        examine(inquiry, &(struct traffic){replies.description, leaving, uplinks, from});
        examine(inquiry, &replies);
    }
    if (needs->neighbors) {
        struct traffic bridged = {"bridged traffic", leaving, .opening = from};
        bridged.packet.output = bridge;
        bridged.packet.destination = needs->gateway;
        examine(inquiry, &bridged);
    }
    if (needs->published) {
        const struct texts uplinks = list_uplinks(inquiry, bridge, false);
        struct traffic requests = {"connections to published addresses", entering, uplinks, to};
        struct traffic replies = {requests.description, leaving, uplinks, from};
        requests.packet.is_translated = replies.packet.is_translated = replies.packet.is_reply = true;
        examine(inquiry, &requests);
        examine(inquiry, &replies);
    }
}

/* ---- the ports of this host ---- */

/* The interface that has the address. One on the loopback or a dummy interface is reached through the others. */
static struct texts find_entrances(const struct inquiry *inquiry, const struct subnet *own)
{
    const struct texts all = list_uplinks(inquiry, NULL, false);
    char name[IF_NAMESIZE];
    if (own->family == 0 || if_indextoname(host_links_find_owner(own), name) == NULL || str_eq(name, "lo") ||
        sysfs_number("", 1, "/sys/class/net/%s/statistics/rx_packets", name) == 0) {
        return all;
    }
    struct texts owner = {0};
    texts_add(&owner, arena_strdup(inquiry->arena, name), inquiry->arena);
    return owner;
}

/* `traffic` has all but the source. One peer that cannot connect is enough. Only a tunnel has a fixed source; other
 * traffic may come from any address of the peer's subnet. */
static void examine_peers(struct inquiry *inquiry, const struct firewall_needs *needs, struct traffic traffic)
{
    const bool has_exact_source =
        str_eq(traffic.packet.protocol, "esp") ||
        (str_eq(traffic.packet.protocol, "udp") && traffic.packet.destination_port == needs->tunnel_port);
    bool has_peer = false;
    for (size_t i = 0; i < needs->peer_count; i++) {
        traffic.packet.source = known_address(needs->peers[i]);
        if (traffic.packet.source.family != (traffic.packet.ipv6 ? AF_INET6 : AF_INET)) {
            continue;
        }
        has_peer = true;
        if (!has_exact_source) {
            traffic.packet.source.prefix = traffic.packet.ipv6 ? 64 : 24;
        }
        if (examine(inquiry, &traffic)) {
            return;
        }
    }
    if (!has_peer) {
        traffic.packet.source = (struct subnet){0};
        examine(inquiry, &traffic);
    }
}

static void examine_ports(struct inquiry *inquiry, const struct firewall_needs *needs)
{
    const struct {
        bool is_needed;
        const char *user, *protocol;
        int first, last;
    } ports[] = {
        {needs->member_port != 0, "the members", "tcp", needs->member_port},
        {needs->tunnel_port != 0, "the overlay", "udp", needs->tunnel_port},
        {needs->encrypted, "the overlay", "esp"},
        {needs->session_port != 0, "cluster form", "tcp", needs->session_port},
        {needs->discovery_port != 0, "cluster form", "udp", needs->discovery_port},
        {needs->ceph, "Ceph", "tcp", 3300},
        {needs->ceph, "Ceph", "tcp", 6789},
        {needs->ceph, "Ceph", "tcp", 6800, 7568},
    };
    struct arena *arena = inquiry->arena;
    const struct subnet own = known_address(needs->address);
    if (own.family != 0 && (str_prefix(needs->address, "127.") || str_eq(needs->address, "::1"))) {
        return;
    }
    struct traffic traffic = {.packet = {.hook = FOREIGN_INPUT, .ipv6 = own.family == AF_INET6, .destination = own},
                              .uplinks = find_entrances(inquiry, &own)};
    for (size_t i = 0; i < countof(ports); i++) {
        if (!ports[i].is_needed) {
            continue;
        }
        traffic.opening = (struct opening){.hook = FOREIGN_INPUT,
                                           .protocol = ports[i].protocol,
                                           .first_port = ports[i].first,
                                           .last_port = ports[i].last};
        traffic.packet.protocol = ports[i].protocol;
        traffic.packet.destination_port = ports[i].first;
        traffic.description =
            ports[i].first == 0
                ? arena_printf(arena, "ESP (%s)", ports[i].user)
                : arena_printf(arena, "%s port %s (%s)", str_eq(ports[i].protocol, "tcp") ? "TCP" : "UDP",
                               ports_text(&traffic.opening, '-', arena), ports[i].user);
        examine_peers(inquiry, needs, traffic);
    }
}

/* ---- the advice ---- */

int firewall_survey_read(struct firewall_survey *out, struct arena *arena, struct error *err)
{
    if (foreign_firewall_read(&out->rules, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    return out->rules.count > 0 ? uplinks_read(&out->uplinks, arena, err) : STATUS_OK;
}

bool firewall_advise(struct firewall_survey *survey, const struct firewall_needs *needs, struct firewall_advice *out,
                     struct arena *arena)
{
    struct inquiry inquiry = {.survey = survey, .arena = arena};
    if (survey->rules.count == 0) {
        return false;
    }
    examine_ports(&inquiry, needs);
    const size_t port_count = inquiry.traffic.count;
    for (size_t i = 0; needs->bridge != NULL && i < 2; i++) {
        examine_services(&inquiry, needs->bridge, &needs->families[i], i == 1);
        examine_forwarding(&inquiry, needs->bridge, &needs->families[i], i == 1);
    }
    if (inquiry.commands.count == 0) {
        return false;
    }
    if (inquiry.needs_reload) {
        texts_add(&inquiry.commands, "firewall-cmd --reload", arena);
    }
    out->chain = inquiry.chain;
    out->cause = arena_printf(arena, "The host's firewall (%s) blocks %s%s.", texts_join(&inquiry.firewalls, "", arena),
                              texts_join(&inquiry.traffic, "", arena),
                              inquiry.traffic.count > port_count ? arena_printf(arena, " on %s", needs->bridge) : "");
    out->fix = arena_printf(arena, "Run %s on that host.%s", texts_join(&inquiry.commands, "\"", arena),
                            inquiry.is_temporary ? " Also add the rules to those that the host loads at boot." : "");
    return true;
}

const char *firewall_advice_text(const struct firewall_needs *needs, struct arena *arena)
{
    struct firewall_survey survey = {0};
    struct firewall_advice advice;
    if (firewall_survey_read(&survey, arena, ERROR_IGNORED) != STATUS_OK ||
        !firewall_advise(&survey, needs, &advice, arena)) {
        return "";
    }
    return arena_printf(arena, "%s %s", advice.cause, advice.fix);
}

bool bridged_frames_are_filtered(bool ipv6)
{
    return sysfs_number("", 0, "/proc/sys/net/bridge/bridge-nf-call-%s", ipv6 ? "ip6tables" : "iptables") == 1;
}
