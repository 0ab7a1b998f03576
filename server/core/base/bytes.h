/* Sends the raw bytes of this member's files to a client. */
#ifndef COVEY_SERVER_BASE_BYTES_H
#define COVEY_SERVER_BASE_BYTES_H

#include "covey/v1/image.pb-c.h"
#include "daemon.h"

enum {
    BYTES_CHUNK_MAX = 96 << 10
}; /* per message; below the size from which the gateway's malloc() calls the kernel each time */

/* Sends the first message for a single file of which only the name is known. */
int bytes_send_name(struct rpc_call *call, const char *name, int64_t size, struct error *err);
/* Sends exactly `size` bytes from `fd` as the data of the stream's file `index`. The caller has sent the first message,
 * with the names. A file that has become shorter is an error, so that the client does not mistake a part for the whole.
 * Blocks while the client reads slowly, and returns when the client disconnects. */
int bytes_send(struct rpc_call *call, int fd, int64_t size, uint32_t index, struct error *err);

#endif
