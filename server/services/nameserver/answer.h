/* Decides who may read a zone, and builds the messages of a response one at a time. Pure. */
#ifndef COVEY_SERVER_SERVICES_NAMESERVER_ANSWER_H
#define COVEY_SERVER_SERVICES_NAMESERVER_ANSWER_H

#include "copies.h"
#include "query.h"

enum {
    DNS_UDP_BYTES = 512,        /* the limit without EDNS */
    DNS_EDNS_BYTES = 1232,      /* the limit with EDNS, which avoids fragmentation */
    DNS_TRANSFER_BYTES = 32768, /* of the records in one message of a transfer */
};

/* The peer that the sender of a well-formed query matches, or NULL. `zone` may be NULL. */
const struct zone_peer *answer_find_peer(const struct zone_copy *zone, const struct dns_query *query,
                                         const struct in6_addr *sender);

struct answer {
    const struct dns_query *query; /* borrowed, as is the set */
    const struct zone_data *data;  /* NULL for an error */
    int rcode;
    bool tcp, transfers, signs, started, done;
    size_t position; /* of the next record in `data` */
    struct tsig_signer signer;
};

/* `set` is NULL while the member has not heard from the leader. */
void answer_begin(struct answer *answer, const struct dns_query *query, const struct zone_set *set,
                  const struct in6_addr *sender, bool tcp, int64_t now_s);
/* Replaces the content of `message` with the next message. Returns false after the last one. */
bool answer_next(struct answer *answer, struct buf *message, int64_t now_s);

#endif
