/* See nic_script.h. The ingress limit is a queueing discipline. The egress limit and all filters are an nftables table
 * on the ingress hook of the host's end. */
#include "nic_script.h"
#include "server/agent/network/firewall/inbound.h"
#include "server/agent/network/ovn/ovn.h"
#include "server/agent/system/specs.h"
#include <arpa/inet.h>
#include <inttypes.h>
#include <stdcountof.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { BURST_BYTES = 1 << 20 };

bool nic_name_plain(const char *name)
{
    return name[strspn(name, "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789_.-")] == '\0' &&
           name[0] != '-';
}

static bool is_on(const struct nic_setup *setup, const char *key)
{
    bool on = false;
    const char *value = device_get(setup->device, key);
    return value != NULL && parse_bool(value, &on) == 0 && on;
}

static int64_t get_rate(const struct nic_setup *setup, const char *key)
{
    int64_t bits = 0;
    const char *value = device_get(setup->device, "limits.max");
    value = value != NULL ? value : device_get(setup->device, key);
    return value != NULL && rate_parse(value, &bits) == 0 ? bits : 0;
}

/* ---- filters ---- */

/* Drops frames with another source MAC address, also inside ARP packets and neighbour advertisements. */
static void filter_hardware(const struct nic_setup *setup, struct buf *rules)
{
    char digits[13];
    const char *mac = setup->hwaddr;
    snprintf(digits, sizeof digits, "%.2s%.2s%.2s%.2s%.2s%.2s", mac, mac + 3, mac + 6, mac + 9, mac + 12, mac + 15);
    buf_printf(rules,
               "ether saddr != %s drop\nether type arp arp saddr ether != %s drop\n"
               "icmpv6 type nd-neighbor-advert @th,208,48 != 0x%s drop\n",
               mac, mac, digits);
}

/* Calls `add` for each subnet that is routed to the NIC, because the container may also send from those. Returns false
 * if one of them is the default route. */
static bool for_routes(const struct nic_setup *setup, const char *family, struct buf *rules, const char *field,
                       void (*add)(struct buf *rules, const char *field, const char *route))
{
    static const char *const kinds[] = {"routes", "routes.external"};
    for (size_t i = 0; i < countof(kinds); i++) {
        char key[32], item[64];
        snprintf(key, sizeof key, "%s.%s", family, kinds[i]);
        for (const char *at = device_get(setup->device, key);
             at != NULL && config__next_item(&at, item, sizeof item);) {
            if (str_eq(strchr(item, '/'), "/0")) {
                return false;
            }
            add(rules, field, item);
        }
    }
    return true;
}

static void add_exception(struct buf *rules, const char *field, const char *route)
{
    buf_printf(rules, " %s != %s", field, route);
}

static void filter_ipv4(const struct nic_setup *setup, struct buf *rules)
{
    static const char *const fields[] = {"arp saddr ip", "ip saddr"};
    const char *address = device_get(setup->device, "ipv4.address");
    if (str_eq(address, "none")) {
        buf_puts(rules, "ether type { arp, ip } drop\n");
        return;
    }
    buf_puts(rules, "ip saddr 0.0.0.0 udp dport 67 accept\n");
    for (size_t i = 0; i < countof(fields); i++) {
        struct buf rule = {0};
        buf_printf(&rule, "%s%s != %s", i == 0 ? "ether type arp arp saddr ip != 0.0.0.0 " : "", fields[i], address);
        if (for_routes(setup, "ipv4", &rule, fields[i], add_exception)) {
            buf_printf(rules, "%s drop\n", rule.data);
        }
        buf_free(&rule);
    }
}

/* The target of a neighbour advertisement starts at byte 8. The rule compares its prefix as a number. */
static void add_target_exception(struct buf *rules, const char *field, const char *route)
{
    char address[64], digits[33];
    uint8_t bytes[16] = {0}, shifted[16] = {0};
    const int length = atoi(strchr(route, '/') + 1), shift = (8 - length % 8) % 8, count = (length + 7) / 8;
    (void)field;
    snprintf(address, sizeof address, "%.*s", (int)strcspn(route, "/"), route);
    inet_pton(AF_INET6, address, bytes);
    for (int i = 0; i < count; i++) {
        shifted[i] = (uint8_t)(bytes[i] >> shift | (i > 0 ? bytes[i - 1] << (8 - shift) : 0));
    }
    hex_encode(shifted, (size_t)count, digits);
    buf_printf(rules, " @th,64,%d != 0x%s", length, digits);
}

static void filter_ipv6(const struct nic_setup *setup, struct buf *rules)
{
    const char *address = device_get(setup->device, "ipv6.address");
    struct buf targets = {0}, senders = {0};
    if (str_eq(address, "none")) {
        buf_puts(rules, "ether type ip6 drop\n");
        return;
    }
    char *own = xasprintf("%s/128", address);
    buf_puts(rules, "icmpv6 type { nd-router-advert, nd-redirect } drop\n");
    buf_puts(&targets, "icmpv6 type nd-neighbor-advert @th,64,16 != 0xfe80");
    add_target_exception(&targets, NULL, own);
    buf_printf(&senders, "ip6 saddr != :: ip6 saddr != fe80::/10 ip6 saddr != %s", address);
    if (for_routes(setup, "ipv6", &targets, NULL, add_target_exception) &&
        for_routes(setup, "ipv6", &senders, "ip6 saddr", add_exception)) {
        buf_printf(rules, "%s drop\n%s drop\n", targets.data, senders.data);
    }
    free(own);
    buf_free(&targets);
    buf_free(&senders);
}

static void add_table(const struct nic_setup *setup, struct buf *up, struct buf *down)
{
    struct buf rules = {0};
    int64_t bits = get_rate(setup, "limits.egress");
    if (setup->priority != NULL) {
        buf_printf(&rules, "meta priority set 0:%s\n", setup->priority);
    }
    if (bits > 0) {
        buf_printf(&rules, "limit rate over %" PRId64 " bytes/second burst %d bytes drop\n", (bits + 7) / 8,
                   (int)BURST_BYTES);
    }
    bool ipv4 = is_on(setup, "security.ipv4_filtering"), ipv6 = is_on(setup, "security.ipv6_filtering");
    if (is_on(setup, "security.mac_filtering") || ipv4 || ipv6) {
        filter_hardware(setup, &rules);
    }
    if (ipv4) {
        filter_ipv4(setup, &rules);
    }
    if (ipv6) {
        filter_ipv6(setup, &rules);
    }
    if (rules.len > 0) {
        const char *name = setup->interface;
        buf_printf(up,
                   "nft -f - <<'END'\nadd table netdev covey_%s\ndelete table netdev covey_%s\n"
                   "table netdev covey_%s {\nchain in {\ntype filter hook ingress device \"%s\" priority 0; policy "
                   "accept;\n%s}\n}\nEND\n",
                   name, name, name, name, rules.data);
        buf_printf(down, "nft delete table netdev covey_%s || true\n", name);
    }
    buf_free(&rules);
}

/* ---- the rest ---- */

/* Sets the port's VLANs. Without any, the port is in the bridge's default VLAN. */
static void add_vlans(const struct nic_setup *setup, struct buf *up, struct buf *down)
{
    const char *vlan = device_get(setup->device, "vlan"), *tagged = device_get(setup->device, "vlan.tagged");
    char item[32];
    if (!str_eq(setup->type, "bridged") || (vlan == NULL && tagged == NULL)) {
        return;
    }
    char *usual = xasprintf("usual=$(cat '/sys/class/net/%s/bridge/default_pvid')\n", setup->parent);
    buf_puts(up, usual);
    if (vlan != NULL) {
        buf_printf(up, "[ \"$usual\" = 0 ] || bridge vlan del dev '%s' vid \"$usual\"\n", setup->interface);
    }
    if (vlan != NULL && !str_eq(vlan, "none")) {
        buf_printf(up, "bridge vlan add dev '%s' vid %s pvid untagged\n", setup->interface, vlan);
        buf_printf(down, "bridge vlan del dev '%s' vid %s || true\n", setup->interface, vlan);
    }
    while (tagged != NULL && config__next_item(&tagged, item, sizeof item)) {
        buf_printf(up, "bridge vlan add dev '%s' vid %s\n", setup->interface, item);
        buf_printf(down, "bridge vlan del dev '%s' vid %s || true\n", setup->interface, item);
    }
    buf_printf(down, "%s[ \"$usual\" = 0 ] || bridge vlan add dev '%s' vid \"$usual\" pvid untagged || true\n", usual,
               setup->interface);
    free(usual);
}

bool nic_script_sets_vlan(const char *up)
{
    return strstr(up, "bridge vlan del ") != NULL;
}

static void add_routes(const struct nic_setup *setup, const char *family, const char *option, struct buf *up,
                       struct buf *down)
{
    const char *through = str_eq(setup->type, "bridged") ? setup->parent : setup->interface;
    char key[32], item[64];
    snprintf(key, sizeof key, "ipv%s.%s", family + 1, option);
    const char *at = device_get(setup->device, key);
    while (at != NULL && config__next_item(&at, item, sizeof item)) {
        buf_printf(up, "ip %s route replace %s dev '%s'\n", family, item, through);
        buf_printf(down, "ip %s route del %s dev '%s' || true\n", family, item, through);
    }
}

/* An announced route may lie inside a subnet with NAT, which the network's table closes to the outside. */
static void add_announcements(const struct nic_setup *setup, struct buf *up, struct buf *down)
{
    static const char *const families[][2] = {{"ipv4.routes.external", "ip"}, {"ipv6.routes.external", "ip6"}};
    const char *name = setup->interface;
    struct buf rules = {0};
    char item[64];
    if (!str_eq(setup->type, "bridged")) {
        return;
    }
    for (size_t i = 0; i < countof(families); i++) {
        for (const char *at = device_get(setup->device, families[i][0]);
             at != NULL && config__next_item(&at, item, sizeof item);) {
            buf_printf(&rules, "oifname \"%s\" %s daddr %s meta priority set " INBOUND_ANNOUNCED_PRIORITY "\n",
                       setup->parent, families[i][1], item);
        }
    }
    if (rules.len > 0) {
        buf_printf(up,
                   "nft -f - <<'END'\nadd table inet covey_routes/%s\ndelete table inet covey_routes/%s\n"
                   "table inet covey_routes/%s {\nchain announced {\ntype filter hook forward priority -1; policy "
                   "accept;\n%s}\n}\nEND\n",
                   name, name, name, rules.data);
        buf_printf(down, "nft delete table inet covey_routes/%s || true\n", name);
    }
    buf_free(&rules);
}

/* Makes the host the gateway of these addresses, and lets it answer for them on the parent. */
static void add_routed(const struct nic_setup *setup, const char *family, const char *gateway, struct buf *up,
                       struct buf *down)
{
    char key[32], item[64];
    snprintf(key, sizeof key, "ipv%s.host_address", family + 1);
    const char *own = device_get(setup->device, key);
    snprintf(key, sizeof key, "ipv%s.host_table", family + 1);
    const char *table = device_get(setup->device, key);
    snprintf(key, sizeof key, "ipv%s.address", family + 1);
    const char *at = device_get(setup->device, key);
    if (at == NULL || str_eq(at, "none")) {
        return;
    }
    buf_printf(up, "echo 1 >'/proc/sys/net/ipv%s/conf/%s/forwarding'\nip %s addr replace %s/%s dev '%s'%s\n",
               family + 1, setup->interface, family, own != NULL ? own : gateway, str_eq(family, "-6") ? "128" : "32",
               setup->interface, str_eq(family, "-6") ? " nodad" : "");
    while (config__next_item(&at, item, sizeof item)) {
        buf_printf(up, "ip %s route replace %s dev '%s'\n", family, item, setup->interface);
        if (table != NULL) { /* The kernel removes this route with the interface. */
            buf_printf(up, "ip %s route replace %s dev '%s' table %s\n", family, item, setup->interface, table);
        }
        if (setup->parent[0] != '\0') {
            buf_printf(up, "ip %s neigh replace proxy %s dev '%s'\n", family, item, setup->parent);
            buf_printf(down, "ip %s neigh del proxy %s dev '%s' || true\n", family, item, setup->parent);
        }
    }
}

static void add_ovn_sysctls(const struct nic_setup *setup, struct buf *up)
{
    for (const struct ovn_sysctl *one = ovn__port_sysctls; one->family != NULL; one++) {
        buf_printf(up, "[ ! -d /proc/sys/net/%s ] || echo %s >'/proc/sys/net/%s/conf/%s/%s'\n", one->family, one->value,
                   one->family, setup->interface, one->name);
    }
}

void nic_script(const struct nic_setup *setup, struct buf *up, struct buf *down)
{
    const char *name = setup->interface, *queue = device_get(setup->device, "queue.tx.length");
    int64_t bits = get_rate(setup, "limits.ingress");
    if (device_get(setup->device, "connected") != NULL && !is_on(setup, "connected")) {
        buf_printf(up, "ip link set dev '%s' down\n", name); /* the other end loses its carrier */
        return;
    }
    if (queue != NULL) {
        buf_printf(up, "ip link set dev '%s' txqueuelen %s\n", name, queue);
    }
    if (is_on(setup, "security.port_isolation")) {
        buf_printf(up, "bridge link set dev '%s' isolated on\n", name);
        buf_printf(down, "bridge link set dev '%s' isolated off || true\n", name);
    }
    if (bits > 0) {
        buf_printf(up,
                   "tc qdisc replace dev '%s' root handle 1: htb default 10\n"
                   "tc class replace dev '%s' parent 1: classid 1:10 htb rate %" PRId64 "bit\n",
                   name, name, bits);
        buf_printf(down, "tc qdisc del dev '%s' root || true\n", name);
    }
    add_table(setup, up, down);
    if (str_eq(setup->type, "ovn")) { /* Its routes are in OVN's router, not on the host. */
        add_ovn_sysctls(setup, up);
        return;
    }
    if (str_eq(setup->type, "routed")) {
        add_routed(setup, "-4", "169.254.0.1", up, down);
        add_routed(setup, "-6", "fe80::1", up, down);
    }
    add_vlans(setup, up, down);
    add_routes(setup, "-4", "routes", up, down);
    add_routes(setup, "-6", "routes", up, down);
    add_routes(setup, "-4", "routes.external", up, down);
    add_routes(setup, "-6", "routes.external", up, down);
    add_announcements(setup, up, down);
}
