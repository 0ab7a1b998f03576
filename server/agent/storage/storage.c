/* See storage.h. */
#include "storage.h"

#include "link_index.h"
#include "pools.h"
#include "shared_uses.h"
#include "spares.h"
#include "storage_state.h"
#include "volume_sizes.h"
#include <stdlib.h>

void storage__init(struct host *host)
{
    struct storage_state *storage = xcalloc(1, sizeof *storage);
    pthread_mutex_init(&storage->removal_lock, NULL);
    pthread_mutex_init(&storage->idmap_lock, NULL);
    pthread_rwlock_init(&storage->own_folders, NULL);
    storage->removal_runs = true; /* until removal__start() */
    storage->links = link_index_create();
    storage->shared_uses = shared_uses__create();
    storage->sizes = volume_sizes__create();
    storage->spares = spares__create();
    host->storage = storage;
}

void host_pools_down(struct host *host)
{
    host->storage->pools_down = true;
}

bool storage__goes_down(const struct host *host)
{
    return host->storage->pools_down;
}

void storage__stop(struct host *host)
{
    if (host->storage->pools_down) {
        pools__down(host);
    }
}

void storage__free(struct host *host)
{
    struct storage_state *storage = host->storage;
    link_index_destroy(storage->links);
    shared_uses__destroy(storage->shared_uses);
    volume_sizes__destroy(storage->sizes);
    spares__destroy(storage->spares);
    pthread_mutex_destroy(&storage->removal_lock);
    pthread_mutex_destroy(&storage->idmap_lock);
    pthread_rwlock_destroy(&storage->own_folders);
    free(storage);
}
