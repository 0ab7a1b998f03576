/* See transfers.h. */
#include "transfers.h"

#include "backups.h"
#include "idle_volumes.h"
#include "live_service.h"
#include "migrate.h"
#include "server/agent/system/threads.h"
#include "stream_cache.h"
#include "transfers_state.h"
#include <stdlib.h>

void transfers__init(struct host *host)
{
    host->transfers = xcalloc(1, sizeof *host->transfers);
    host->transfers->whole_paused = json_object();
    host->transfers->decided_moves = json_array();
    waitable_lock_init(&host->transfers->lock);
}

void transfers__lock(struct host *host)
{
    pthread_mutex_lock(&host->transfers->lock.mutex);
}

void transfers__unlock(struct host *host)
{
    pthread_mutex_unlock(&host->transfers->lock.mutex);
}

void transfers__tick(struct host *host)
{
    migrate__tick(host, false);
    stream_cache__tick(host);
    idle_volumes__tick(host);
    live_service__tick(host);
}

void transfers__stop_all(struct host *host)
{
    migrate__tick(host, true);
    backups__stop_all(host);
}

void transfers__free(struct host *host)
{
    backups__free(host);
    live_service__free(host);
    waitable_lock_destroy(&host->transfers->lock);
    json_decref(host->transfers->whole_paused);
    json_decref(host->transfers->decided_moves);
    free(host->transfers);
}
