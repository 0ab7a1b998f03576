/* Moving bytes and lines of JSON between the streams of a call and other descriptors, for processes that serve one call
 * with poll(). The descriptors are borrowed. The process must ignore SIGPIPE. */
#ifndef COVEY_SERVER_LIB_AGENT_LINK_PUMP_H
#define COVEY_SERVER_LIB_AGENT_LINK_PUMP_H

#include "proto/core/core.h"
#include <jansson.h>
#include <poll.h>

enum { PUMP_BYTES = 64 << 10 };

/* Copies in one direction. Neither descriptor may block. */
struct pump {
    int from, to;
    bool ended;  /* the input has ended, and all of it was written */
    bool broken; /* the output takes nothing more */
    int64_t moved_bytes;
    int64_t bytes_max; /* the input counts as ended after so many; unlimited at first */
    size_t start, end; /* of the unwritten bytes in `data` */
    char data[PUMP_BYTES];
};

/* Makes both descriptors non-blocking. If one is -1, the pump has ended already. */
void pump_init(struct pump *pump, int from, int to);
bool pump_is_done(const struct pump *pump);
/* What to wait for; the descriptor is -1 if the pump is done. */
struct pollfd pump_event(const struct pump *pump);
/* Reads at most once and writes at most once. Returns whether anything has changed. */
bool pump_run(struct pump *pump);

/* Collects lines from a socket. Initialize `fd` and `bytes_max`, and free `text` afterwards. */
struct lines {
    int fd;
    size_t bytes_max;
    struct buf text;
    size_t searched; /* so many bytes of `text` contain no newline */
    bool ended;      /* the socket has ended, or a line is invalid */
    bool invalid;    /* a line is too long, or not a JSON object */
};

/* Returns the next object, which the caller releases, or NULL if there is none now. Does not block. */
json_t *lines_next(struct lines *lines);
/* Blocks until there is an object. Returns NULL if none will come. */
json_t *lines_wait(struct lines *lines);
/* Takes `line`. Fails if the socket has taken nothing for `timeout_ms`. */
bool lines_send(int fd, json_t *line, int timeout_ms);

#endif
