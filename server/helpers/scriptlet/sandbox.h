/* Permanently drops everything that a program needs for more than computing and using its open descriptors. */
#ifndef COVEY_SERVER_SCRIPTLET_SANDBOX_H
#define COVEY_SERVER_SCRIPTLET_SANDBOX_H

#include <stddef.h>

/* Afterwards the process can write to its open descriptors (and read them, with `reads`), allocate `memory_bytes`,
 * compute for `cpu_seconds` and exit. Anything else kills it. If it is root, it becomes a user that owns nothing.
 * Returns 0 or an errno. */
int sandbox_enter(size_t memory_bytes, unsigned cpu_seconds, bool reads);

#endif
