/* See guest_nics.h. */
#include "guest_nics.h"

#include "server/agent/devices/devices.h"
#include "server/agent/devices/nic_lan.h"
#include "server/agent/system/netlink.h"
#include "server/agent/system/sysfs.h"
#include <arpa/inet.h>
#include <linux/neighbour.h>
#include <linux/rtnetlink.h>
#include <net/if.h>
#include <netinet/ether.h>
#include <stdcountof.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum { ADDRESSES_MAX = 256 }; /* of one NIC; a guest can claim any number */

/* In the order of SERVICE_METRICS. The guest receives what the host's end sends. */
static const struct {
    const char *field, *file;
} counters[] = {{"bytes_received", "tx_bytes"},   {"packets_received", "tx_packets"},
                {"errors_received", "tx_errors"}, {"packets_dropped_inbound", "tx_dropped"},
                {"bytes_sent", "rx_bytes"},       {"packets_sent", "rx_packets"},
                {"errors_sent", "rx_errors"},     {"packets_dropped_outbound", "rx_dropped"}};
enum { COUNTER_COUNT = countof(counters) };

static json_t *list_nics(const struct host *host, const char *key)
{
    json_t *parts = devices__recorded(host, key, "now"), *nics = json_array();
    for (size_t i = 0; i < json_array_size(parts); i++) {
        json_t *part = json_array_get(parts, i);
        if (parts__kind(part) == &nic_part && part_text(part, "host_name")[0] != '\0') {
            json_array_append(nics, part);
        }
    }
    json_decref(parts);
    return nics;
}

void guest_nics__add_host_names(const struct host *host, const char *key, json_t *network)
{
    json_t *nics = list_nics(host, key), *interface = NULL;
    const char *name = NULL;
    json_object_foreach(network, name, interface)
    {
        for (size_t i = 0; i < json_array_size(nics); i++) {
            const json_t *nic = json_array_get(nics, i);
            const char *hwaddr = part_text(nic, "hwaddr");
            if (hwaddr[0] != '\0' && strcasecmp(hwaddr, part_text(interface, "hwaddr")) == 0) {
                json_object_set(interface, "host_name", json_object_get(nic, "host_name"));
            }
        }
    }
    json_decref(nics);
}

/* ---- counters ---- */

/* A macvtap interface counts from the guest's side already. */
static json_t *read_counter(const json_t *nic, size_t index)
{
    const char *interface = part_text(nic, "host_name");
    const bool macvtap = sysfs_exists("", "/sys/class/net/%s/macvtap", interface);
    const size_t file = macvtap ? (index + COUNTER_COUNT / 2) % COUNTER_COUNT : index;
    return json_integer(sysfs_number("", 0, "/sys/class/net/%s/statistics/%s", interface, counters[file].file));
}

json_t *guest_nics__count(const struct host *host, const char *key)
{
    json_t *nics = list_nics(host, key), *rows = json_array();
    for (size_t i = 0; i < json_array_size(nics); i++) {
        const json_t *nic = json_array_get(nics, i);
        json_t *row = json_pack("[s]", part_text(nic, "name"));
        for (size_t k = 0; k < COUNTER_COUNT; k++) {
            json_array_append_new(row, read_counter(nic, k));
        }
        json_array_append_new(rows, row);
    }
    json_decref(nics);
    return rows;
}

/* ---- addresses ---- */

/* After a failure, the machine only shows no addresses. */
static void read_neighbors(struct buf *answers)
{
    const struct ndmsg header = {.ndm_family = AF_UNSPEC};
    struct netlink_space space = {0};
    int fd = -1;
    const struct nlmsghdr *request = netlink__begin(&space, RTM_GETNEIGH, NLM_F_DUMP, &header, sizeof header);
    if (netlink__open(NETLINK_ROUTE, 0, &fd, ERROR_IGNORED) == STATUS_OK) {
        netlink__query(fd, request, answers, ERROR_IGNORED);
        close(fd);
    }
}

static json_t *describe_address(const char *text)
{
    return json_pack("{s:s, s:s, s:s}", "family", strchr(text, ':') == NULL ? "inet" : "inet6", "address", text,
                     "scope", str_prefix(text, "fe80:") || str_prefix(text, "169.254.") ? "link" : "global");
}

/* Returns NULL unless the message is an address that answers with this MAC address. */
static json_t *describe_neighbor(const struct nlmsghdr *message, const struct ether_addr *hwaddr)
{
    const struct ndmsg *neighbor = NLMSG_DATA(message);
    const struct netlink_attributes list = netlink__attributes(message, sizeof *neighbor);
    const struct nlattr *link = netlink__find(list, NDA_LLADDR), *address = netlink__find(list, NDA_DST);
    char text[INET6_ADDRSTRLEN];
    if (link == NULL || address == NULL || mnl_attr_get_payload_len(link) != sizeof *hwaddr ||
        memcmp(mnl_attr_get_payload(link), hwaddr, sizeof *hwaddr) != 0 ||
        inet_ntop(neighbor->ndm_family, mnl_attr_get_payload(address), text, sizeof text) == NULL) {
        return NULL;
    }
    return describe_address(text);
}

/* On a LAN, the host is not the machine's router, so its neighbor table may never have the machine. */
static json_t *find_lan_addresses(const json_t *nic)
{
    json_t *addresses = json_array();
    nic_lan__list_addresses(nic, addresses);
    for (size_t i = 0; i < json_array_size(addresses); i++) {
        json_array_set_new(addresses, i, describe_address(json_string_value(json_array_get(addresses, i))));
    }
    return addresses;
}

static json_t *find_addresses(const json_t *nic, const struct buf *neighbors)
{
    json_t *addresses = find_lan_addresses(nic);
    struct ether_addr hwaddr;
    if (json_array_size(addresses) > 0) {
        return addresses;
    }
    const char *interface = part_text(nic, str_eq(part_text(nic, "type"), "bridged") ? "parent" : "host_name");
    const int index = ether_aton_r(part_text(nic, "hwaddr"), &hwaddr) != NULL ? (int)if_nametoindex(interface) : 0;
    for (const struct nlmsghdr *message = netlink__next_message(neighbors, NULL);
         message != NULL && index > 0 && json_array_size(addresses) < ADDRESSES_MAX;
         message = netlink__next_message(neighbors, message)) {
        if (message->nlmsg_type == RTM_NEWNEIGH && ((const struct ndmsg *)NLMSG_DATA(message))->ndm_ifindex == index) {
            json_array_append_new(addresses, describe_neighbor(message, &hwaddr)); /* ignores NULL */
        }
    }
    return addresses;
}

json_t *guest_nics__describe(const struct host *host, const char *key)
{
    json_t *nics = list_nics(host, key), *network = json_object();
    struct buf neighbors = {0};
    if (json_array_size(nics) > 0) {
        read_neighbors(&neighbors);
    }
    for (size_t i = 0; i < json_array_size(nics); i++) {
        const json_t *nic = json_array_get(nics, i);
        const char *interface = part_text(nic, "host_name");
        json_t *values = json_object();
        for (size_t k = 0; k < COUNTER_COUNT; k++) {
            json_object_set_new(values, counters[k].field, read_counter(nic, k));
        }
        const bool up = sysfs_number("", 0, "/sys/class/net/%s/carrier", interface) > 0;
        json_object_set_new(network, part_text(nic, "name"),
                            json_pack("{s:s, s:s, s:s, s:s, s:I, s:o, s:o}", "hwaddr", part_text(nic, "hwaddr"),
                                      "host_name", interface, "state", up ? "up" : "down", "type", "broadcast", "mtu",
                                      (json_int_t)sysfs_number("", 0, "/sys/class/net/%s/mtu", interface), "counters",
                                      values, "addresses", find_addresses(nic, &neighbors)));
    }
    buf_free(&neighbors);
    json_decref(nics);
    return network;
}
