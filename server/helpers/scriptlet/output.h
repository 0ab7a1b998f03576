/* Output for a sandboxed process. */
#ifndef COVEY_SERVER_SCRIPTLET_OUTPUT_H
#define COVEY_SERVER_SCRIPTLET_OUTPUT_H

#include <stddef.h>

/* Returns false if the reader has gone or the disk is full. */
bool write_whole(int fd, const void *bytes, size_t len);

#endif
