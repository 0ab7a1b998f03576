/* The chains and set elements of NICs and their projects. A NIC's part depends on no other NIC, so a patch can add it
 * alone. Pure. */
#include "isolation_private.h"

#include "proto/core/cleanup.h"
#include "server/agent/network/ip_addresses.h"
#include "server/model/networks/acl_rules.h"

#include <net/if.h>
#include <stdcountof.h>
#include <stdio.h>
#include <string.h>
#include <sys/socket.h>

#define IS_UNICAST "ether daddr & 01:00:00:00:00:00 == 00:00:00:00:00:00"

enum { LABEL_DIGITS = 24, MAC_BYTES = 6, PADDED_MAC_BYTES = 8 };

/* The first word of a set's name selects its type. */
static const struct set_kind {
    const char *prefix, *type;
} set_kinds[] = {{"sent", "ifname : verdict"},
                 {"received", "ifname : verdict"},
                 {"senders", "ifname . ether_addr : verdict"},
                 {"macs", "ether_addr"},
                 {"ipv4", "ipv4_addr"},
                 {"ipv6", "ipv6_addr"}};

/* The bridge table knows a project on one network, and the other table on all. */
static const char *label_of(const IsolatedNic *nic, enum isolation_table table, struct arena *arena)
{
    char digest[65];
    const char *text = arena_printf(arena, "%s/%s", nic->project, table == TABLE_BRIDGE ? nic->network : "");
    sha256_hex(text, strlen(text), digest);
    return arena_strndup(arena, digest, LABEL_DIGITS);
}

static const char *word_of(const struct subnet *subnet)
{
    return subnet->family == AF_INET ? "ip" : "ip6";
}

/* ---- elements ---- */

static struct nic_element element_of(enum isolation_table table, const char *set, const char *key, const void *bytes,
                                     size_t size)
{
    struct nic_element element = {.table = table, .key = key, .branch.key_bytes = size};
    snprintf(element.branch.map, sizeof element.branch.map, "%s", set);
    memcpy(element.branch.key, bytes, size);
    return element;
}

/* The element leads to a chain of the port's own. */
static struct nic_element port_element(const char *map, const char *port, struct arena *arena)
{
    char name[IF_NAMESIZE] = "";
    snprintf(name, sizeof name, "%s", port);
    struct nic_element element = element_of(TABLE_BRIDGE, map, arena_printf(arena, "\"%s\"", port), name, sizeof name);
    element.target = arena_printf(arena, "%s_%s", map, port);
    snprintf(element.branch.chain, sizeof element.branch.chain, "%s", element.target);
    return element;
}

static struct nic_element sender_element(const IsolatedNic *nic, struct arena *arena)
{
    uint8_t bytes[IF_NAMESIZE + PADDED_MAC_BYTES] = {0};
    memcpy(bytes, nic->network, strnlen(nic->network, IF_NAMESIZE - 1));
    hwaddr_parse(nic->hwaddr, bytes + IF_NAMESIZE);
    struct nic_element element = element_of(
        TABLE_INET, "senders", arena_printf(arena, "\"%s\" . %s", nic->network, nic->hwaddr), bytes, sizeof bytes);
    element.target = arena_printf(arena, "project_%s", label_of(nic, TABLE_INET, arena));
    return element;
}

size_t isolation__list_elements(const IsolatedNic *nic, struct arena *arena, struct nic_element out[NIC_ELEMENTS_MAX])
{
    const char *const addresses[] = {nic->ipv4, nic->ipv6};
    const char *hwaddr = arena_strdup(arena, nic->hwaddr);
    uint8_t mac[MAC_BYTES];
    size_t count = 0;
    hwaddr_parse(hwaddr, mac);
    out[count++] = element_of(TABLE_BRIDGE, arena_printf(arena, "macs_%s", label_of(nic, TABLE_BRIDGE, arena)), hwaddr,
                              mac, sizeof mac);
    for (size_t i = 0; i < countof(addresses); i++) {
        struct subnet address;
        if (address_parse(addresses[i], &address) != 0) {
            continue;
        }
        char *text = arena_alloc(arena, SUBNET_TEXT_MAX);
        const char *family = address.family == AF_INET ? "ipv4" : "ipv6";
        subnet_text(&address, false, text);
        out[count++] = element_of(TABLE_INET, arena_printf(arena, "%s_%s", family, label_of(nic, TABLE_INET, arena)),
                                  text, address.address, address.prefix / 8);
        out[count++] = element_of(TABLE_INET, family, text, address.address, address.prefix / 8);
    }
    if (*nic->port != '\0') {
        out[count++] = port_element("received", nic->port, arena);
    }
    if (*nic->port != '\0' && nic->confined) {
        out[count++] = port_element("sent", nic->port, arena);
    }
    if (nic->confined) {
        out[count++] = element_of(TABLE_BRIDGE, "macs_confined", hwaddr, mac, sizeof mac);
        out[count++] = sender_element(nic, arena);
    }
    return count;
}

/* ---- the chains of a port ---- */

struct sources {
    struct subnet *items;
    size_t count;
};

static struct sources list_sources(const IsolatedNic *port, const IsolatedNic *addresses, struct arena *arena)
{
    struct sources sources = {0};
    struct subnet one;
    char item[SUBNET_TEXT_MAX];
    subnet_parse("fe80::/64", &one);
    ipv6_from_hwaddr(&one, port->hwaddr, item);
    const char *at = arena_printf(arena, "%s,%s,%s,%s", addresses->ipv4, addresses->ipv6, item, port->routes);
    while (config__next_item(&at, item, sizeof item)) {
        if (address_parse(item, &one) == 0 || subnet_parse(item, &one) == 0) {
            sources.items = arena_grow(arena, sources.items, sources.count, sizeof one);
            subnet_network(&one, &sources.items[sources.count++]);
        }
    }
    return sources;
}

/* Drops the messages of neighbor discovery whose target is none of the NIC's addresses. */
static void add_target_rule(const char *match, const struct sources *sources, struct buf *out)
{
    buf_printf(out, "    %s", match);
    for (const struct subnet *one = sources->items; one < sources->items + sources->count; one++) {
        struct subnet last;
        char from[2 * sizeof last.address + 1], to[sizeof from];
        if (one->family != AF_INET6) {
            continue;
        }
        subnet_nth(one, -1, &last);
        hex_encode(one->address, sizeof one->address, from);
        hex_encode(last.address, sizeof last.address, to);
        buf_printf(out, " @th,64,128 != 0x%s%s%s", from, str_eq(from, to) ? "" : "-0x", str_eq(from, to) ? "" : to);
    }
    buf_puts(out, " drop\n");
}

/* Appends a rule for each source address. */
static void add_source_rules(const struct sources *sources, const char *rest, struct buf *out)
{
    char text[SUBNET_TEXT_MAX];
    for (const struct subnet *one = sources->items; one < sources->items + sources->count; one++) {
        subnet_text(one, true, text);
        buf_printf(out, "    %s saddr %s %s\n", word_of(one), text, rest);
    }
}

/* A NIC probes only for its own addresses, because a probe makes a guest that is starting give up the address. */
static void add_arp_rules(const char *hwaddr, const struct sources *sources, struct buf *out)
{
    char text[SUBNET_TEXT_MAX];
    buf_printf(out, "    arp saddr ether != %s drop\n", hwaddr);
    for (const struct subnet *one = sources->items; one < sources->items + sources->count; one++) {
        if (one->family == AF_INET) {
            subnet_text(one, true, text);
            buf_printf(out, "    arp saddr ip %s accept\n    arp saddr ip 0.0.0.0 arp daddr ip %s accept\n", text,
                       text);
        }
    }
}

/* The first rules decide about the traffic within the project, with one lookup. The DHCP server knows a client by the
 * type, length and value of the hardware address in its message. QEMU announces a moved machine with RARP. */
static void add_sent_chain(const IsolatedNic *port, const struct sources *sources, struct arena *arena, struct buf *out)
{
    const char *label = label_of(port, TABLE_BRIDGE, arena);
    uint8_t mac[MAC_BYTES];
    char digits[2 * MAC_BYTES + 1];
    hwaddr_parse(port->hwaddr, mac);
    hex_encode(mac, sizeof mac, digits);
    buf_printf(out, "  chain sent_%s {\n    ether saddr != %s drop\n", port->port, port->hwaddr);
    add_source_rules(sources, arena_printf(arena, "ether daddr @macs_%s accept", label), out);
    buf_printf(out,
               "    udp dport 67 ip frag-off & 0x2000 != 0 drop\n    udp dport 67 @th,72,16 != 0x0106 drop\n"
               "    udp dport 67 @th,288,48 != 0x%s drop\n",
               digits);
    add_target_rule("icmpv6 type nd-neighbor-advert", sources, out);
    add_target_rule("ip6 saddr :: icmpv6 type nd-neighbor-solicit", sources, out);
    add_source_rules(sources, arena_printf(arena, "goto project_%s", label), out);
    add_arp_rules(port->hwaddr, sources, out);
    buf_puts(out, "    ip saddr 0.0.0.0 ip daddr 255.255.255.255 udp dport 67 meta pkttype broadcast accept\n"
                  "    ip6 saddr :: ip6 daddr ff02::/16 meta l4proto ipv6-icmp meta pkttype multicast accept\n"
                  "    meta protocol 0x8035 meta pkttype broadcast accept\n    drop\n  }\n");
}

/* A bridge floods the frames for a MAC address that it does not know. */
static void add_received_chain(const IsolatedNic *port, struct arena *arena, struct buf *out)
{
    buf_printf(out, "  chain received_%s {\n", port->port);
    if (port->confined) {
        buf_printf(out, "    ether daddr %s accept\n    " IS_UNICAST " drop\n", port->hwaddr);
    }
    buf_printf(out, "    ether saddr @macs_%s accept\n    goto flooded\n  }\n", label_of(port, TABLE_BRIDGE, arena));
}

/* ---- the chain of a project ---- */

/* In the bridge table, the other table decides about the frames for a gateway, and the chain `flooded` about
 * multicast. */
static void add_project_chain(enum isolation_table table, const char *label, const char *destinations, struct buf *out)
{
    char item[ACL_ITEM_BYTES], text[ACL_ITEM_BYTES];
    buf_printf(out, "  chain project_%s {\n", label);
    if (table == TABLE_BRIDGE) {
        buf_puts(out, "    ether daddr @macs_gateways accept\n    meta pkttype broadcast accept\n"
                      "    meta pkttype multicast accept\n"
                      "    icmpv6 type >= nd-neighbor-solicit icmpv6 type <= nd-neighbor-advert accept\n");
    } else {
        buf_printf(out, "    ip daddr @ipv4_%s accept\n    ip6 daddr @ipv6_%s accept\n", label, label);
    }
    while (config__next_item(&destinations, item, sizeof item)) {
        const int family = acl_subject_text(item, text);
        if (family != 0) {
            buf_printf(out, "    %s daddr %s accept\n", family == AF_INET ? "ip" : "ip6", text);
        }
    }
    buf_puts(out, table == TABLE_BRIDGE ? "    drop\n  }\n" : "    reject with icmpx admin-prohibited\n  }\n");
}

/* ---- all together ---- */

/* `sets` has an object for each set, which maps its keys to their targets or to "". */
static json_t *declare_set(json_t *sets, const char *name)
{
    if (json_object_get(sets, name) == NULL) {
        json_object_set_new(sets, name, json_object());
    }
    return json_object_get(sets, name);
}

static bool collect_elements(const IsolatedNic *nic, enum isolation_table table, json_t *sets, struct arena *arena)
{
    struct nic_element elements[NIC_ELEMENTS_MAX];
    const size_t count = isolation__list_elements(nic, arena, elements);
    bool agrees = true;
    for (const struct nic_element *one = elements; one < elements + count; one++) {
        if (one->table == table) {
            json_t *set = declare_set(sets, one->branch.map);
            const char *target = one->target != NULL ? one->target : "";
            const char *former = json_string_value(json_object_get(set, one->key));
            agrees = agrees && (former == NULL || str_eq(former, target));
            json_object_set_new(set, one->key, json_string(target));
        }
    }
    return agrees;
}

static void add_set(const char *name, json_t *elements, struct buf *out)
{
    const struct set_kind *kind = set_kinds;
    const char *key = NULL, *lead = " elements = { ";
    const json_t *target = NULL;
    while (!str_prefix(name, kind->prefix)) {
        kind++;
        covey_assert(kind < set_kinds + countof(set_kinds));
    }
    buf_printf(out, "  %s %s { type %s;", strchr(kind->type, ':') != NULL ? "map" : "set", name, kind->type);
    json_object_foreach(elements, key, target)
    {
        buf_printf(out, "%s%s%s%s", lead, key, json_string_length(target) > 0 ? " : goto " : "",
                   json_string_value(target));
        lead = ", ";
    }
    buf_puts(out, json_object_size(elements) > 0 ? " }; }\n" : " }\n");
}

struct body {
    const struct isolation *isolation;
    enum isolation_table table;
    json_t *sets, *labels;
    struct buf chains;
};

static bool add_nic(struct body *body, const IsolatedNic *nic)
{
    AUTO(arena_clear) struct arena arena;
    arena_init(&arena);
    const char *label = label_of(nic, body->table, &arena);
    if (nic->confined && json_object_get(body->labels, label) == NULL) {
        json_object_set_new(body->labels, label, json_true());
        add_project_chain(body->table, label,
                          json_string_value(json_object_get(body->isolation->projects, nic->project)), &body->chains);
    }
    if (body->table == TABLE_INET) {
        declare_set(body->sets, arena_printf(&arena, "ipv4_%s", label));
        declare_set(body->sets, arena_printf(&arena, "ipv6_%s", label));
    } else if (*nic->port != '\0') {
        add_received_chain(nic, &arena, &body->chains);
    }
    if (body->table == TABLE_BRIDGE && *nic->port != '\0' && nic->confined) {
        const struct sources sources = list_sources(nic, isolation__addresses_of(body->isolation, nic), &arena);
        add_sent_chain(nic, &sources, &arena, &body->chains);
    }
    return collect_elements(nic, body->table, body->sets, &arena);
}

bool isolation__format_nics(const struct isolation *isolation, enum isolation_table table,
                            const IsolatedNic *const *nics, size_t count, struct buf *out)
{
    static const char *const shared_sets[TABLE_COUNT] = {"sent received macs_confined macs_gateways",
                                                         "senders ipv4 ipv6"};
    json_auto_t *sets = json_object(), *labels = json_object();
    struct body body = {isolation, table, sets, labels, {0}};
    char name[32];
    bool agree = true;
    for (const char *at = shared_sets[table]; config__next_item(&at, name, sizeof name);) {
        declare_set(sets, name);
    }
    for (size_t i = 0; i < count; i++) {
        agree = add_nic(&body, nics[i]) && agree;
    }
    const char *set = NULL;
    json_t *elements = NULL;
    json_object_foreach(sets, set, elements)
    {
        add_set(set, elements, out);
    }
    if (table == TABLE_BRIDGE) { /* Other projects get only what resolves the addresses of a confined NIC. */
        buf_puts(out, "  chain flooded {\n    " IS_UNICAST " accept\n    meta protocol arp accept\n"
                      "    icmpv6 type >= nd-neighbor-solicit icmpv6 type <= nd-neighbor-advert accept\n"
                      "    ether saddr @macs_confined drop\n  }\n");
    }
    buf_puts(out, body.chains.len > 0 ? body.chains.data : "");
    buf_free(&body.chains);
    return agree;
}
