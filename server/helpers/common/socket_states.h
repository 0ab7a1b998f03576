/* Reads from /proc whether a backend listens and has connections. Any thread; blocks on the kernel. */
#ifndef COVEY_HELPERS_COMMON_SOCKET_STATES_H
#define COVEY_HELPERS_COMMON_SOCKET_STATES_H

#include "proto/core/core.h"

struct port_array {
    const uint32_t *items;
    size_t count;
};

struct socket_query {
    const char *address;
    struct port_array tcp, udp;
};

struct socket_states {
    bool listens;         /* the namespace has the address, and a socket that receives on each of the ports */
    bool refuses;         /* it lacks the address, or no socket receives on any of the ports */
    bool has_connections; /* a connection to one of the TCP ports can still carry data */
};

/* Answers the query for the network namespace of the process `pid`. */
int socket_states_read(int64_t pid, const struct socket_query *query, struct socket_states *out, struct error *err);

#endif
