/* The state of the storage part. Private to this directory. No code holds two of these locks at once. */
#ifndef COVEY_SERVER_AGENT_STORAGE_STORAGE_STATE_H
#define COVEY_SERVER_AGENT_STORAGE_STORAGE_STATE_H

#include "server/agent/system/host_context.h"

struct storage_state {
    pthread_mutex_t removal_lock; /* protects the next three fields */
    bool removal_runs;            /* the removal thread is running, or must not start yet */
    bool removal_again;           /* a volume was dropped since the thread last searched */
    int64_t removal_retry_ms;     /* when failed removals are due again, or 0 */
    pthread_mutex_t
        idmap_lock; /* held from choosing an isolated ID range until it is recorded; then the registry lock */
    pthread_rwlock_t own_folders;    /* held for writing while the images or backups directory moves */
    struct link_index *links;        /* has its own lock */
    struct shared_uses *shared_uses; /* has its own lock */
    struct volume_sizes *sizes;      /* has its own lock */
    struct spares *spares;           /* has its own lock */
    atomic_bool pools_down;
};

#endif
