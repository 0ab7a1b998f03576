/* The state of transfers. Private to this directory. */
#ifndef COVEY_SERVER_AGENT_TRANSFER_TRANSFERS_STATE_H
#define COVEY_SERVER_AGENT_TRANSFER_TRANSFERS_STATE_H

#include "server/agent/system/threads.h"
#include <jansson.h>

struct transfers {
    struct waitable_lock lock;            /* protects the fields up to `backups`; signalled when work ends */
    struct migration_session *migrations; /* migrate.c */
    struct cached_stream *kept;           /* stream_cache.c */
    json_t *whole_paused;                 /* streams.c: monotonic times by the UUID of an instance */
    struct move_work *move_work;          /* machine_move.c */
    json_t *decided_moves;                /* machine_move.c: the latest IDs */
    struct live_task *live_tasks;         /* live_service.c */
    struct backup_job *backups;           /* backup_make.c */
    atomic_bool unlocking;                /* the thread of idle_volumes.c is running */
    int64_t idle_before_ms;               /* its argument */
};

void transfers__lock(struct host *host);
void transfers__unlock(struct host *host);

#endif
