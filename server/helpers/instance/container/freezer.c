/* See freezer.h. If a process is still running when liblxc has requested the freeze, liblxc sleeps for a second before
 * it looks again, while the other processes are frozen already. */
#include "freezer.h"

#include "proto/core/core.h"
#include <lxc/lxccontainer.h>
#include <unistd.h>

#define STATE_FILE "freezer.state"

enum { POLL_US = 1000, WAIT_MS = 3000, STATE_BYTES = 16 };

static bool is_freezing(struct lxc_container *container)
{
    char state[STATE_BYTES] = "";
    return container->get_cgroup_item(container, STATE_FILE, state, sizeof state - 1) > 0 &&
           str_prefix(state, "FREEZING");
}

/* cgroup v2 has no such file, and notifies liblxc. */
bool freezer_freeze(struct lxc_container *container)
{
    if (container->set_cgroup_item(container, STATE_FILE, "FROZEN")) {
        const int64_t until_ms = time_mono_ms() + WAIT_MS;
        while (is_freezing(container) && time_mono_ms() < until_ms) {
            usleep(POLL_US);
        }
    }
    return container->freeze(container);
}
