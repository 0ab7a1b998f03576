/* The link between a machine's supervisor and its guest agent: many byte streams over one serial port, each with its
 * own flow control. A stream connects a socket on one side to a socket on the other, including half-closes. Both sides
 * run this code, and neither trusts the other. docs/design/guest-agent.md describes the protocol.
 *
 * One thread; nothing blocks. The process must ignore SIGPIPE. */
#ifndef COVEY_SERVER_LIB_AGENT_LINK_LINK_H
#define COVEY_SERVER_LIB_AGENT_LINK_LINK_H

#include "proto/core/core.h"

enum {
    LINK_CALL_STREAMS_MAX = 4,
    LINK_STREAMS_MAX = 2048,     /* that the host has opened; enough for as many commands as a member runs */
    LINK_GUEST_STREAMS_MAX = 64, /* that the guest has opened; each may hold a window of the host's memory */
    LINK_ANNOUNCE_MS = 1000,
};

enum link_side { LINK_HOST, LINK_GUEST };

struct link_owner {
    enum link_side side;
    /* A session has begun, or is about to end with all its streams. */
    void (*changed)(void *ud, bool up);
    /* The other side calls a service. Either fills `sockets`, which the link then owns, or returns false. */
    bool (*accept)(void *ud, const char *service, int *sockets, size_t count);
    void *ud;
};

struct link;

/* `port` is borrowed, and must not block. Returns NULL with an error. */
struct link *link_create(int port, const struct link_owner *owner, struct error *err);
void link_destroy(struct link *link);

/* A descriptor that is readable when link_run() has work to do. */
int link_descriptor(const struct link *link);
/* Moves a bounded amount of data. Returns false if the port is closed at its other end. */
bool link_run(struct link *link);
/* The guest calls this every LINK_ANNOUNCE_MS while there is no session. */
void link_announce(struct link *link);
/* Ends the session, and starts the handshake again. */
void link_reset(struct link *link);
bool link_is_up(const struct link *link);

/* Calls a service of the other side. Takes the stream sockets, after a failure too. If the other side refuses the call,
 * the streams end without data. */
int link_open(struct link *link, const char *service, const int *sockets, size_t count, struct error *err);

#endif
