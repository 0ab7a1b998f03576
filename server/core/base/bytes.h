/* Raw bytes of this member's files to a client. */
#ifndef COVEY_SERVER_BASE_BYTES_H
#define COVEY_SERVER_BASE_BYTES_H

#include "covey/v1/image.pb-c.h"
#include "daemon.h"

enum {
    BYTES_CHUNK_MAX = 96 << 10
}; /* in one message: below what malloc of the gateway asks the kernel for each time */

/* The first message, of a single file about which nothing more is known. */
int bytes_send_name(struct rpc_call *call, const char *name, int64_t size, struct error *err);
/* Sends what `fd` gives, exactly `size` bytes, as data of the stream's file `index` (the first message with the names is
 * the caller's). A file that has become shorter is an error: the client must not take a part for the whole. Blocks while
 * the client reads slowly; ends when it is gone. */
int bytes_send(struct rpc_call *call, int fd, int64_t size, uint32_t index, struct error *err);

#endif
