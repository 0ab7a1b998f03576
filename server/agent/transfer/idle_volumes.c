/* See idle_volumes.h. An instance that is starting has opened its volumes, but is not yet known as their user. A volume
 * is therefore idle only if all operations on instances have ended at some moment after its last request. */
#include "idle_volumes.h"

#include "server/agent/devices/devices.h"
#include "server/agent/registry/registry.h"
#include "server/agent/storage/shared_uses.h"
#include "server/agent/storage/storage.h"
#include "transfers_state.h"

enum {
    IDLE_MS = 15 * 1000,    /* a restart or a series of commands does not attach the volume again */
    STOP_MS_MAX = 5 * 1000, /* the daemon must exit soon; its next start unlocks the rest */
};

static bool is_attached(struct host *host, const char *path)
{
    struct arena arena;
    arena_init(&arena);
    const bool attached = disks__user(host, path, &arena) != NULL;
    arena_clear(&arena);
    return attached;
}

static void unlock_main(struct host *host, void *unused)
{
    const int64_t before_ms = host->transfers->idle_before_ms;
    while (!host->stopping && shared_uses__unlock_idle(host, before_ms, is_attached)) {
    }
    atomic_store(&host->transfers->unlocking, false);
}

void idle_volumes__tick(struct host *host)
{
    struct transfers *transfers = host->transfers;
    const int64_t before_ms = time_mono_ms() - IDLE_MS;
    if (atomic_load(&transfers->unlocking) || !shared_uses__any_idle(host, before_ms) ||
        host_jobs_may_use_volumes(host)) {
        return;
    }
    transfers->idle_before_ms = before_ms;
    atomic_store(&transfers->unlocking, true);
    if (host__thread(host, unlock_main, NULL, ERROR_IGNORED) != STATUS_OK) {
        atomic_store(&transfers->unlocking, false); /* the next tick tries again */
    }
}

void idle_volumes__stop(struct host *host)
{
    if (!storage__goes_down(host) || host_jobs_may_use_volumes(host)) {
        return;
    }
    const int64_t began_ms = time_mono_ms();
    while (time_mono_ms() - began_ms < STOP_MS_MAX && shared_uses__unlock_idle(host, began_ms, is_attached)) {
    }
}
