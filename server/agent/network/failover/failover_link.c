/* See failover_link.h. */
#include "failover_link.h"

#include "server/agent/system/netlink.h"

#include <errno.h>
#include <linux/if_packet.h>
#include <linux/rtnetlink.h>
#include <net/if_arp.h>
#include <netinet/in.h>
#include <poll.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

enum { PROBES = 3, PROBE_MS = 250 };

static size_t bytes_of(const struct subnet *address)
{
    return address->family == AF_INET ? 4 : 16;
}

/* ---- links ---- */

static const uint8_t *address_in(const struct sockaddr *address, int family)
{
    return family == AF_INET ? (const uint8_t *)&((const struct sockaddr_in *)address)->sin_addr
                             : (const uint8_t *)&((const struct sockaddr_in6 *)address)->sin6_addr;
}

static bool read_address(const struct ifaddrs *one, int family, struct subnet *out)
{
    if (one->ifa_addr == NULL || one->ifa_netmask == NULL || one->ifa_addr->sa_family != family) {
        return false;
    }
    *out = (struct subnet){.family = family};
    memcpy(out->address, address_in(one->ifa_addr, family), bytes_of(out));
    for (size_t i = 0; i < bytes_of(out); i++) {
        out->prefix += (unsigned)__builtin_popcount(address_in(one->ifa_netmask, family)[i]);
    }
    return true;
}

static const struct sockaddr_ll *ethernet_address(const struct ifaddrs *one)
{
    const struct sockaddr_ll *link = (const struct sockaddr_ll *)one->ifa_addr;
    return link != NULL && link->sll_family == AF_PACKET && link->sll_hatype == ARPHRD_ETHER ? link : NULL;
}

/* The name of an IPv4 address can have a label after a colon. */
static bool belongs_to(const struct ifaddrs *address, const char *interface)
{
    const size_t length = strlen(interface);
    return strncmp(address->ifa_name, interface, length) == 0 &&
           (address->ifa_name[length] == '\0' || address->ifa_name[length] == ':');
}

static void use_link_of(const struct ifaddrs *interfaces, const struct ifaddrs *address, const struct subnet *own,
                        struct failover_link *out)
{
    for (const struct ifaddrs *one = interfaces; one != NULL; one = one->ifa_next) {
        const struct sockaddr_ll *link = ethernet_address(one);
        /* The name becomes input of nft. */
        if (link != NULL && belongs_to(address, one->ifa_name) && strpbrk(one->ifa_name, "\"\\*") == NULL) {
            out->end.index = link->sll_ifindex;
            out->end.own = *own;
            memcpy(out->end.hwaddr, link->sll_addr, MAC_BYTES);
            snprintf(out->name, sizeof out->name, "%s", one->ifa_name);
            out->has_carrier = (one->ifa_flags & IFF_RUNNING) != 0;
        }
    }
}

void failover_link_find(const struct ifaddrs *interfaces, const struct subnet *address, struct failover_link *out)
{
    struct subnet own;
    memset(out, 0, sizeof *out);
    for (const struct ifaddrs *one = interfaces; one != NULL; one = one->ifa_next) {
        if (read_address(one, address->family, &own) && own.prefix < 8 * bytes_of(&own) &&
            (own.prefix > out->end.own.prefix || (own.prefix == out->end.own.prefix && !out->has_carrier)) &&
            subnet_contains(&own, address) && subnet_usable(&own, address)) {
            use_link_of(interfaces, one, &own, out);
        }
    }
    for (const struct ifaddrs *one = interfaces; one != NULL; one = one->ifa_next) {
        if (read_address(one, address->family, &own) && memcmp(own.address, address->address, bytes_of(&own)) == 0) {
            const bool as_added = own.prefix == 8 * bytes_of(&own) && belongs_to(one, out->name);
            out->has_address = out->has_address || as_added;
            out->is_hosts_own = out->is_hosts_own || !as_added;
        }
    }
}

bool failover_link_is_own_hwaddr(const struct ifaddrs *interfaces, const uint8_t hwaddr[MAC_BYTES])
{
    for (const struct ifaddrs *one = interfaces; one != NULL; one = one->ifa_next) {
        if (ethernet_address(one) != NULL && memcmp(ethernet_address(one)->sll_addr, hwaddr, MAC_BYTES) == 0) {
            return true;
        }
    }
    return false;
}

/* ---- neighbors ---- */

static bool read_neighbor(const struct nlmsghdr *message, const struct neighbor_link *link,
                          const uint8_t hwaddr[MAC_BYTES], struct subnet *out)
{
    const struct ndmsg *header = NLMSG_DATA(message);
    if (message->nlmsg_type != RTM_NEWNEIGH || header->ndm_ifindex != link->index) {
        return false;
    }
    const struct netlink_attributes list = netlink__attributes(message, sizeof *header);
    const struct nlattr *found = netlink__find(list, NDA_LLADDR), *address = netlink__find(list, NDA_DST);
    const size_t bytes = bytes_of(&link->own);
    if (found == NULL || address == NULL || mnl_attr_get_payload_len(found) != MAC_BYTES ||
        mnl_attr_get_payload_len(address) != bytes || memcmp(mnl_attr_get_payload(found), hwaddr, MAC_BYTES) != 0) {
        return false;
    }
    *out = (struct subnet){.family = link->own.family, .prefix = (unsigned)(8 * bytes)};
    memcpy(out->address, mnl_attr_get_payload(address), bytes);
    return true;
}

bool failover_link_find_neighbor(const struct failover_link *link, const uint8_t hwaddr[MAC_BYTES],
                                 bool (*is_excluded)(const char *address), struct subnet *out)
{
    const struct ndmsg header = {.ndm_family = (uint8_t)link->end.own.family};
    struct netlink_space space = {0};
    struct buf answers = {0};
    bool found = false;
    int fd = -1;
    const struct nlmsghdr *request = netlink__begin(&space, RTM_GETNEIGH, NLM_F_DUMP, &header, sizeof header);
    if (netlink__open(NETLINK_ROUTE, 0, &fd, ERROR_IGNORED) == STATUS_OK) {
        netlink__query(fd, request, &answers, ERROR_IGNORED); /* A part of the table is better than none. */
        close(fd);
    }
    for (const struct nlmsghdr *message = netlink__next_message(&answers, NULL); message != NULL;
         message = netlink__next_message(&answers, message)) {
        struct subnet address;
        char text[SUBNET_TEXT_MAX];
        if (!read_neighbor(message, &link->end, hwaddr, &address)) {
            continue;
        }
        subnet_text(&address, false, text);
        if (!is_excluded(text) && (!found || subnet_contains(&link->end.own, &address))) {
            *out = address;
            found = true;
        }
    }
    buf_free(&answers);
    return found;
}

/* ---- addresses ---- */

int failover_link_set_address(int index, const struct subnet *address, bool present, struct error *err)
{
    const struct ifaddrmsg header = {.ifa_family = (uint8_t)address->family,
                                     .ifa_prefixlen = (uint8_t)(8 * bytes_of(address)),
                                     .ifa_index = (unsigned)index};
    const struct ifa_cacheinfo deprecated = {.ifa_prefered = 0, .ifa_valid = UINT32_MAX};
    struct netlink_space space = {0};
    int fd = -1;
    if (netlink__open(NETLINK_ROUTE, 0, &fd, err) != STATUS_OK) {
        return (int)err->code;
    }
    struct nlmsghdr *request = netlink__begin(&space, present ? RTM_NEWADDR : RTM_DELADDR,
                                              present ? NLM_F_CREATE | NLM_F_REPLACE : 0, &header, sizeof header);
    mnl_attr_put(request, IFA_LOCAL, bytes_of(address), address->address);
    mnl_attr_put(request, IFA_ADDRESS, bytes_of(address), address->address); /* so a deletion compares the prefix */
    if (present && address->family == AF_INET6) {
        mnl_attr_put(request, IFA_CACHEINFO, sizeof deprecated, &deprecated);
        mnl_attr_put_u32(request, IFA_FLAGS, IFA_F_NODAD | IFA_F_NOPREFIXROUTE);
    }
    const int status = netlink__send(fd, request, request->nlmsg_len, present ? err : ERROR_IGNORED);
    close(fd);
    return present ? status : STATUS_OK; /* A deletion fails only if the address or its interface is gone. */
}

int failover_link_probe(const struct failover_link *link, const struct subnet *address, bool *answered,
                        uint8_t hwaddr[MAC_BYTES], struct error *err)
{
    uint8_t frame[NEIGHBOR_FRAME_BYTES_MAX];
    const size_t bytes = neighbor_write_query(&link->end, address, false, frame);
    const int fd = neighbor_open(address->family, link->end.index, false);
    *answered = false;
    if (fd < 0) {
        return error_errno(err, errno, "Failed to open a packet socket on %s", link->name);
    }
    for (int i = 0; i < PROBES && !*answered; i++) {
        const int64_t end_ms = time_mono_ms() + PROBE_MS;
        neighbor_send(fd, address->family, link->end.index, NULL, frame, bytes);
        for (int64_t left_ms = PROBE_MS; left_ms > 0 && !*answered; left_ms = end_ms - time_mono_ms()) {
            struct neighbor_message message;
            if (poll(&(struct pollfd){.fd = fd, .events = POLLIN}, 1, (int)left_ms) > 0 &&
                neighbor_receive(fd, address->family, &message) && message.kind == NEIGHBOR_ANSWER &&
                subnet_contains(address, &message.target)) {
                *answered = true;
                memcpy(hwaddr, message.source, MAC_BYTES);
            }
        }
    }
    close(fd);
    return STATUS_OK;
}
