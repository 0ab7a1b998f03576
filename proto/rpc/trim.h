/* Returns free memory to the system after a long response, which the allocator would otherwise keep. */
#ifndef COVEY_RPC_TRIM_H
#define COVEY_RPC_TRIM_H

#include <stddef.h>

/* A response of this size has been sent or forwarded. Any thread; does not block. */
void trim__after_response(size_t bytes);

#endif
