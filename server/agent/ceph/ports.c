/* See ports.h. */
#include "ports.h"

#include "proto/core/core.h"
#include <errno.h>
#include <netdb.h>
#include <poll.h>
#include <stdcountof.h>
#include <stdio.h>
#include <sys/socket.h>
#include <unistd.h>

enum { CONNECT_MS = 5000 }; /* the kernel sends its request three times in this time */

/* Returns 0 or an error number. */
static int await_connection(int fd)
{
    struct pollfd ready = {.fd = fd, .events = POLLOUT};
    int cause = ETIMEDOUT;
    socklen_t size = sizeof cause;
    if (TEMP_FAILURE_RETRY(poll(&ready, 1, CONNECT_MS)) > 0 &&
        getsockopt(fd, SOL_SOCKET, SO_ERROR, &cause, &size) != 0) {
        return errno;
    }
    return cause;
}

/* A host refuses the connection at once if its firewall has let the request pass. */
static bool is_blocked(const char *address, int port)
{
    const struct addrinfo hints = {.ai_socktype = SOCK_STREAM, .ai_flags = AI_NUMERICHOST | AI_NUMERICSERV};
    struct addrinfo *target = NULL;
    char service[NI_MAXSERV];
    int cause = 0;
    (void)snprintf(service, sizeof service, "%d", port); /* a number always fits */
    if (getaddrinfo(address, service, &hints, &target) != 0) {
        return false;
    }
    const int fd = socket(target->ai_family, SOCK_STREAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);
    if (fd >= 0 && connect(fd, target->ai_addr, target->ai_addrlen) != 0) {
        cause = errno == EINPROGRESS ? await_connection(fd) : errno;
    }
    if (fd >= 0) {
        close(fd);
    }
    freeaddrinfo(target);
    return cause != 0 && cause != ECONNREFUSED;
}

int ceph_find_blocked_port(const char *address)
{
    static const int ports[] = {3300, 6789, 6800}; /* a monitor's, and the first of the other daemons' range */
    for (size_t i = 0; i < countof(ports); i++) {
        if (is_blocked(address, ports[i])) {
            return ports[i];
        }
    }
    return 0;
}
