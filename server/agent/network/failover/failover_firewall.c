/* The nftables tables covey_failover; see failover_private.h. They have three jobs:
 * - The guard keeps the host's own services from being reached at a failover address.
 * - The fence silences the kernel when another member advertises the address, also if the daemon is down.
 * - After a handover, the packets of connections that this host does not know go on to the previous holder. */
#include "failover_private.h"

#include "server/agent/system/nftables.h"

#include <stdcountof.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { FENCE_S = 10, RETRY_MS = 5000 };

static bool is_active(const struct failover_address *address, int family)
{
    return address->socket >= 0 && address->address.family == family;
}

static bool has_active(int family)
{
    bool found = false;
    for (size_t i = 0; i < failover.count; i++) {
        found = found || is_active(&failover.addresses[i], family);
    }
    return found;
}

/* Any instance can send a frame that looks like an advert, so only a failover address on its own link counts. */
static void add_link_match(struct buf *out, int family, const char *key)
{
    const char *lead = "";
    buf_printf(out, "iifname . %s { ", key);
    for (size_t i = 0; i < failover.count; i++) {
        const struct failover_address *address = &failover.addresses[i];
        if (is_active(address, family)) {
            buf_printf(out, "%s\"%s\" . %s", lead, address->link.name, address->text);
            lead = ", ";
        }
    }
    buf_puts(out, " }");
}

/* Writes the rule that `match` begins, if there are other members. Addresses of one overlay are adjacent. */
static void add_fence_rule(struct buf *out, int family, const char *match, const char *key)
{
    const char *separator = family == AF_INET ? ":" : "";
    const uint8_t *listed = NULL;
    struct buf senders = {0};
    for (size_t i = 0; i < failover.count; i++) {
        const struct failover_address *address = &failover.addresses[i];
        if (!is_active(address, family) || (listed != NULL && memcmp(listed, address->own_hwaddr, MAC_BYTES) == 0)) {
            continue;
        }
        listed = address->own_hwaddr;
        for (size_t k = 0; k < address->peer_count; k++) {
            buf_printf(&senders, "%s%s", senders.len > 0 ? ", " : "", family == AF_INET ? "" : "0x");
            for (size_t byte = 0; byte < MAC_BYTES; byte++) {
                buf_printf(&senders, "%s%02x", byte > 0 ? separator : "", address->peers[k].hwaddr[byte]);
            }
        }
    }
    if (senders.len > 0) {
        buf_printf(out, "    %s { %s } ", match, senders.data);
        add_link_match(out, family, key);
        buf_printf(out, " update @fenced { %s timeout %ds }\n", key, FENCE_S);
    }
    buf_free(&senders);
}

static void begin_chain(struct buf *out, const char *name, const char *hook, int priority)
{
    buf_printf(out, "  chain %s {\n    type filter hook %s priority %d; policy accept;\n", name, hook, priority);
}

static void add_fence(struct buf *out, int family)
{
    char match[64] = "arp daddr ether";
    if (family == AF_INET6) {
        snprintf(match, sizeof match, "icmpv6 type nd-neighbor-advert @th,%d,48", NEIGHBOR_SENDER_OFFSET_BITS);
    }
    buf_printf(out, "  set fenced { type %s; flags dynamic,timeout; size %d; }\n",
               family == AF_INET ? "ipv4_addr" : "ipv6_addr", 2 * FAILOVER_ADDRESSES_MAX);
    begin_chain(out, "fence_input", "input", 0);
    add_fence_rule(out, family, match, family == AF_INET ? "arp daddr ip" : "ip6 saddr");
    buf_puts(out, "  }\n");
    begin_chain(out, "fence_output", "output", 0);
    buf_printf(out, "    %s @fenced drop\n  }\n",
               family == AF_INET ? "arp saddr ip" : "icmpv6 type nd-neighbor-advert ip6 saddr");
}

static void add_guard(struct buf *out, int family)
{
    const char *lead = "";
    begin_chain(out, "guard", "input", 0);
    buf_printf(out, "    %s daddr { ", family == AF_INET ? "ip" : "ip6");
    for (size_t i = 0; i < failover.count; i++) {
        if (is_active(&failover.addresses[i], family)) {
            buf_printf(out, "%s%s", lead, failover.addresses[i].text);
            lead = ", ";
        }
    }
    buf_printf(out, " } meta l4proto != %s ct state new reject\n  }\n", family == AF_INET ? "icmp" : "ipv6-icmp");
}

/* The chain runs after connection tracking and before NAT. The copy keeps its addresses, and only its next hop differs.
 * The TTL ends a loop between two members that both do not know a connection. */
static void add_handover(struct buf *out, int family)
{
    begin_chain(out, "handover", "prerouting", -110);
    for (size_t i = 0; i < failover.count; i++) {
        const struct failover_address *address = &failover.addresses[i];
        char predecessor[SUBNET_TEXT_MAX];
        if (is_active(address, family) && address->passes_until_ms != 0) {
            subnet_text(&address->predecessor, false, predecessor);
            buf_printf(out, "    iifname \"%s\" %s %s tcp flags & (syn | ack) != syn ct state new,invalid dup to %s",
                       address->link.name, family == AF_INET ? "ip ttl > 1 ip daddr" : "ip6 hoplimit > 1 ip6 daddr",
                       address->text, predecessor);
            if (!subnet_contains(&address->link.end.own, &address->predecessor)) { /* it may be link-local */
                buf_printf(out, " device \"%s\"", address->link.name);
            }
            buf_puts(out, " drop\n");
        }
    }
    buf_puts(out, "  }\n");
}

/* `dup` does not exist in the family inet. */
static struct {
    const char *name;
    int family;
    bool has_fence, has_filters;
    char *installed; /* NULL if unknown */
} tables[] = {{"ip", AF_INET, false, true}, {"arp", AF_INET, true, false}, {"ip6", AF_INET6, true, true}};
enum { TABLE_COUNT = countof(tables) };

/* Replacing a table empties its set. */
static bool must_lift_fence(int family, int64_t now_ms)
{
    for (size_t i = 0; i < failover.count; i++) {
        const struct failover_address *address = &failover.addresses[i];
        if (is_active(address, family) && address->fenced &&
            (address->election.holds || election_wants_claim(&address->election, now_ms))) {
            return true;
        }
    }
    return false;
}

static int apply_table(size_t index, int64_t now_ms, struct error *err)
{
    const int family = tables[index].family;
    struct buf text = {0};
    if (has_active(family) && tables[index].has_fence) {
        add_fence(&text, family);
    }
    if (has_active(family) && tables[index].has_filters) {
        add_guard(&text, family);
        add_handover(&text, family);
    }
    char *wanted = buf_take(&text);
    if (tables[index].installed != NULL && str_eq(tables[index].installed, wanted) &&
        !(tables[index].has_fence && must_lift_fence(family, now_ms))) {
        free(wanted);
        return STATUS_OK;
    }
    free(tables[index].installed);
    tables[index].installed = NULL;
    /* A kernel without this family cannot even delete its table. */
    const bool deletes = *wanted == '\0';
    if (nft__replace_table((struct nft_table){tables[index].name, "failover"}, wanted, deletes ? ERROR_IGNORED : err) !=
            STATUS_OK &&
        !deletes) {
        free(wanted);
        return (int)err->code;
    }
    tables[index].installed = wanted;
    for (size_t i = 0; i < failover.count && tables[index].has_fence; i++) {
        failover.addresses[i].fenced = failover.addresses[i].fenced && failover.addresses[i].address.family != family;
    }
    return STATUS_OK;
}

void failover__apply_firewall(int64_t now_ms)
{
    static int64_t retry_ms;
    if (now_ms < retry_ms && failover.count > 0) {
        return;
    }
    failover.failure = (struct error)ERROR_INIT;
    for (size_t i = 0; i < TABLE_COUNT; i++) {
        struct error err = ERROR_INIT;
        if (apply_table(i, now_ms, &err) != STATUS_OK) {
            failover.failure = err;
            retry_ms = time_mono_ms() + RETRY_MS;
        }
    }
}

void failover__verify_firewall(void)
{
    static uint64_t verified;
    const uint64_t changes = nft__outside_changes();
    for (size_t i = 0; i < TABLE_COUNT && changes != verified; i++) {
        size_t rules = 0;
        if (!str_empty(tables[i].installed) &&
            (nft__count_rules((struct nft_table){tables[i].name, "failover"}, &rules, ERROR_IGNORED) != STATUS_OK ||
             rules == 0)) {
            free(tables[i].installed);
            tables[i].installed = NULL;
        }
    }
    verified = changes;
}
