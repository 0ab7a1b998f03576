/* The disk space of pools beyond a single measurement: its observer, and the loop files on the host's disk. Any thread.
 */
#ifndef COVEY_SERVER_AGENT_STORAGE_POOL_SPACE_H
#define COVEY_SERVER_AGENT_STORAGE_POOL_SPACE_H

#include "server/agent/system/specs.h"

/* Both functions may block on the state directory. */
struct pool_observer {
    /* Receives each measurement. Returns the seconds until the pool is full, or 0. */
    int64_t (*measured)(const char *pool, uint64_t used_bytes, uint64_t total_bytes);
    void (*deleted)(const char *pool);
};
/* Call this before requests are served. `observer` must last. */
void pool_space_observe(const struct pool_observer *observer);

/* The first completes the figures of a pool, and lets its volumes be measured. */
void pool_space__measured(struct host *host, const PoolSpec *spec, Covey__V1__StoragePoolResources *resources);
void pool_space__deleted(const char *pool);
/* Whether the pool that contains this path was almost full at its last measurement. Never blocks. */
bool pool_space__is_almost_full(const char *path);

/* A loop file is sparse, so the host's disk can fill up before the pool does. */
struct loop_shortage {
    const char *pool, *path;
    int64_t size_bytes;
    int64_t missing_bytes;   /* for all loop files on that disk to be filled */
    int64_t available_bytes; /* on that disk */
};
/* Lists the loop files that can still grow, on a disk that cannot hold all of its loop files. Blocks on the disk. */
size_t pool_space_find_short_loops(const struct host *host, struct arena *arena, struct loop_shortage **out);

#endif
