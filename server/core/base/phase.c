/* The phases of a daemon's life. */
#include "phase.h"

#include <stdatomic.h>

static atomic_int phase = DAEMON_STARTING;

void daemon_set_phase(enum daemon_phase next)
{
    int now = atomic_load(&phase);
    while ((now != DAEMON_REMOVED || next == DAEMON_STOPPING) && !atomic_compare_exchange_weak(&phase, &now, (int)next)) {
    }
    daemon_changed();
    rpc_health_set(daemon_phase() == DAEMON_READY);
}

enum daemon_phase daemon_phase(void)
{
    return (enum daemon_phase)atomic_load(&phase);
}
