/* Keeps the memory that a guest has never used unallocated while QEMU loads its state. The stream has a short record
 * for each page of zeros, and QEMU reads the page to check it, which allocates shared memory. A new machine's memory is
 * zero already, so the filter drops those records, unless the stream may have written the page before. */
#ifndef COVEY_SERVER_AGENT_QEMU_STATE_FILTER_H
#define COVEY_SERVER_AGENT_QEMU_STATE_FILTER_H

#include "server/agent/system/host_context.h"

/* Copies a stream from a file or socket to a socket, until either ends or the host stops. Whatever the filter does not
 * understand passes unchanged, with all that follows. Borrows both descriptors. Blocks. */
void state_filter__run(const struct host *host, int input, int output);
/* The same on a thread of its own, with a duplicate of `input`. The caller closes *output, which QEMU can read. */
int state_filter__start(struct host *host, int input, int *output, struct error *err);

#endif
