/* Finds the NIC that has sent a query. That is the one to whose MAC address the kernel will send the response, so a
 * forged source address gains nothing, and addresses that a guest has chosen itself need no record. */
#include "resolver.h"

#include "proto/core/cleanup.h"

#include <linux/neighbour.h>
#include <linux/rtnetlink.h>
#include <net/if.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum {
    NEIGHBOR_POLL_US = 2000,
    NEIGHBOR_POLLS_MAX = 500,
    DISCARD_PORT = 9,
    REPLY_BYTES = 1024,
};

static const uint8_t *address_of(const union endpoint *endpoint, size_t *size)
{
    const bool is_ipv4 = endpoint->any.sa_family == AF_INET;
    *size = is_ipv4 ? sizeof endpoint->ipv4.sin_addr : sizeof endpoint->ipv6.sin6_addr;
    return is_ipv4 ? (const void *)&endpoint->ipv4.sin_addr : (const void *)&endpoint->ipv6.sin6_addr;
}

/* Whether the source is in one of the bridge's subnets, and is not the host itself. */
static bool is_neighbor(const union endpoint *source)
{
    size_t size = 0;
    const uint8_t *address = address_of(source, &size);
    bool is_inside = source->any.sa_family == AF_INET6 && source->ipv6.sin6_scope_id == settings.bridge;
    for (size_t i = 0; i < settings.address_count; i++) {
        if (settings.addresses[i].any.sa_family != source->any.sa_family) {
            continue;
        }
        const uint8_t *own = address_of(&settings.addresses[i], &size), *mask = address_of(&settings.masks[i], &size);
        if (memcmp(own, address, size) == 0) {
            return false;
        }
        size_t equal = 0;
        while (equal < size && ((own[equal] ^ address[equal]) & mask[equal]) == 0) {
            equal++;
        }
        is_inside = is_inside || equal == size;
    }
    return is_inside;
}

/* ---- the kernel's tables ---- */

struct entry {
    struct ether_addr hwaddr;
    unsigned interface;
};

static void add_attribute(struct nlmsghdr *header, uint16_t type, const void *data, size_t size)
{
    struct rtattr *attribute = (void *)((char *)header + header->nlmsg_len);
    *attribute = (struct rtattr){.rta_type = type, .rta_len = (uint16_t)RTA_LENGTH(size)};
    memcpy(RTA_DATA(attribute), data, size);
    header->nlmsg_len += RTA_SPACE(size);
}

/* Reads the neighbor with an IP address, or for AF_BRIDGE the forwarding entry of a MAC address. */
static bool read_entry(uint8_t family, const void *address, size_t size, struct entry *out)
{
    alignas(struct nlmsghdr) char buffer[REPLY_BYTES] = {0};
    struct nlmsghdr *header = (void *)buffer;
    struct ndmsg *neighbor = NLMSG_DATA(header);
    *header = (struct nlmsghdr){
        .nlmsg_len = NLMSG_SPACE(sizeof *neighbor), .nlmsg_type = RTM_GETNEIGH, .nlmsg_flags = NLM_F_REQUEST};
    *neighbor = (struct ndmsg){.ndm_family = family, .ndm_ifindex = family == AF_BRIDGE ? 0 : (int)settings.bridge};
    add_attribute(header, family == AF_BRIDGE ? NDA_LLADDR : NDA_DST, address, size);
    if (family == AF_BRIDGE) {
        add_attribute(header, NDA_MASTER, &settings.bridge, sizeof settings.bridge);
    }
    AUTO(close_descriptor) const int fd = socket(AF_NETLINK, SOCK_RAW | SOCK_CLOEXEC, NETLINK_ROUTE);
    if (fd < 0 || send(fd, buffer, header->nlmsg_len, 0) < 0 || recv(fd, buffer, sizeof buffer, 0) < 0 ||
        header->nlmsg_len > sizeof buffer || header->nlmsg_type != RTM_NEWNEIGH) {
        return false;
    }
    for (size_t at = NLMSG_SPACE(sizeof *neighbor); at < header->nlmsg_len;) {
        const struct rtattr *attribute = (const void *)(buffer + at);
        if (attribute->rta_type == NDA_LLADDR && attribute->rta_len == RTA_LENGTH(sizeof out->hwaddr)) {
            memcpy(&out->hwaddr, attribute + 1, sizeof out->hwaddr);
            out->interface = (unsigned)neighbor->ndm_ifindex;
            return true;
        }
        at += RTA_ALIGN(attribute->rta_len);
    }
    return false;
}

/* An empty datagram makes the kernel ask for the MAC address. */
static void solicit(union endpoint neighbor)
{
    AUTO(close_descriptor) const int fd = socket(neighbor.any.sa_family, SOCK_DGRAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);
    neighbor.ipv4.sin_port = htons(DISCARD_PORT);               /* Both families have the port here. */
    (void)sendto(fd, "", 0, 0, &neighbor.any, sizeof neighbor); /* After a failure, the neighbor stays unknown. */
}

static bool find_neighbor(const union endpoint *source, struct ether_addr *out)
{
    size_t size = 0;
    const uint8_t *address = address_of(source, &size);
    struct entry entry;
    for (int polls = 0; !read_entry((uint8_t)source->any.sa_family, address, size, &entry); polls++) {
        if (polls == NEIGHBOR_POLLS_MAX) {
            return false;
        }
        if (polls == 0) {
            solicit(*source);
        }
        usleep(NEIGHBOR_POLL_US);
    }
    *out = entry.hwaddr;
    return true;
}

/* Whether the NIC has been running on this host since before the upgrade. A tunnel's port can be in that group too. */
static bool has_exempt_port(const struct ether_addr *hwaddr)
{
    struct entry entry;
    char port[IF_NAMESIZE];
    if (!read_entry(AF_BRIDGE, hwaddr, sizeof *hwaddr, &entry) || if_indextoname(entry.interface, port) == NULL ||
        str_prefix(port, "covey-")) {
        return false;
    }
    AUTO(free_memory) char *path = xasprintf("/sys/class/net/%s/netdev_group", port);
    struct buf text = {0};
    const bool is_exempt = file_read(path, REPLY_BYTES, &text, ERROR_IGNORED) == STATUS_OK && text.len > 0 &&
                           strtol(text.data, NULL, 10) == EXEMPT_PORT_GROUP;
    buf_free(&text);
    return is_exempt;
}

/* ---- the asker ---- */

/* Neighbor discovery can claim another MAC address for an IPv6 address, but a derived address names its NIC. */
static bool derive_hwaddr(const union endpoint *source, struct ether_addr *out)
{
    const uint8_t *id = source->ipv6.sin6_addr.s6_addr + 8;
    if (source->any.sa_family != AF_INET6 || id[3] != 0xff || id[4] != 0xfe) {
        return false;
    }
    *out = (struct ether_addr){{id[0] ^ 2, id[1], id[2], id[5], id[6], id[7]}};
    return true;
}

bool asker_identify(const union endpoint *source, struct asker *out)
{
    struct ether_addr hwaddr, derived;
    *out = (struct asker){.sees_all = true};
    if (!is_neighbor(source)) {
        return true;
    }
    if (!find_neighbor(source, &hwaddr)) {
        return false;
    }
    if (nics_find_project(&hwaddr, out->project)) {
        out->sees_all = has_exempt_port(&hwaddr);
    } else if (derive_hwaddr(source, &derived) && nics_find_project(&derived, out->project)) {
        out->sees_all = false;
    }
    return true;
}
