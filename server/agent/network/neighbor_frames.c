/* See neighbor_frames.h. */
#include "neighbor_frames.h"

#include <arpa/inet.h>
#include <errno.h>
#include <linux/filter.h>
#include <linux/if_packet.h>
#include <netinet/icmp6.h>
#include <netinet/if_ether.h>
#include <netinet/ip6.h>
#include <stdcountof.h>
#include <string.h>
#include <unistd.h>

enum { SOCKET_BUFFER_BYTES = 8 << 20, OPTION_EXPERIMENT = 253 /* RFC 4727 */, OPTION_UNIT_BYTES = 8 };

struct hwaddr_option {
    struct nd_opt_hdr header;
    uint8_t hwaddr[ETH_ALEN];
};

struct solicitation {
    struct ip6_hdr ip;
    struct nd_neighbor_solicit message;
    struct hwaddr_option source;
};

struct advertisement {
    struct ip6_hdr ip;
    struct nd_neighbor_advert message;
    struct nd_opt_hdr option;
    struct neighbor_advert advert;
    uint8_t padding[6];
    struct hwaddr_option target; /* only if it announces */
};
static_assert(8 * (offsetof(struct advertisement, advert) - sizeof(struct ip6_hdr)) == NEIGHBOR_SENDER_OFFSET_BITS,
              "nftables reads the sender there");

struct arp_advert {
    struct ether_arp arp;
    struct neighbor_advert advert;
};

/* ---- writing ---- */

/* Completes the IPv6 header, which has its addresses, and the checksum of the message that follows it. */
static size_t finish_icmp(const void *packet, size_t bytes, uint8_t *frame)
{
    const uint16_t length = (uint16_t)(bytes - sizeof(struct ip6_hdr));
    struct ip6_hdr ip;
    memcpy(frame, packet, bytes);
    memcpy(&ip, frame, sizeof ip);
    ip.ip6_flow = htonl(6U << 28);
    ip.ip6_plen = htons(length);
    ip.ip6_nxt = IPPROTO_ICMPV6;
    ip.ip6_hlim = 255;
    memcpy(frame, &ip, sizeof ip);
    uint32_t sum = length + IPPROTO_ICMPV6;
    for (size_t i = offsetof(struct ip6_hdr, ip6_src); i < bytes; i += 2) {
        sum += (uint32_t)frame[i] << 8 | frame[i + 1];
    }
    sum = (sum & 0xffff) + (sum >> 16);
    const uint16_t checksum = htons((uint16_t) ~(sum + (sum >> 16)));
    memcpy(frame + sizeof ip + offsetof(struct icmp6_hdr, icmp6_cksum), &checksum, sizeof checksum);
    return bytes;
}

/* The sender's address stays 0.0.0.0, so that no neighbor table gets an entry. */
static struct ether_arp arp_probe(const struct neighbor_link *link, const struct subnet *target)
{
    struct ether_arp packet = {.ea_hdr = {htons(ARPHRD_ETHER), htons(ETH_P_IP), ETH_ALEN, 4, htons(ARPOP_REQUEST)}};
    memcpy(packet.arp_sha, link->hwaddr, ETH_ALEN);
    memcpy(packet.arp_tpa, target->address, 4);
    return packet;
}

size_t neighbor_write_query(const struct neighbor_link *link, const struct subnet *target, bool unicast, uint8_t *frame)
{
    static const uint8_t solicited_node[13] = {0xff, 0x02, [11] = 0x01, 0xff};
    if (target->family == AF_INET) {
        const struct ether_arp packet = arp_probe(link, target);
        memcpy(frame, &packet, sizeof packet);
        return sizeof packet;
    }
    struct solicitation packet = {.source.header = {ND_OPT_SOURCE_LINKADDR, 1}};
    packet.message.nd_ns_type = ND_NEIGHBOR_SOLICIT;
    memcpy(&packet.message.nd_ns_target, target->address, 16);
    memcpy(&packet.ip.ip6_src, link->own.address, 16);
    memcpy(&packet.ip.ip6_dst, target->address, 16);
    if (!unicast) {
        memcpy(&packet.ip.ip6_dst, solicited_node, sizeof solicited_node);
    }
    memcpy(packet.source.hwaddr, link->hwaddr, ETH_ALEN);
    return finish_icmp(&packet, sizeof packet, frame);
}

size_t neighbor_write_advert(const struct neighbor_link *link, const struct subnet *target,
                             const struct neighbor_advert *advert, bool announces, uint8_t *frame)
{
    static const uint8_t all_nodes[16] = {0xff, 0x02, [15] = 0x01};
    if (target->family == AF_INET) {
        struct arp_advert packet = {arp_probe(link, target), *advert};
        memcpy(packet.arp.arp_tha, advert->sender, ETH_ALEN);
        if (announces) {
            memcpy(packet.arp.arp_spa, target->address, 4);
        }
        memcpy(frame, &packet, sizeof packet);
        return sizeof packet;
    }
    const size_t option_bytes = offsetof(struct advertisement, target) - offsetof(struct advertisement, option);
    struct advertisement packet = {.option = {OPTION_EXPERIMENT, (uint8_t)(option_bytes / OPTION_UNIT_BYTES)},
                                   .advert = *advert,
                                   .target.header = {ND_OPT_TARGET_LINKADDR, 1}};
    packet.message.nd_na_type = ND_NEIGHBOR_ADVERT;
    packet.message.nd_na_flags_reserved = announces ? ND_NA_FLAG_OVERRIDE : 0;
    memcpy(&packet.message.nd_na_target, target->address, 16);
    memcpy(&packet.ip.ip6_src, target->address, 16);
    memcpy(&packet.ip.ip6_dst, all_nodes, 16);
    memcpy(packet.target.hwaddr, link->hwaddr, ETH_ALEN);
    return finish_icmp(&packet, announces ? sizeof packet : offsetof(struct advertisement, target), frame);
}

/* ---- reading ---- */

static void parse_arp(const uint8_t *frame, size_t bytes, struct neighbor_message *out)
{
    static const uint8_t nobody[ETH_ALEN];
    struct arp_advert packet = {0};
    memcpy(&packet, frame, bytes < sizeof packet ? bytes : sizeof packet);
    if (bytes < sizeof packet.arp || packet.arp.arp_hln != ETH_ALEN || packet.arp.arp_pln != 4) {
        return;
    }
    if (packet.arp.arp_op == htons(ARPOP_REPLY)) {
        out->kind = NEIGHBOR_ANSWER;
        memcpy(out->target.address, packet.arp.arp_spa, 4);
    } else if (bytes >= sizeof packet && memcmp(packet.advert.sender, nobody, ETH_ALEN) != 0 &&
               memcmp(packet.advert.sender, packet.arp.arp_tha, ETH_ALEN) == 0) {
        out->kind = NEIGHBOR_ADVERT;
        out->advert = packet.advert;
        memcpy(out->target.address, packet.arp.arp_tpa, 4);
    } else if (memcmp(packet.arp.arp_spa, nobody, 4) == 0) {
        out->kind = NEIGHBOR_QUERY;
        memcpy(out->target.address, packet.arp.arp_tpa, 4);
    }
}

static void parse_icmp(const uint8_t *frame, size_t bytes, struct neighbor_message *out)
{
    struct advertisement packet = {0};
    memcpy(&packet, frame, bytes < sizeof packet ? bytes : sizeof packet);
    if (bytes < offsetof(struct advertisement, option) || packet.ip.ip6_nxt != IPPROTO_ICMPV6 ||
        packet.ip.ip6_hlim != 255) {
        return;
    }
    if (packet.message.nd_na_type == ND_NEIGHBOR_SOLICIT) { /* it has its target in the same place */
        out->kind = NEIGHBOR_QUERY;
        memcpy(out->target.address, &packet.message.nd_na_target, 16);
    }
    if (packet.message.nd_na_type != ND_NEIGHBOR_ADVERT) {
        return;
    }
    const bool is_advert =
        bytes >= offsetof(struct advertisement, target) && packet.option.nd_opt_type == OPTION_EXPERIMENT;
    out->kind = is_advert ? NEIGHBOR_ADVERT : NEIGHBOR_ANSWER;
    out->advert = packet.advert;
    memcpy(out->target.address, &packet.message.nd_na_target, 16);
}

void neighbor_parse(int family, const uint8_t *frame, size_t bytes, struct neighbor_message *out)
{
    *out = (struct neighbor_message){.target = {.family = family, .prefix = family == AF_INET ? 32 : 128}};
    (family == AF_INET ? parse_arp : parse_icmp)(frame, bytes, out);
}

/* ---- sockets ---- */

static struct sockaddr_ll link_address(int family, int index)
{
    const uint16_t type = family == AF_PACKET ? ETHERTYPE_ECHO_REQUEST : family == AF_INET ? ETH_P_ARP : ETH_P_IPV6;
    return (struct sockaddr_ll){
        .sll_family = AF_PACKET, .sll_protocol = htons(type), .sll_ifindex = index, .sll_halen = ETH_ALEN};
}

int neighbor_open(int family, int index, bool with_adverts)
{
    const bool arp = family == AF_INET;
    struct sock_filter code[] = {
        BPF_STMT(BPF_LD | BPF_B | BPF_ABS, 6), /* the high byte of ARP's operation, or IPv6's next header */
        BPF_JUMP(BPF_JMP | BPF_JEQ, arp ? 0 : IPPROTO_ICMPV6, 0, 4),
        BPF_STMT(BPF_LD | BPF_B | BPF_ABS, arp ? 7 : sizeof(struct ip6_hdr)),
        BPF_JUMP(BPF_JMP | BPF_JEQ, arp ? ARPOP_REPLY : ND_NEIGHBOR_ADVERT, 1, with_adverts ? 0 : 2),
        BPF_JUMP(BPF_JMP | BPF_JEQ, arp ? ARPOP_REQUEST : ND_NEIGHBOR_SOLICIT, 0, 1),
        BPF_STMT(BPF_RET, NEIGHBOR_FRAME_BYTES_MAX),
        BPF_STMT(BPF_RET, 0),
    };
    const struct sock_fprog program = {.len = countof(code), .filter = code};
    const struct sockaddr_ll link = link_address(family, index);
    const int bytes = SOCKET_BUFFER_BYTES;
    const int fd = socket(AF_PACKET, SOCK_DGRAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);
    if (fd < 0) {
        return -1;
    }
    /* A daemon in a container may not enlarge the buffers. Queries that do not fit are repeated. */
    (void)setsockopt(fd, SOL_SOCKET, SO_RCVBUFFORCE, &bytes, sizeof bytes);
    (void)setsockopt(fd, SOL_SOCKET, SO_SNDBUFFORCE, &bytes, sizeof bytes);
    if (setsockopt(fd, SOL_SOCKET, SO_ATTACH_FILTER, &program, sizeof program) != 0 ||
        bind(fd, (const struct sockaddr *)&link, sizeof link) != 0) {
        const int failure = errno;
        close(fd);
        errno = failure;
        return -1;
    }
    return fd;
}

void neighbor_send(int fd, int family, int index, const uint8_t *to, const uint8_t *frame, size_t bytes)
{
    struct sockaddr_ll link = link_address(family, index);
    if (to != NULL) {
        memcpy(link.sll_addr, to, ETH_ALEN);
    } else if (family == AF_INET) {
        memset(link.sll_addr, 0xff, ETH_ALEN);
    } else {
        memset(link.sll_addr, 0x33, 2);
        memcpy(link.sll_addr + 2, frame + sizeof(struct ip6_hdr) - 4, 4);
    }
    (void)sendto(fd, frame, bytes, 0, (const struct sockaddr *)&link, sizeof link);
}

bool neighbor_receive(int fd, int family, struct neighbor_message *out)
{
    uint8_t frame[NEIGHBOR_FRAME_BYTES_MAX];
    struct sockaddr_ll from = {0};
    socklen_t length = sizeof from;
    const ssize_t bytes = recvfrom(fd, frame, sizeof frame, 0, (struct sockaddr *)&from, &length);
    if (bytes < 0) {
        return false;
    }
    /* Frames of a VLAN that this host lacks arrive as those of other hosts. */
    neighbor_parse(family, frame, from.sll_pkttype != PACKET_OTHERHOST ? (size_t)bytes : 0, out);
    out->index = from.sll_ifindex;
    out->unicast = from.sll_pkttype == PACKET_HOST;
    memcpy(out->source, from.sll_addr, ETH_ALEN);
    return true;
}
