/* See shared_pools.h. */
#include "shared_pools.h"

#include "idle_volumes.h"
#include "server/agent/storage/drivers/ceph_shutdown.h"
#include "server/agent/system/threads.h"
#include <stdatomic.h>
#include <unistd.h>

enum { POLL_MS = 50 };

static void leave_main(struct host *host, void *done)
{
    idle_volumes__stop(host);
    ceph_shutdown_pools(host->state_dir);
    atomic_store((atomic_bool *)done, true);
}

bool host_leave_shared_pools(struct host *host, int64_t timeout_ms)
{
    static atomic_bool done; /* the thread can outlast this call */
    if (host__thread(host, leave_main, &done, ERROR_IGNORED) != STATUS_OK) {
        return false;
    }
    for (const int64_t end_ms = time_mono_ms() + timeout_ms; !atomic_load(&done) && time_mono_ms() < end_ms;) {
        usleep(POLL_MS * 1000);
    }
    return atomic_load(&done);
}
