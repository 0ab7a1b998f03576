/* See nic_acl_rules.h. The key of each set has the instance's side first, so both directions find the same element. */
#include "nic_acl_rules.h"

#include "filter_rules.h"
#include "server/agent/network/backends/backend_probes.h"
#include "server/model/syntax.h"

#include <stdcountof.h>
#include <sys/socket.h>

/* How long an idle connection is remembered. The long time is for open TCP connections, and is the kernel's own. */
#define BRIEF "2m"
#define LONG "5d"

/* A rejected packet and its answer return to the interface; see docs/design/nic-acls.md. No bridge forwards a frame
 * with one of these addresses, and no instance reads this type of frame. Marks do not leave an instance. */
#define REJECTED_DESTINATION "01:80:c2:00:00:01"
#define REJECTED_TYPE "0x88b5"
#define REJECTED_MARK "0x407e0002"
#define ANSWER_SOURCE "00:00:00:00:00:00"
#define ANSWER_MARK "0x407e0003"
#define RETURN_CHAIN "returned"

enum {
    SET_ELEMENTS_MAX = 262144, /* beyond it, the replies of new connections pass only if a rule allows them */
    LOG_LINES_PER_SECOND = 20, /* for the default action, which a restricted project may have logged */
    HOOK_PRIORITY = 10,        /* after the NIC's filters against spoofing */
    RETURN_PRIORITY = -10,     /* before them */
};

static const struct family {
    int number;
    const char *digit, *ip, *address_type, *icmp;
    const char *first_fragment, *later_fragment;
    const char *errors; /* the types of ICMP */
} families[] = {
    {AF_INET, "4", "ip", "ipv4_addr", "icmp", "ip frag-off & 0x2000 != 0", "ip frag-off & 0x1fff != 0",
     "destination-unreachable, time-exceeded, parameter-problem"},
    {AF_INET6, "6", "ip6", "ipv6_addr", "icmpv6", "frag more-fragments 1", "frag frag-off != 0",
     "destination-unreachable, packet-too-big, time-exceeded, parameter-problem"},
};
enum { FAMILIES = countof(families) };

static const struct direction {
    const char *name, *hook;
    const char *own, *other; /* "s" or "d", as in saddr and dport */
} directions[NIC_DIRECTION_COUNT] = {
    [NIC_EGRESS] = {"sent", "ingress", "s", "d"}, [NIC_INGRESS] = {"received", "egress", "d", "s"}};

/* The keys of a packet in the sets. */
struct keys {
    const char *peer, *protocol, *flow;
};

static struct keys keys_for(const struct direction *way, const struct family *family, struct arena *arena)
{
    struct keys keys = {0};
    keys.peer = arena_printf(arena, "%s %saddr . %s %saddr", family->ip, way->own, family->ip, way->other);
    keys.protocol = arena_printf(arena, "%s . meta l4proto", keys.peer);
    keys.flow = arena_printf(arena, "%s . th %sport . th %sport", keys.protocol, way->own, way->other);
    return keys;
}

/* ---- connections ---- */

static void add_sets(const struct family *family, struct buf *out)
{
    static const struct {
        const char *name, *rest_of_key;
    } sets[] = {{"flows", " . inet_proto . inet_service . inet_service"},   /* of TCP and UDP */
                {"closing", " . inet_proto . inet_service . inet_service"}, /* the flows that have had a FIN or RST */
                {"portless", " . inet_proto"},                              /* pings and other protocols */
                {"peers", ""}};                                             /* for fragments and ICMP errors */
    for (size_t i = 0; i < countof(sets); i++) {
        buf_printf(out,
                   "  set %s%s { type %s . %s%s; flags dynamic, timeout; timeout " BRIEF
                   "; gc-interval 15s; size %d; }\n",
                   sets[i].name, family->digit, family->address_type, family->address_type, sets[i].rest_of_key,
                   SET_ELEMENTS_MAX);
    }
}

/* Passes the packets of known connections, and sends the others to the rules. The first packet of a TCP connection and
 * each echo request always meet the rules. */
static void add_lookup_chain(const struct direction *way, const struct family *family, struct keys keys,
                             struct buf *out)
{
    const char *name = way->name, *digit = family->digit;
    buf_printf(out, "  chain %s%s {\n", name, digit);
    buf_printf(out, "    %s %s @peers%s accept\n", family->later_fragment, keys.peer, digit);
    buf_printf(out, "    %s drop\n", family->later_fragment);
    buf_printf(out, "    tcp flags & (syn | ack) == syn goto %s_rules\n", name);
    buf_printf(out, "    meta l4proto { tcp, udp } %s @flows%s goto %s_known%s\n", keys.flow, digit, name, digit);
    buf_printf(out, "    meta l4proto != { tcp, udp, icmp, ipv6-icmp } %s @portless%s goto %s_allow%s\n", keys.protocol,
               digit, name, digit);
    buf_printf(out, "    %s type echo-reply %s @portless%s goto %s_allow%s\n", family->icmp, keys.protocol, digit, name,
               digit);
    if (way == &directions[NIC_EGRESS]) {
        buf_printf(out, "    %s type { %s } %s @peers%s accept\n", family->icmp, family->errors, keys.peer, digit);
    } else { /* Any router may send one, and the instance compares it with its own connections. */
        buf_printf(out, "    %s type { %s } accept\n", family->icmp, family->errors);
    }
    buf_printf(out, "    goto %s_rules\n  }\n", name);
}

static void add_known_chain(const struct direction *way, const struct family *family, struct keys keys, struct buf *out)
{
    const char *digit = family->digit;
    buf_printf(out, "  chain %s_known%s {\n", way->name, digit);
    buf_printf(out, "    %s update @peers%s { %s }\n", family->first_fragment, digit, keys.peer);
    buf_printf(
        out, "    tcp flags & (syn | fin | rst) == 0 %s != @closing%s update @flows%s { %s timeout " LONG " } accept\n",
        keys.flow, digit, digit, keys.flow);
    buf_printf(out, "    tcp flags & syn == 0 update @closing%s { %s }\n", digit, keys.flow);
    buf_printf(out, "    update @flows%s { %s timeout " BRIEF " }\n    accept\n  }\n", digit, keys.flow);
}

/* A rule ends if its set is full, so the verdict is a rule of its own. */
static void add_allow_chain(const struct direction *way, const struct family *family, struct keys keys, struct buf *out)
{
    const char *digit = family->digit;
    buf_printf(out, "  chain %s_allow%s {\n", way->name, digit);
    buf_printf(out, "    update @peers%s { %s }\n", digit, keys.peer);
    buf_printf(out, "    tcp flags & syn != 0 delete @closing%s { %s }\n", digit, keys.flow);
    buf_printf(out, "    meta l4proto { tcp, udp } update @flows%s { %s timeout " BRIEF " }\n", digit, keys.flow);
    buf_printf(out, "    meta l4proto != { tcp, udp } update @portless%s { %s }\n    accept\n  }\n", digit,
               keys.protocol);
}

/* ---- what an instance needs whatever its ACLs say ---- */

/* Returns the addresses of one family as the elements of a set; "" if there are none. */
static const char *addresses_of(const char *list, int family, struct arena *arena)
{
    const char *found = "";
    char item[ACL_ITEM_BYTES];
    char text[ACL_ITEM_BYTES];
    while (config__next_item(&list, item, sizeof item)) {
        if (acl_subject_text(item, text) == family) {
            found = arena_printf(arena, "%s%s%s", found, *found != '\0' ? ", " : "", text);
        }
    }
    return found;
}

/* The exceptions name their destinations, so that none is a way to other hosts. */
static void add_sent_services(const struct nic_acl_target *target, struct arena *arena, struct buf *out)
{
    static const char dns[] = "meta l4proto { tcp, udp } th dport 53 goto sent_allow";
    const char *dhcp = addresses_of(target->dhcp_servers, AF_INET, arena);
    const char *on_link = target->ipv6_subnet != NULL
                              ? arena_printf(arena, "ip6 daddr { fe80::/10, ff02::/16, %s } ", target->ipv6_subnet)
                              : "";
    buf_printf(out,
               "    %sicmpv6 type { nd-router-solicit, nd-neighbor-solicit, nd-neighbor-advert } accept\n"
               "    ip6 daddr ff00::/8 icmpv6 type { mld-listener-report, mld-listener-done, mld2-listener-report }"
               " accept\n"
               "    ip daddr 224.0.0.0/4 meta l4proto igmp accept\n"
               "    ip daddr { 255.255.255.255%s%s } udp sport 68 udp dport 67 accept\n"
               "    ip6 daddr { ff02::1:2, fe80::/10 } udp sport 546 udp dport 547 accept\n",
               on_link, *dhcp != '\0' ? ", " : "", dhcp);
    for (size_t i = 0; i < FAMILIES; i++) {
        const char *servers = addresses_of(target->dns_servers, families[i].number, arena);
        if (*servers != '\0') {
            buf_printf(out, "    %s daddr { %s } %s\n", families[i].ip, servers, dns);
        }
    }
    if (target->ipv6_subnet != NULL && target->bridge_hwaddr != NULL) { /* Router advertisements name this address. */
        buf_printf(out, "    ether daddr %s ip6 daddr fe80::/10 %s\n", target->bridge_hwaddr, dns);
    }
}

static void add_received_services(const struct nic_acl_target *target, struct arena *arena, struct buf *out)
{
    const char *dhcp = addresses_of(target->dhcp_servers, AF_INET, arena);
    buf_printf(out,
               "    icmpv6 type { nd-router-advert, nd-neighbor-solicit, nd-neighbor-advert, mld-listener-query }"
               " accept\n"
               "    ip daddr 224.0.0.0/4 meta l4proto igmp accept\n"
               "    %s udp sport 67 udp dport 68 accept\n"
               "    ip6 saddr fe80::/10 udp sport 547 udp dport 546 accept\n"
               "    meta priority %x:%x goto received_allow\n",
               *dhcp != '\0' ? arena_printf(arena, "ip saddr { %s }", dhcp) : "meta protocol ip",
               BACKEND_PROBE_PRIORITY >> 16, BACKEND_PROBE_PRIORITY & 0xffff);
}

/* ---- rejections ---- */

void nic_acl_return_filters(const char *interface, struct buf *out)
{
    static const char *const matches[] = {"dst " REJECTED_DESTINATION, "src " ANSWER_SOURCE};
    buf_printf(out, "qdisc replace dev %s clsact\n", interface);
    for (size_t i = 0; i < countof(matches); i++) {
        buf_printf(out,
                   "filter replace dev %s egress pref 1 protocol all handle 800::%zu u32 match ether %s"
                   " action mirred ingress redirect dev %s\n",
                   interface, i + 1, matches[i], interface);
    }
}

/* After a live move, a connection is unknown until its next packet that the rules allow. A rejection would end it. */
static void add_reject_chains(const struct nic_acl_target *target, struct buf *out)
{
    static const char spare_connections[] = "    tcp flags & syn == 0 drop\n";
    const char *own = target->hwaddr;
    if (own == NULL) {
        buf_printf(out, "  chain sent_reject {\n%s    reject\n  }\n", spare_connections);
        buf_puts(out, "  chain received_reject {\n    drop\n  }\n");
        return;
    }
    /* The answer to a frame for the instance's own address would leave the instance. */
    buf_printf(out, "  chain sent_reject {\n%s    ether daddr %s drop\n    reject\n  }\n", spare_connections, own);
    /* A bridge floods frames for unknown addresses, and those are not this instance's to answer. */
    buf_printf(out,
               "  chain received_reject {\n%s    ether daddr %s ether saddr != %s meta mark set " REJECTED_MARK
               " ether daddr set " REJECTED_DESTINATION " @ll,96,16 set " REJECTED_TYPE " accept\n    drop\n  }\n",
               spare_connections, own, own);
    buf_printf(out,
               "  chain " RETURN_CHAIN " { type filter hook ingress device \"%s\" priority %d; policy accept;\n"
               "    meta mark " REJECTED_MARK " meta protocol ip @ll,96,16 set 0x0800\n"
               "    meta mark " REJECTED_MARK " meta protocol ip6 @ll,96,16 set 0x86dd\n"
               "    meta mark " REJECTED_MARK " ether daddr set %s reject\n"
               "    meta mark " ANSWER_MARK " ether saddr set %s meta pkttype set other\n  }\n",
               target->interface, RETURN_PRIORITY, own, own);
}

/* The rule that takes the kernel's answer past the ACLs. Only a new packet has the type `host`, so an answer that the
 * bridge sends back does not circle. */
static const char *answer_rule(const struct nic_acl_target *target, enum nic_direction direction, struct arena *arena)
{
    if (target->hwaddr == NULL) {
        return "";
    }
    if (direction == NIC_EGRESS) {
        return "    meta mark " ANSWER_MARK " meta mark set 0 accept\n";
    }
    return arena_printf(arena,
                        "    ether saddr %s ether daddr != %s meta pkttype host meta l4proto { icmp, ipv6-icmp }"
                        " meta mark set " ANSWER_MARK " ether saddr set " ANSWER_SOURCE " accept\n",
                        target->hwaddr, target->hwaddr);
}

/* ---- the ACLs ---- */

static void add_rule_chains(const struct nic_acl_target *target, enum nic_direction direction, struct arena *arena,
                            struct buf *out)
{
    const char *name = directions[direction].name;
    const struct nic_acl_default *fallback = &target->defaults[direction];
    const struct acl_verdicts verdicts = {.label = target->interface,
                                          .allow = arena_printf(arena, "goto %s_allow", name),
                                          .reject = arena_printf(arena, "goto %s_reject", name)};
    buf_printf(out, "  chain %s_allow {\n    meta protocol ip goto %s_allow4\n    goto %s_allow6\n  }\n", name, name,
               name);
    buf_printf(out, "  chain %s_rules {\n", name);
    (direction == NIC_EGRESS ? add_sent_services : add_received_services)(target, arena, out);
    acl_rules_add(target->acls, target->acl_count, direction == NIC_INGRESS, &verdicts, out);
    if (fallback->logged) {
        buf_printf(out, "    limit rate %d/second burst %d packets log prefix \"covey %s %s \"\n", LOG_LINES_PER_SECOND,
                   LOG_LINES_PER_SECOND, target->interface, fallback->action);
    }
    buf_printf(out, "    %s\n  }\n", acl_verdict(&verdicts, fallback->action));
}

static void add_direction(const struct nic_acl_target *target, enum nic_direction direction, struct arena *arena,
                          struct buf *out)
{
    const struct direction *way = &directions[direction];
    add_rule_chains(target, direction, arena, out);
    for (size_t i = 0; i < FAMILIES; i++) {
        const struct keys keys = keys_for(way, &families[i], arena);
        add_allow_chain(way, &families[i], keys, out);
        add_known_chain(way, &families[i], keys, out);
        add_lookup_chain(way, &families[i], keys, out);
    }
    /* After a live move, QEMU tells the switches where the machine is with broadcasts of RARP. */
    const char *announcement =
        direction == NIC_EGRESS ? "    meta protocol 0x8035 ether daddr ff:ff:ff:ff:ff:ff accept\n" : "";
    buf_printf(out,
               "  chain %s { type filter hook %s device \"%s\" priority %d; policy drop;\n"
               "%s    meta protocol vmap { ip : goto %s4, ip6 : goto %s6, arp : accept }\n%s  }\n",
               way->name, way->hook, target->interface, HOOK_PRIORITY, answer_rule(target, direction, arena), way->name,
               way->name, announcement);
}

void nic_acl_script(const struct nic_acl_target *target, struct buf *out)
{
    struct arena arena;
    arena_init(&arena);
    const char *table = arena_printf(&arena, "netdev covey_" NIC_ACL_TABLE_PREFIX "%s", target->interface);
    /* Flushing leaves the sets alone. The hooks are created again, because they may belong to an earlier interface of
     * this name. Adding a chain first lets its deletion succeed if it does not exist. */
    buf_printf(out, "add table %s\nflush table %s\n", table, table);
    for (size_t i = 0; i < NIC_DIRECTION_COUNT; i++) {
        buf_printf(out, "add chain %s %s\ndelete chain %s %s\n", table, directions[i].name, table, directions[i].name);
    }
    buf_printf(out, "add chain %s " RETURN_CHAIN "\ndelete chain %s " RETURN_CHAIN "\n", table, table);
    buf_printf(out, "table %s {\n", table);
    for (size_t i = 0; i < FAMILIES; i++) {
        add_sets(&families[i], out);
    }
    add_reject_chains(target, out);
    add_direction(target, NIC_EGRESS, &arena, out);
    add_direction(target, NIC_INGRESS, &arena, out);
    buf_puts(out, "}\n");
    arena_clear(&arena);
}
