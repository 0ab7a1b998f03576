/* Carries bytes between those who come to some sockets and where these lead. For the process of a proxy device. */
#ifndef COVEY_INSTANCE_RELAY_H
#define COVEY_INSTANCE_RELAY_H

#include <stdbool.h>
#include <stddef.h>
#include <sys/socket.h>

struct relay_door {
    int fd;         /* not blocking; listens, or takes datagrams */
    bool datagrams; /* then it leads to datagrams, too */
    struct sockaddr_storage to;
    socklen_t to_size;
    int to_type; /* SOCK_STREAM, SOCK_DGRAM */
};
struct relay {
    struct relay_door *doors;
    size_t count;
    size_t client_files; /* descriptors for clients: two for a connection, one for a UDP client */
    bool header; /* each connection begins with a line that tells where it comes from (PROXY protocol, version 1) */
    int end;     /* a pidfd: all ends with that process */
};

/* Returns when relay->end says so, or when it cannot go on. */
void relay_run(const struct relay *relay);

enum {
    RELAY_LINKS_MAX = 4096,   /* connections at a time; further ones wait in the kernel's queue */
    RELAY_PEERS_MAX = 1024,   /* UDP clients at a time, beyond one for each door */
    RELAY_OWN_FILES_MAX = 64, /* descriptors that are neither doors nor clients */
    RELAY_CLIENT_FILES_MIN = 256,
};

#endif
