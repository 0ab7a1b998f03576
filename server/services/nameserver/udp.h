/* The server's UDP socket. Runs on the server's thread. */
#ifndef COVEY_SERVER_SERVICES_NAMESERVER_UDP_H
#define COVEY_SERVER_SERVICES_NAMESERVER_UDP_H

#include "notify.h"

enum { UDP_WAITING_MAX = 256 }; /* further queries are answered at once, from the copies as they are */

struct udp_endpoint {
    int fd, family;
    struct datagram *waiting[UDP_WAITING_MAX];
    size_t waiting_count;
    struct notifier notifier;
};

/* Binds to the address of a listening TCP socket. Returns 0 or the error number. */
int udp_open(struct udp_endpoint *udp, int listener);
/* Receives if the socket is readable, answers the queries that are ready, and sends NOTIFY messages. */
void udp_run(struct udp_endpoint *udp, bool readable, struct server_pass *pass);
void udp_close(struct udp_endpoint *udp);

#endif
