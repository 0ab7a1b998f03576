/* Finds an installed kernel that waits for a reboot. Any thread; reads a directory. */
#ifndef COVEY_SERVER_AGENT_SYSTEM_NEWER_KERNEL_H
#define COVEY_SERVER_AGENT_SYSTEM_NEWER_KERNEL_H

#include "proto/core/core.h"

/* Returns the release of the newest kernel in /boot, in `arena`, or "" if none is newer than the running one. */
char *newer_kernel_find(struct arena *arena);
/* The same below the directory `root`, for the release `running`. */
char *newer_kernel_find_in(const char *root, const char *running, struct arena *arena);

#endif
