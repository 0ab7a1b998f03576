/* Tests whether TCP connections can be opened. The other host's kernel answers, so the result does not depend on how
 * busy the listening program is. Any thread that may block. */
#ifndef COVEY_SERVER_AGENT_SYSTEM_TCP_PROBE_H
#define COVEY_SERVER_AGENT_SYSTEM_TCP_PROBE_H

#include <stddef.h>

enum { TCP_PROBE_MS = 3500 }; /* the kernel sends its request at least three times in this time */

enum tcp_outcome {
    TCP_PROBE_UNKNOWN, /* this host could not try, or the probe was cancelled */
    TCP_PROBE_CONNECTED,
    TCP_PROBE_REFUSED, /* nothing listens, or a firewall rejects the connection */
    TCP_PROBE_BLOCKED, /* no answer, no route, or no such name */
};

struct tcp_probe {
    const char *address; /* HOST:PORT, with brackets around an IPv6 address; borrowed */
    enum tcp_outcome outcome;
    const char *failure; /* a static text if the connection was refused or blocked, otherwise NULL */
};

/* Runs the probes at the same time, for at most TCP_PROBE_MS after the names are resolved. One connection to any
 * address of a name is enough. Ends early if `wanted`, which may be NULL, returns false. */
void tcp_probe_each(struct tcp_probe *probes, size_t count, bool (*wanted)(void));

#endif
