/* Keeps machines from writing to a block volume while its disk is copied, so that the copy is what a power loss would
 * have left. Any thread; blocks. */
#ifndef COVEY_SERVER_AGENT_TRANSFER_DISK_USERS_H
#define COVEY_SERVER_AGENT_TRANSFER_DISK_USERS_H

#include "server/agent/system/specs.h"

/* Whether machines can write to the volume: a custom block volume, but no snapshot and no ISO. */
bool disk_users__can_write(const VolumeSpec *volume);
/* Calls `use` with `path`, the volume's directory, while the machines that have the volume attached are paused. Fails
 * with UNAVAILABLE if another machine has started meanwhile and changed the disk. Other volumes only get the call. */
int disk_users__pause_for(struct host *host, const VolumeSpec *volume, const char *path,
                          int (*use)(void *ud, const char *path, struct error *err), void *ud, struct error *err);
/* volumes__read(), combined with that. */
int disk_users__read(struct host *host, const VolumeSpec *volume,
                     int (*use)(void *ud, const char *path, struct error *err), void *ud, struct error *err);

#endif
