/* See nat_rules.h. */
#include "nat_rules.h"
#include "server/model/networks/port_lists.h"

#include <netinet/in.h>
#include <stdlib.h>

void nft_add_ports(struct buf *out, const char *list)
{
    int64_t first = 0;
    int64_t last = 0;
    for (const char *lead = "{ "; port_list_next_range(&list, &first, &last); lead = ", ") {
        buf_printf(out, "%s%d", lead, (int)first);
        if (last > first) {
            buf_printf(out, "-%d", (int)last);
        }
    }
    buf_puts(out, " }");
}

static bool keeps_ports(const struct nat_mapping *mapping)
{
    if (str_empty(mapping->target_ports)) {
        return true;
    }
    struct port_walk from = port_walk_begin(mapping->listen_ports);
    struct port_walk to = port_walk_begin(mapping->target_ports);
    for (int64_t port = port_walk_next(&from); port >= 0; port = port_walk_next(&from)) {
        if (port != port_walk_next(&to)) {
            return false;
        }
    }
    return true;
}

/* A map costs a packet one lookup, where a rule for each port would cost thousands. */
static void add_port_map(struct buf *out, const struct nat_mapping *mapping)
{
    struct port_walk from = port_walk_begin(mapping->listen_ports);
    struct port_walk to = port_walk_begin(mapping->target_ports);
    bool *mapped = xcalloc(PORT_COUNT_MAX, sizeof *mapped);
    const char *lead = "{ ";
    buf_printf(out, "%s dport map ", mapping->protocol);
    for (int64_t port = port_walk_next(&from); port >= 0; port = port_walk_next(&from)) {
        const int64_t target = port_walk_next(&to);
        if (!mapped[port]) { /* nft refuses a key that is given twice */
            buf_printf(out, "%s%d : %d", lead, (int)port, (int)target);
            lead = ", ";
        }
        mapped[port] = true;
    }
    buf_puts(out, " }");
    free(mapped);
}

/* Returns the family as nft names it. */
static const char *address_text(const char *text, char out[SUBNET_TEXT_MAX])
{
    struct subnet address;
    const int parsed = packet_address_parse(text, &address);
    covey_assert(parsed == 0);
    subnet_text(&address, false, out);
    return address.family == AF_INET6 ? "ip6" : "ip";
}

void nat_rules_add(struct nat_rules *rules, const struct nat_mapping *mapping)
{
    char listen[SUBNET_TEXT_MAX];
    char target[SUBNET_TEXT_MAX];
    const char *ip = address_text(mapping->listen, listen);
    address_text(mapping->target, target);
    const bool translates = mapping->protocol != NULL && !keeps_ports(mapping);
    buf_printf(&rules->dnat, "    %s daddr %s", ip, listen);
    buf_printf(&rules->hairpin, "    %s saddr %s %s daddr %s", ip, target, ip, target);
    if (mapping->protocol != NULL) {
        buf_printf(&rules->dnat, " %s dport ", mapping->protocol);
        nft_add_ports(&rules->dnat, mapping->listen_ports);
        buf_printf(&rules->hairpin, " %s dport ", mapping->protocol);
        nft_add_ports(&rules->hairpin, translates ? mapping->target_ports : mapping->listen_ports);
    }
    if (mapping->one_in > 1) {
        buf_printf(&rules->dnat, " numgen inc mod %zu 0", mapping->one_in);
    }
    buf_puts(&rules->hairpin, " masquerade\n");
    buf_printf(&rules->dnat, " dnat %s to ", ip);
    if (!translates) {
        buf_printf(&rules->dnat, "%s\n", target);
        return;
    }
    buf_printf(&rules->dnat, str_eq(ip, "ip6") ? "[%s]:" : "%s:", target);
    if (port_list_count(mapping->target_ports) == 1) {
        struct port_walk only = port_walk_begin(mapping->target_ports);
        buf_printf(&rules->dnat, "%d", (int)port_walk_next(&only));
    } else {
        add_port_map(&rules->dnat, mapping);
    }
    buf_puts(&rules->dnat, "\n");
}

/* The target would answer such a client directly, and only br_netfilter translates a reply that the bridge switches.
 * With that module, the request is switched too, has no input interface in this hook, and keeps its source. */
void nat_rules_add_neighbor_rule(struct buf *out, const char *bridge)
{
    buf_printf(out, "    iifname \"%s\" oifname \"%s\" ct status dnat masquerade\n", bridge, bridge);
}

void nat_rules_add_hooks(struct buf *out, const char *dnat)
{
    buf_printf(out,
               "  chain forwards {\n%s  }\n"
               "  chain forwards_in {\n    type nat hook prerouting priority dstnat; policy accept;\n"
               "    jump forwards\n  }\n"
               "  chain forwards_own {\n    type nat hook output priority -100; policy accept;\n"
               "    jump forwards\n  }\n",
               dnat);
}

void nat_rules_finish(struct nat_rules *rules, struct buf *out)
{
    if (rules->dnat.len > 0) {
        nat_rules_add_hooks(out, rules->dnat.data);
        buf_printf(out,
                   "  chain forwards_back {\n    type nat hook postrouting priority srcnat; policy accept;\n%s  }\n",
                   rules->hairpin.data);
    }
    buf_free(&rules->dnat);
    buf_free(&rules->hairpin);
}
