/* Writes received volumes to disk. */
#ifndef COVEY_HELPERS_COMMON_WRITEBACK_H
#define COVEY_HELPERS_COMMON_WRITEBACK_H

#include "proto/core/core.h"

/* Starts to sync the file system of `fd` in the background, unless an earlier sync is still running. Takes `fd`, and
 * does nothing for -1. It starts a thread, so call it only after the last fork and change of namespaces. */
void helper__start_writeback(int fd);
/* Syncs a volume, including a file system mounted at its `rootfs`. `volume` must have been opened before anything was
 * written, because the kernel reports a write error only to descriptors that were open at the time. */
int helper__sync_volume(int volume, struct error *err);

#endif
