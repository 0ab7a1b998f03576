/* Returns free memory to the system after a long response, which the allocator would otherwise keep. */
#ifndef COVEY_RPC_TRIM_H
#define COVEY_RPC_TRIM_H

#include "proto/core/core.h"

/* A response of this size has been sent, forwarded or received packed. Any thread; does not block. */
void trim__after_response(size_t bytes);

/* Takes a response's buffer. A few long ones are kept until the memory is returned; others are freed. Any thread. */
void trim__release_buffer(struct buf *buffer);
/* Returns a kept buffer without its content, or an empty one. The caller owns it. Any thread. */
struct buf trim__reuse_buffer(void);

#endif
