/* Gives up for good whatever a program without input and output of its own does not need. */
#ifndef COVEY_SERVER_SCRIPTLET_SANDBOX_H
#define COVEY_SERVER_SCRIPTLET_SANDBOX_H

#include <stdbool.h>
#include <stddef.h>

/*
 * Afterwards the process can write to its open descriptors (and read, if `reads`), take `memory_bytes` of memory, compute for `cpu_seconds` and
 * end; anything else kills it. As root it becomes a user that owns nothing. Returns 0, or an errno.
 */
int sandbox_enter(size_t memory_bytes, unsigned cpu_seconds, bool reads);

#endif
