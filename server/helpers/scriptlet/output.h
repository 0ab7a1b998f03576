/* Writing by a process that may do little else. */
#ifndef COVEY_SERVER_SCRIPTLET_OUTPUT_H
#define COVEY_SERVER_SCRIPTLET_OUTPUT_H

#include <stdbool.h>
#include <stddef.h>

/* False when nobody reads any more, or the disk is full. */
bool write_whole(int fd, const void *bytes, size_t len);

#endif
