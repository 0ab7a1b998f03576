/* ARP and IPv6 neighbor discovery on packet sockets, for the probes of overlays and for failover addresses. A frame
 * here begins after the Ethernet header. Any thread. */
#ifndef COVEY_SERVER_AGENT_NETWORK_NEIGHBOR_FRAMES_H
#define COVEY_SERVER_AGENT_NETWORK_NEIGHBOR_FRAMES_H

#include "ip_addresses.h"

enum { MAC_BYTES = 6, NEIGHBOR_FRAME_BYTES_MAX = 128 };
/* With the family AF_PACKET, neighbor_send() sends an echo request, whose contents are free, and neighbor_receive()
 * fills only the last three fields. These are the two EtherTypes that IEEE 802 leaves to local use. */
enum { ETHERTYPE_ECHO_REQUEST = 0x88b5, ETHERTYPE_ECHO_REPLY = 0x88b6 };

/* This host's end of a link. */
struct neighbor_link {
    int index;
    uint8_t hwaddr[MAC_BYTES];
    struct subnet own; /* one of its addresses; an ARP query needs none */
};

/* What a member adds to a frame about a failover address. Other hosts ignore it. This is the format on the wire. */
struct neighbor_advert {
    uint8_t sender[MAC_BYTES]; /* the MAC address of the member's bridge in the overlay */
    uint8_t priority;
    uint8_t holds;       /* 1, or 0 if the sender only wants the holder's kernel to stop answering */
    uint8_t address[16]; /* the sender's own, on this link */
};
/* Where nftables finds `sender` in an ICMPv6 message. In ARP, it is the target's hardware address. */
enum { NEIGHBOR_SENDER_OFFSET_BITS = 208 };

/* These write at most NEIGHBOR_FRAME_BYTES_MAX bytes and return their number. A query asks who has `target`; with
 * `unicast` it is for one known host. An advert that `announces` also points the neighbors' caches to this host. */
size_t neighbor_write_query(const struct neighbor_link *link, const struct subnet *target, bool unicast,
                            uint8_t *frame);
size_t neighbor_write_advert(const struct neighbor_link *link, const struct subnet *target,
                             const struct neighbor_advert *advert, bool announces, uint8_t *frame);

struct neighbor_message {
    enum { NEIGHBOR_OTHER, NEIGHBOR_QUERY, NEIGHBOR_ANSWER, NEIGHBOR_ADVERT } kind;
    struct subnet target; /* the address that it is about */
    struct neighbor_advert advert;
    int index; /* of the link on which it has arrived */
    uint8_t source[MAC_BYTES];
    bool unicast;
};
/* Sets all but the last three fields. Pure. */
void neighbor_parse(int family, const uint8_t *frame, size_t bytes, struct neighbor_message *out);

/* Returns a non-blocking socket for one link, or with index 0 for all, or -1 and errno. It gets no queries and may
 * miss adverts, unless `with_adverts` is set. */
int neighbor_open(int family, int index, bool with_adverts);
/* `to` is NULL for a broadcast, or for the multicast group of an IPv6 frame. A frame that cannot be sent is lost. */
void neighbor_send(int fd, int family, int index, const uint8_t *to, const uint8_t *frame, size_t bytes);
/* Returns false if no frame is waiting. */
bool neighbor_receive(int fd, int family, struct neighbor_message *out);

#endif
