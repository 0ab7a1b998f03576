/* Tells the peers that have an address about new serials (RFC 1996). Runs on the server's thread. */
#ifndef COVEY_SERVER_SERVICES_NAMESERVER_NOTIFY_H
#define COVEY_SERVER_SERVICES_NAMESERVER_NOTIFY_H

#include "request.h"

/* Zero-initialize it. */
struct notifier {
    struct zone_set *set;
    struct notice *notices; /* one for each peer of each zone of `set` */
    size_t *first;          /* by zone: the index of its first notice */
    int64_t due_ms;
};

/* Follows the pass's copies, and sends what is due from the server's UDP socket, which has this address family. */
void notifier_run(struct notifier *notifier, int socket, int family, struct server_pass *pass);
/* Takes note of a message if it is a peer's response. */
void notifier_receive(struct notifier *notifier, const uint8_t *message, size_t size, const struct in6_addr *sender);
void notifier_clear(struct notifier *notifier);

#endif
