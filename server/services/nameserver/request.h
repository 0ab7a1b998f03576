/* A query from its arrival until it can be answered. It waits for a round with the leader, so that the response
 * includes every earlier change. Runs on the server's thread. */
#ifndef COVEY_SERVER_SERVICES_NAMESERVER_REQUEST_H
#define COVEY_SERVER_SERVICES_NAMESERVER_REQUEST_H

#include "answer.h"

#include <sys/socket.h>

/* What the server's thread knows in one pass of its loop. */
struct server_pass {
    struct zone_set *set; /* may be NULL */
    uint64_t finished_round;
    int64_t now_ms, now_s; /* monotonic time, and the wall clock */
    int64_t next_ms;       /* when the next pass is due at the latest */
};

void pass_due_at(struct server_pass *pass, int64_t due_ms);
/* The IP address of a socket address; an IPv4 address is mapped. */
struct in6_addr sender_address(const struct sockaddr_storage *address);

struct dns_request {
    uint8_t message[DNS_QUERY_BYTES_MAX];
    struct in6_addr sender;
    struct dns_query query;
    uint64_t round; /* 0 if it waits for none */
    bool from_peer; /* the round includes the zone's content */
    int64_t deadline_ms;
};

/* Call with `message` and `sender` filled in. Returns false if the message gets no response. */
bool request_begin(struct dns_request *request, size_t size, const struct server_pass *pass);
bool request_is_ready(struct dns_request *request, struct server_pass *pass);

#endif
