/* See hold.h. TCP_CORK makes the kernel collect gRPC's writes, so that many responses share one packet. Each thread has
 * its own list of connections. A connection that has closed is skipped. */
#include "hold.h"
#include "rpc_private.h"
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <sys/socket.h>

enum { CONNECTIONS_HELD_MAX = 16 }; /* responses on further connections are sent immediately */

static thread_local struct {
    bool on;
    size_t count;
    struct {
        uint16_t port;
        int fd;
    } connections[CONNECTIONS_HELD_MAX];
} held;

void rpc_hold_answers(void)
{
    held.on = true;
}

void hold__connection(const struct rpc_call *call)
{
    struct handover *handover = held.on && call->endpoint != NULL ? call->endpoint->handover : NULL;
    if (handover == NULL || held.count == CONNECTIONS_HELD_MAX) {
        return;
    }
    for (size_t i = 0; i < held.count; i++) {
        if (held.connections[i].port == call->peer_port) {
            return;
        }
    }
    int on = 1, fd = handover__socket(handover, call->peer_port);
    if (fd >= 0 && setsockopt(fd, IPPROTO_TCP, TCP_CORK, &on, sizeof on) == 0) {
        held.connections[held.count].port = call->peer_port;
        held.connections[held.count++].fd = fd;
    }
}

void rpc_let_answers_go(void)
{
    int off = 0;
    for (size_t i = 0; i < held.count; i++) { /* harmless if the descriptor now belongs to another connection */
        setsockopt(held.connections[i].fd, IPPROTO_TCP, TCP_CORK, &off, sizeof off);
    }
    held.on = false;
    held.count = 0;
}
