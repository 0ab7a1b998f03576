/* The connections that this host has translated for listen addresses, in the kernel's connection tracking. A call reads
 * the kernel's table once for each address family, however many routes it has. Any thread; blocks on the kernel. */
#ifndef COVEY_SERVER_AGENT_NETWORK_CONNTRACK_H
#define COVEY_SERVER_AGENT_NETWORK_CONNTRACK_H

#include "backend_states.h"
#include "covey/v1/network_forward.pb-c.h"

struct conntrack_route {
    struct subnet listen, backend; /* a backend of zeros stands for all */
    bool udp;
    int64_t drain_ms;                         /* the time that its connections get to end */
    const Covey__V1__NetworkForward *forward; /* for conntrack_follow_forwards(); NULL if it was deleted */
};

/* Starts as zeros; free `items`. The functions below sort it. */
struct conntrack_routes {
    struct conntrack_route *items;
    size_t count;
};
void conntrack_routes_add(struct conntrack_routes *routes, const struct balancer_state *balancer,
                          const struct backend *backend);
/* Adds the UDP flows of a listen address. Borrows `forward`. */
void conntrack_routes_add_forward(struct conntrack_routes *routes, const char *listen,
                                  const Covey__V1__NetworkForward *forward);

/* The longest `drain_ms` of a route on which a TCP connection can still carry data, or 0. If the kernel cannot tell,
 * all routes count. */
int64_t conntrack_find_wait(struct conntrack_routes *routes);
/* Deletes the UDP flows on these routes and, with `unanswered`, the TCP connections that await their first answer. The
 * next packet of each then gets a backend again. Failures are logged. */
void conntrack_forget(struct conntrack_routes *routes, bool unanswered);
/* Deletes the UDP flows that do not lead where their forward leads now. Failures are logged. */
void conntrack_follow_forwards(struct conntrack_routes *routes);

#endif
