/* Relays data between the clients of some sockets and their targets, for the process of a proxy device. */
#ifndef COVEY_INSTANCE_RELAY_H
#define COVEY_INSTANCE_RELAY_H

#include <stddef.h>
#include <sys/socket.h>

struct relay_door {
    int fd;         /* a non-blocking listening or datagram socket */
    bool datagrams; /* if set, the target is also a datagram socket */
    struct sockaddr_storage to;
    socklen_t to_size;
    int to_type; /* SOCK_STREAM or SOCK_DGRAM */
};
struct relay {
    struct relay_door *doors;
    size_t count;
    size_t client_files; /* descriptors for clients: two for a connection, one for a UDP client */
    bool header;         /* begin each connection with a PROXY protocol header (version 1) */
    int end;             /* a pidfd; the relay stops when that process exits */
};

/* Returns when the process relay->end has exited, or after a fatal error. */
void relay_run(const struct relay *relay);

enum {
    RELAY_LINKS_MAX = 4096,   /* connections at a time; further ones wait in the kernel's queue */
    RELAY_PEERS_MAX = 1024,   /* UDP clients at a time, in addition to one for each listener */
    RELAY_OWN_FILES_MAX = 64, /* descriptors other than those of listeners and clients */
    RELAY_CLIENT_FILES_MIN = 256,
};

#endif
