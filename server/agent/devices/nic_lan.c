/* See nic_lan.h. */
#include "nic_lan.h"

#include "nic_script.h"
#include "proto/core/cleanup.h"
#include "server/agent/network/lan/lans.h"
#include "server/agent/network/neighbor_frames.h"
#include "server/agent/system/netns.h"
#include "server/agent/system/nftables.h"
#include "server/agent/system/sysfs.h"
#include "server/model/device_rules.h"

#include <arpa/inet.h>
#include <linux/if_bridge.h>
#include <linux/if_packet.h>
#include <net/if.h>
#include <netinet/if_ether.h>
#include <poll.h>
#include <stdcountof.h>
#include <string.h>

enum {
    CARRIER_MS_MAX = 1100, /* The kernel may take a second to tell the bridge that a port has its carrier. */
    POLL_MS = 5,
    ANNOUNCEMENTS = 2,
    SEEN_MAX = 256,               /* addresses in one set; a guest can claim any number */
    SEEN_DAYS = 30,               /* an idle guest sends nothing until it renews its lease */
    OUTDATED_MS = 10 * 60 * 1000, /* an address that has been silent for so long beside another is gone */
};

/* ---- the port ---- */

/* Version 0.4 gave a NIC with its own `vlan` a VLAN interface of the bridge, which needs no filtering. */
void nic_lan__attach(const struct device_view *view, const struct device *device, struct network_nic *at)
{
    const char *network = device_get(device, "network");
    struct lan_vlans vlans = {0};
    if (network != NULL && str_eq(at->kind, "physical") && lans__find_vlans(view->host, network, view->arena, &vlans) &&
        (device_get(device, "vlan") == NULL || vlans.filtered)) {
        at->kind = "bridged";
        at->vlan[0] = '\0';
        if (vlans.exceeds_mtu) { /* The condition of the LAN reports that. */
            at->mtu[0] = '\0';
        }
    }
}

bool nic_lan__inherit_vlans(const struct device_view *view, const struct device **device, const struct network_nic *at)
{
    const struct device *own = *device;
    const char *network = device_get(own, "network");
    struct lan_vlans vlans = {0};
    if (network == NULL || !str_eq(at->kind, "bridged") ||
        !lans__find_vlans(view->host, network, view->arena, &vlans)) {
        return false;
    }
    const struct device_option inherited[] = {{"vlan", vlans.untagged}, {"vlan.tagged", vlans.tagged}};
    const size_t inherited_count = countof(inherited);
    struct device_option *options = arena_alloc(view->arena, (own->option_count + inherited_count) * sizeof *options);
    struct device *copy = arena_alloc(view->arena, sizeof *copy);
    memcpy(options, own->options, own->option_count * sizeof *options);
    *copy = (struct device){own->name, options, own->option_count};
    for (size_t i = 0; i < inherited_count; i++) {
        if (inherited[i].value != NULL && device_get(own, inherited[i].key) == NULL) {
            options[copy->option_count++] = inherited[i];
        }
    }
    *device = copy;
    return true;
}

/* ---- the announcement ---- */

/* RARP, as QEMU sends it, passes every filter and ACL. Switches do not count it towards their limits for ARP, which the
 * start of many instances would exceed. */
static int send_announcement(void *ud, struct error *err)
{
    const json_t *part = ud;
    struct ether_arp frame = {.ea_hdr = {htons(ARPHRD_ETHER), htons(ETH_P_IP), ETH_ALEN, 4, htons(ARPOP_RREQUEST)}};
    const struct sockaddr_ll link = {.sll_family = AF_PACKET,
                                     .sll_protocol = htons(ETH_P_RARP),
                                     .sll_ifindex = (int)if_nametoindex(part_text(part, "interface")),
                                     .sll_halen = ETH_ALEN,
                                     .sll_addr = {0xff, 0xff, 0xff, 0xff, 0xff, 0xff}};
    AUTO(close_descriptor) const int fd = link.sll_ifindex > 0 ? socket(AF_PACKET, SOCK_DGRAM | SOCK_CLOEXEC, 0) : -1;
    if (fd < 0) {
        return error_errno(err, errno, "Failed to open a socket on %s", part_text(part, "interface"));
    }
    hwaddr_parse(part_text(part, "hwaddr"), frame.arp_sha);
    memcpy(frame.arp_tha, frame.arp_sha, ETH_ALEN);
    for (int i = 0; i < ANNOUNCEMENTS; i++) {
        (void)sendto(fd, &frame, sizeof frame, 0, (const struct sockaddr *)&link, sizeof link); /* see announce() */
    }
    return STATUS_OK;
}

static bool awaits_bridge(const char *port)
{
    return sysfs_number("", 0, "/sys/class/net/%s/carrier", port) == 1 &&
           sysfs_number("", -1, "/sys/class/net/%s/brport/state", port) == BR_STATE_DISABLED;
}

void nic_lan__await_port(const char *port)
{
    const int64_t until = time_mono_ms() + CARRIER_MS_MAX;
    while (awaits_bridge(port) && time_mono_ms() < until) {
        poll(NULL, 0, POLL_MS);
    }
}

/* A container that has renamed its interface or taken it down sends its own frames later, so nothing here fails. */
static int announce(const struct part_owner *owner, const json_t *part, struct error *err)
{
    AUTO(free_memory) char *path = xasprintf("/proc/%lld/ns/net", (long long)owner->pid);
    nic_lan__await_port(part_text(part, "port"));
    netns_run(path, send_announcement, (void *)part, ERROR_IGNORED);
    return STATUS_OK;
}

static int withdraw(const struct part_owner *owner, const json_t *part, struct error *err)
{
    return STATUS_OK;
}

const struct part_kind announcement_part = {.name = "announcement", .attach = announce, .detach = withdraw};

/* ---- the addresses of a machine ---- */

#define SET "{ %s; size %d; flags dynamic, timeout; timeout %dd; }\n"

/* The kernel notes the sender of ARP and neighbor discovery, and the target of duplicate address detection. A separate
 * transaction, which needs Linux 5.16, adds the address in a DHCPACK for this NIC. Neither may prevent a start.
 *
 * A DHCP message has its ID at bit 96, the address at 192, the client at 288, and its first option at 1984. That is
 * mostly its type: 0x350101 for DISCOVER, 02 for OFFER and 05 for ACK. nftables cannot walk the options, and Debian's
 * kernels read no offset above 255. So the first answer to a request also counts as an ACK, wherever its type is. */
static void add_address_rules(json_t *nic)
{
    const char *port = part_text(nic, "host_name");
    const char *mac = part_text(nic, "hwaddr");
    uint8_t bytes[MAC_BYTES];
    char digits[2 * MAC_BYTES + 1];
    struct buf up = {0};
    hwaddr_parse(mac, bytes);
    hex_encode(bytes, sizeof bytes, digits);
    buf_printf(&up, "%snft -f - <<'END' || true\ntable netdev covey_%s {\n", part_text(nic, "up"), port);
    buf_printf(&up, "set ipv4 " SET, "type ipv4_addr", SEEN_MAX, SEEN_DAYS);
    buf_printf(&up, "set ipv6 " SET, "type ipv6_addr", SEEN_MAX, SEEN_DAYS);
    buf_printf(&up,
               "chain sent {\ntype filter hook ingress device \"%s\" priority 10;\n"
               "ether saddr %s arp saddr ip != 0.0.0.0 update @ipv4 { arp saddr ip }\n"
               "ether saddr %s icmpv6 type { nd-router-solicit, nd-neighbor-solicit, nd-neighbor-advert } "
               "ip6 saddr != :: update @ipv6 { ip6 saddr }\n"
               "ether saddr %s icmpv6 type nd-neighbor-solicit ip6 saddr :: update @ipv6 { @th,64,128 }\n}\n}\nEND\n",
               port, mac, mac, mac);
    buf_printf(&up, "nft -f - <<'END' || true\ntable netdev covey_%s {\n", port);
    buf_printf(&up, "set leased " SET, "typeof @th,192,32", SEEN_MAX, SEEN_DAYS);
    buf_printf(&up, "set asked " SET, "typeof @th,96,32", SEEN_MAX, 1);
    buf_printf(&up,
               "chain asking {\ntype filter hook ingress device \"%s\" priority 11;\n"
               "udp sport 68 udp dport 67 @th,1984,24 != 0x350101 update @asked { @th,96,32 }\n}\n"
               "chain answer {\n@th,1984,24 0x350105 update @leased { @th,192,32 }\n"
               "@th,1984,24 != 0x350102 @th,96,32 @asked delete @asked { @th,96,32 } update @leased { @th,192,32 }\n}\n"
               "chain received {\ntype filter hook egress device \"%s\" priority 10;\n"
               "udp sport 67 udp dport 68 @th,288,48 0x%s @th,192,32 != 0 jump answer\n}\n}\nEND\n",
               port, port, digits);
    json_object_set_new(nic, "up", json_string(up.data));
    json_object_set_new(nic, "down",
                        json_sprintf("%snft delete table netdev covey_%s || true\n", part_text(nic, "down"), port));
    buf_free(&up);
}

void nic_lan__complete(struct device_view *view, json_t *nic)
{
    if (json_object_get(nic, "disconnected") != NULL) {
        return;
    }
    if (!taps__is_tap(nic)) {
        json_array_append_new(view->parts,
                              json_pack("{s:s, s:s, s:s, s:s, s:s, s:s, s:s}", "device", part_text(nic, "device"),
                                        "kind", announcement_part.name, "interface", part_text(nic, "name"), "hwaddr",
                                        part_text(nic, "hwaddr"), "port", part_text(nic, "host_name"), "bridge",
                                        part_text(nic, "parent"), "script", part_text(nic, "up")));
    } else if (nic_name_plain(part_text(nic, "host_name"))) { /* QEMU announces a machine. */
        add_address_rules(nic);
    }
}

static struct nft_elements read_set(const json_t *nic, const char *set, struct arena *arena)
{
    struct nft_elements elements = {0};
    /* Other NICs have no such set. */
    nft__list_elements((struct nft_table){"netdev", part_text(nic, "host_name")}, set, arena, &elements, ERROR_IGNORED);
    return elements;
}

static bool is_link_local(const struct nft_element *address)
{
    return (address->key[0] == 0xfe && address->key[1] == 0x80) || (address->key[0] == 169 && address->key[1] == 254);
}

/* All elements have the same timeout, so the last one to expire was seen last. */
static int64_t find_latest_ms(struct nft_elements set)
{
    int64_t latest_ms = 0;
    for (const struct nft_element *one = set.items; one < set.items + set.count; one++) {
        latest_ms = !is_link_local(one) && one->expires_ms > latest_ms ? one->expires_ms : latest_ms;
    }
    return latest_ms;
}

static void add_recent(struct nft_elements set, int family, int64_t least_ms, json_t *found)
{
    char text[INET6_ADDRSTRLEN];
    for (const struct nft_element *one = set.items; one < set.items + set.count; one++) {
        if ((one->expires_ms >= least_ms || (family == AF_INET6 && is_link_local(one))) &&
            inet_ntop(family, one->key, text, sizeof text) != NULL) {
            json_object_set_new(found, text, json_null());
        }
    }
}

/* A lease replaces the addresses that have not been used since. */
void nic_lan__list_addresses(const json_t *nic, json_t *out)
{
    AUTO(arena_clear) struct arena arena;
    arena_init(&arena);
    if (strstr(part_text(nic, "up"), "update @ipv4") == NULL) {
        return;
    }
    const struct nft_elements leased = read_set(nic, "leased", &arena);
    const struct nft_elements ipv4 = read_set(nic, "ipv4", &arena);
    const struct nft_elements ipv6 = read_set(nic, "ipv6", &arena);
    const int64_t lease_ms = find_latest_ms(leased);
    const int64_t outdated_ms = find_latest_ms(ipv4) - OUTDATED_MS;
    const int64_t least_ms = lease_ms > outdated_ms ? lease_ms : outdated_ms;
    json_t *found = json_object();
    add_recent(leased, AF_INET, least_ms, found);
    add_recent(ipv4, AF_INET, least_ms, found);
    add_recent(ipv6, AF_INET6, find_latest_ms(ipv6) - OUTDATED_MS, found);
    for (void *at = json_object_iter(found); at != NULL; at = json_object_iter_next(found, at)) {
        json_array_append_new(out, json_string(json_object_iter_key(at)));
    }
    json_decref(found);
}
