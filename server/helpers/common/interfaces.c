/* See interfaces.h. The static guest agent contains this file, and Debian has no static libmnl. */
#include "interfaces.h"

#include <arpa/inet.h>
#include <errno.h>
#include <ifaddrs.h>
#include <linux/if_link.h>
#include <linux/netlink.h>
#include <linux/rtnetlink.h>
#include <net/if.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

enum { NETLINK_BUFFER_BYTES = 64 << 10, NETLINK_WAIT_S = 5 };

static const char *type_name(unsigned flags)
{
    if (flags & IFF_LOOPBACK)
        return "loopback";
    if (flags & IFF_POINTOPOINT)
        return "point-to-point";
    return flags & IFF_BROADCAST ? "broadcast" : "unknown";
}

static json_t *counters(const struct rtnl_link_stats64 *s)
{
    return json_pack("{s:I, s:I, s:I, s:I, s:I, s:I, s:I, s:I}", "bytes_received", (json_int_t)s->rx_bytes,
                     "bytes_sent", (json_int_t)s->tx_bytes, "packets_received", (json_int_t)s->rx_packets,
                     "packets_sent", (json_int_t)s->tx_packets, "errors_received", (json_int_t)s->rx_errors,
                     "errors_sent", (json_int_t)s->tx_errors, "packets_dropped_outbound", (json_int_t)s->tx_dropped,
                     "packets_dropped_inbound", (json_int_t)s->rx_dropped);
}

/* One RTM_NEWLINK message. "peer" is the index of the other end of a veth pair in the host's namespace. */
static void add_link(const struct nlmsghdr *head, json_t *network)
{
    const struct ifinfomsg *info = NLMSG_DATA(head);
    const char *name = NULL;
    char mac[18] = "";
    struct rtnl_link_stats64 stats = {0};
    uint32_t mtu = 0, peer = 0;
    bool elsewhere = false;
    int left = (int)IFLA_PAYLOAD(head);
    for (const struct rtattr *a = IFLA_RTA(info); RTA_OK(a, left); a = RTA_NEXT(a, left)) {
        const uint8_t *data = RTA_DATA(a);
        size_t len = RTA_PAYLOAD(a);
        if (a->rta_type == IFLA_IFNAME && memchr(data, 0, len))
            name = (const char *)data;
        else if (a->rta_type == IFLA_ADDRESS && len == 6)
            snprintf(mac, sizeof(mac), "%02x:%02x:%02x:%02x:%02x:%02x", data[0], data[1], data[2], data[3], data[4],
                     data[5]);
        else if (a->rta_type == IFLA_MTU && len >= sizeof(mtu))
            memcpy(&mtu, data, sizeof(mtu));
        else if (a->rta_type == IFLA_LINK && len >= sizeof(peer))
            memcpy(&peer, data, sizeof(peer));
        else if (a->rta_type == IFLA_LINK_NETNSID)
            elsewhere = true;
        else if (a->rta_type == IFLA_STATS64)
            memcpy(&stats, data, len < sizeof(stats) ? len : sizeof(stats));
    }
    if (!name || json_object_size(network) >= INTERFACES_MAX)
        return;
    json_t *one =
        json_pack("{s:s, s:s, s:I, s:s, s:s, s:I, s:o, s:o}", "hwaddr", mac, "host_name", "", "mtu", (json_int_t)mtu,
                  "state", info->ifi_flags & IFF_UP ? "up" : "down", "type", type_name(info->ifi_flags), "peer",
                  (json_int_t)(elsewhere ? peer : 0), "counters", counters(&stats), "addresses", json_array());
    if (one)
        json_object_set_new(network, name, one);
}

/* Adds the links of one netlink datagram. Returns true if it ends the dump. */
static bool add_links(const char *buffer, int left, json_t *network)
{
    for (const struct nlmsghdr *head = (const struct nlmsghdr *)buffer; NLMSG_OK(head, left);
         head = NLMSG_NEXT(head, left)) {
        if (head->nlmsg_type == NLMSG_DONE || head->nlmsg_type == NLMSG_ERROR)
            return true;
        if (head->nlmsg_type == RTM_NEWLINK && head->nlmsg_len >= NLMSG_SPACE(sizeof(struct ifinfomsg)))
            add_link(head, network);
    }
    return false;
}

/* Dumps the links of the current network namespace. */
static int dump_links(json_t *network, struct error *err)
{
    int fd = socket(AF_NETLINK, SOCK_RAW | SOCK_CLOEXEC, NETLINK_ROUTE);
    if (fd < 0)
        return error_errno(err, errno, "Failed to open netlink");
    struct timeval wait = {NETLINK_WAIT_S, 0};
    struct {
        struct nlmsghdr head;
        struct ifinfomsg info;
    } request = {.head = {.nlmsg_len = sizeof(request),
                          .nlmsg_type = RTM_GETLINK,
                          .nlmsg_flags = NLM_F_REQUEST | NLM_F_DUMP,
                          .nlmsg_seq = 1},
                 .info = {.ifi_family = AF_UNSPEC}};
    if (setsockopt(fd, SOL_SOCKET, SO_RCVTIMEO, &wait, sizeof(wait)) < 0 ||
        send(fd, &request, sizeof(request), 0) < 0) {
        error_errno(err, errno, "Failed to query netlink");
        close(fd);
        return err->code;
    }
    char *buffer = xmalloc(NETLINK_BUFFER_BYTES);
    bool done = false;
    int rc = STATUS_OK;
    while (!done && !rc) {
        ssize_t n = recv(fd, buffer, NETLINK_BUFFER_BYTES, 0);
        if (n <= 0) {
            rc = error_errno(err, n < 0 ? errno : EPIPE, "Failed to read netlink");
            break;
        }
        done = add_links(buffer, (int)n, network);
    }
    free(buffer);
    close(fd);
    return rc;
}

static int prefix_length(const uint8_t *mask, size_t len)
{
    int bits = 0;
    for (size_t i = 0; i < len; i++)
        bits += __builtin_popcount(mask[i]);
    return bits;
}

static void add_address(const struct ifaddrs *one, json_t *network)
{
    char name[IF_NAMESIZE];
    snprintf(name, sizeof(name), "%.*s", (int)strcspn(one->ifa_name, ":"),
             one->ifa_name); /* an IPv4 address may have a label such as "eth0:1" */
    json_t *interface = json_object_get(network, name);
    if (!interface || !one->ifa_addr || !one->ifa_netmask)
        return;
    char text[INET6_ADDRSTRLEN], prefix[12];
    const char *family, *scope;
    if (one->ifa_addr->sa_family == AF_INET) {
        const struct sockaddr_in *in = (const void *)one->ifa_addr, *mask = (const void *)one->ifa_netmask;
        family = "inet";
        uint32_t address = ntohl(in->sin_addr.s_addr);
        scope = address >> 24 == 127 ? "local" : address >> 16 == 0xa9fe ? "link" : "global";
        inet_ntop(AF_INET, &in->sin_addr, text, sizeof(text));
        snprintf(prefix, sizeof(prefix), "%d", prefix_length((const uint8_t *)&mask->sin_addr, 4));
    } else if (one->ifa_addr->sa_family == AF_INET6) {
        const struct sockaddr_in6 *in = (const void *)one->ifa_addr, *mask = (const void *)one->ifa_netmask;
        family = "inet6";
        scope = IN6_IS_ADDR_LOOPBACK(&in->sin6_addr)    ? "local"
                : IN6_IS_ADDR_LINKLOCAL(&in->sin6_addr) ? "link"
                                                        : "global";
        inet_ntop(AF_INET6, &in->sin6_addr, text, sizeof(text));
        snprintf(prefix, sizeof(prefix), "%d", prefix_length((const uint8_t *)&mask->sin6_addr, 16));
    } else {
        return;
    }
    json_t *list = json_object_get(interface, "addresses");
    if (json_array_size(list) < ADDRESSES_MAX)
        json_array_append_new(list, json_pack("{s:s, s:s, s:s, s:s}", "family", family, "address", text, "netmask",
                                              prefix, "scope", scope));
}

int interfaces_read(json_t *network, struct error *err)
{
    struct ifaddrs *addresses = NULL;
    if (dump_links(network, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (getifaddrs(&addresses) < 0) {
        return error_errno(err, errno, "Failed to read the instance's addresses");
    }
    for (const struct ifaddrs *one = addresses; one != NULL; one = one->ifa_next) {
        add_address(one, network);
    }
    freeifaddrs(addresses);
    return STATUS_OK;
}
