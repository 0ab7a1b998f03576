/* Finds the machine that writes to a disk, and keeps it from doing so while the disk is read in place. Any thread;
 * blocks. */
#ifndef COVEY_SERVER_AGENT_TRANSFER_DISK_USERS_H
#define COVEY_SERVER_AGENT_TRANSFER_DISK_USERS_H

#include "server/agent/system/specs.h"

/* Lists the names of the running instances that can write to the custom volume of any type whose directory is `path`,
 * and returns their number. */
size_t disk_users__list(struct host *host, const char *path, struct arena *arena, const InstanceSpec ***out);
/* Whether machines can write to the volume: a custom block volume, but no snapshot and no ISO. */
bool disk_users__can_write(const VolumeSpec *volume);
/* Returns the names of the running machine that can write to such a volume, whose directory is `path`, or NULL. Only
 * one machine at a time can have it. */
const InstanceSpec *disk_users__find_writer(struct host *host, const VolumeSpec *volume, const char *path,
                                            struct arena *arena);
/* Calls `use` with `path` while that machine is paused, with its file systems frozen. Fails with UNAVAILABLE if another
 * machine has started meanwhile and changed the disk. Other volumes only get the call. */
int disk_users__pause_for(struct host *host, const VolumeSpec *volume, const char *path,
                          int (*use)(void *ud, const char *path, struct error *err), void *ud, struct error *err);
/* volumes__read(), combined with that. The pause lasts as long as `use`; see volumes__read_stable(). */
int disk_users__read(struct host *host, const VolumeSpec *volume,
                     int (*use)(void *ud, const char *path, struct error *err), void *ud, struct error *err);
/* Sets or clears the condition that a machine is paused for a whole transfer, because `pool` has no space for a
 * temporary copy. Such a pool may be far from full. Does not block. */
void disk_users__report_long_pause(const InstanceSpec *machine, const char *pool, bool lasts);

#endif
