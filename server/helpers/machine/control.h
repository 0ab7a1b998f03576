/* The control socket of a machine's supervisor, for both of its ends. It is a SOCK_SEQPACKET socket in the instance's
 * run-time directory, and only root can connect. A connection carries one request and one answer. Each is a JSON object
 * with up to CONTROL_FDS_MAX descriptors. A request names its "command"; a failed one is answered with "error" and
 * "code". A supervisor outlives upgrades, so commands and fields may be added but not changed. Any thread. */
#ifndef COVEY_SERVER_HELPERS_MACHINE_CONTROL_H
#define COVEY_SERVER_HELPERS_MACHINE_CONTROL_H

#include "proto/core/core.h"
#include <jansson.h>

#define CONTROL_SOCKET "machine.sock"
/* Also in the run-time directory. The supervisor holds a lock on this file, which contains QEMU's PID. */
#define CONTROL_LOCK "machine.lock"

enum { CONTROL_FDS_MAX = 4, CONTROL_BYTES_MAX = 1 << 20 };

struct control_message {
    json_t *body;
    int fds[CONTROL_FDS_MAX];
    size_t fd_count;
};

/* Releases the body and closes the descriptors. To keep a descriptor, replace it with -1. */
void control_message_clear(struct control_message *message);

/* Return a socket, or -1. The path may be longer than a socket address. If nothing listens there, control_connect()
 * fails with FAILED_PRECONDITION and CAUSE_NOBODY_THERE. `type` is SOCK_SEQPACKET for the control socket. */
int control_connect(const char *directory, const char *name, int type, struct error *err);
int control_listen(const char *directory, const char *name, int type, struct error *err);

/* Neither blocks. control_send() borrows the message. control_receive() needs a readable socket, and returns
 * UNAVAILABLE if the peer has closed it. */
int control_send(int socket, const struct control_message *message, struct error *err);
int control_receive(int socket, struct control_message *out, struct error *err);
/* Like send(), with borrowed descriptors. Does not block. */
ssize_t control_send_bytes(int socket, const void *data, size_t size, const int *fds, size_t fd_count);
/* Returns false if the time has passed. */
bool control_wait_readable(int fd, int64_t timeout_ms);

/* Sends a borrowed request to the supervisor in this run-time directory, and waits for the answer. Returns the error
 * that the answer contains. `out` may be NULL; otherwise the caller clears it after a success. */
int control_call(const char *directory, const struct control_message *request, int64_t timeout_ms,
                 struct control_message *out, struct error *err);

#endif
