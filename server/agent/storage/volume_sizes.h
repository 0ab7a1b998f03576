/* The sizes of this host's volumes. They are measured in the background and kept only in memory, so measuring writes
 * nothing. docs/design/space.md has the design. Any thread. */
#ifndef COVEY_SERVER_AGENT_STORAGE_VOLUME_SIZES_H
#define COVEY_SERVER_AGENT_STORAGE_VOLUME_SIZES_H

#include "server/agent/system/specs.h"

struct volume_sizes;

struct volume_sizes *volume_sizes__create(void);
void volume_sizes__destroy(struct volume_sizes *sizes); /* after the host's threads have ended */
void volume_sizes__bind(struct host *host);

/* Starts the measurements that are due in this pool, at most about once a minute. Never blocks. */
void volume_sizes__refresh(struct host *host, const PoolSpec *spec);
/* Notes that the files of the volume at `path` may be about to change. Never blocks. */
void volume_sizes__note_use(struct host *host, const char *pool, const char *path);
/* Before a pool is removed: ends its measurements, and waits briefly for the current step. */
void volume_sizes__forget(struct host *host, const char *pool);

#endif
