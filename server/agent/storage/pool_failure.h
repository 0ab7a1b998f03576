/* Whether a local pool is gone or has failed. Any thread; blocks on the disk. */
#ifndef COVEY_SERVER_AGENT_STORAGE_POOL_FAILURE_H
#define COVEY_SERVER_AGENT_STORAGE_POOL_FAILURE_H

#include "pools.h"

enum pool_state {
    POOL_STATE_UNKNOWN, /* such as slow, or full */
    POOL_STATE_WORKING,
    POOL_STATE_ABSENT, /* it cannot be opened, but a running instance may still have its files */
    POOL_STATE_FAILED, /* its file system returns I/O errors, or has become read-only */
    POOL_STATE_HUNG,   /* one examination has been waiting for it for a long time */
};

struct pool_verdict {
    enum pool_state state;
    const char *directory; /* of a working pool */
};
/* Tries to mount the pool, and writes to it. A hung pool holds up one caller; the others return within seconds. */
struct pool_verdict pool_failure__examine(struct host *host, const PoolSpec *spec, struct arena *arena);
/* Whether an examination would return POOL_STATE_HUNG. Never blocks. */
bool pool_failure__hangs(const PoolSpec *spec);

/* Returns 0 or an errno. */
int pool_failure__try_write(const char *directory, struct arena *arena);
/* Whether that errno shows a failed file system. */
bool pool_failure__is_fatal(int reason);

#endif
