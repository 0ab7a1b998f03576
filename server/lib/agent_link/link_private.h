/* What link.c (the port, the handshake, frames) and streams.c share. Guests keep the agent of their boot, so the
 * numbers and sizes of the wire format never change. All integers are little-endian. */
#ifndef COVEY_SERVER_LIB_AGENT_LINK_LINK_PRIVATE_H
#define COVEY_SERVER_LIB_AGENT_LINK_LINK_PRIVATE_H

#include "link.h"

#define LINK_MAGIC "covey-agent-link"

enum {
    LINK_VERSION = 1,
    LINK_MAGIC_BYTES = sizeof LINK_MAGIC - 1,
    LINK_PAYLOAD_BYTES_MAX = 32 << 10,
    LINK_WINDOW_BYTES = 256 << 10, /* what a stream may send before it gets credit */
    LINK_SERVICE_BYTES_MAX = 32,
    LINK_BUSY_BYTES = 128 << 10,     /* with more unsent output, the streams wait */
    LINK_OUTPUT_BYTES_MAX = 1 << 20, /* with more, the other side sends but does not read, and the session ends */
};

enum link_greeting_kind { GREETING_ANNOUNCE = 1, GREETING_HELLO = 2, GREETING_WELCOME = 3 };

struct link_greeting {
    char magic[LINK_MAGIC_BYTES];
    uint32_t kind, version;
    uint64_t challenge; /* chosen by the guest */
    uint64_t session;   /* chosen by the host; 0 in an announcement */
};

enum link_frame_type {
    FRAME_OPEN = 1,   /* one byte with the number of streams, which have consecutive IDs, and the service's name */
    FRAME_DATA = 2,   /* the stream's next bytes */
    FRAME_CREDIT = 3, /* 32 bits: the receiver has passed on so many more bytes */
    FRAME_END = 4,    /* the sender has no more data */
    FRAME_STOP = 5,   /* the sender wants no more data */
};

/* The payload follows, and then the session's number. */
struct link_header {
    uint32_t type, stream, length;
};

/* So many zeros complete any frame that was cut off, and make it invalid. */
enum { LINK_PADDING_BYTES = sizeof(struct link_header) + LINK_PAYLOAD_BYTES_MAX + sizeof(uint64_t) };

#define LINK_GUEST_STREAM UINT32_C(0x80000000) /* set in the IDs that the guest chooses */

struct link {
    struct link_owner owner;
    int port;
    int poll;         /* an epoll set of the port and `streams_poll` */
    int streams_poll; /* an epoll set of the streams' sockets */
    uint32_t port_events, streams_events;
    bool up;
    uint64_t challenge, session;
    struct buf input, output;
    struct link_stream *streams; /* a hash table by ID */
    size_t stream_counts[2];     /* by the side that has opened them */
    uint32_t next_id;
};

/* ---- link.c ---- */
void link__send(struct link *link, enum link_frame_type type, uint32_t stream, const void *payload, size_t length);
/* Sends what the port takes, and adjusts the epoll set. */
void link__flush(struct link *link);
/* Handles bytes that have arrived. */
void link__receive(struct link *link, const void *data, size_t length);

/* ---- streams.c ---- */
/* Returns false if the frame violates the protocol. */
bool streams__receive(struct link *link, const struct link_header *header, const char *payload);
/* Serves the sockets that are ready. */
void streams__run(struct link *link);
void streams__close_all(struct link *link);

#endif
