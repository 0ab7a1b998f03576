/* See advice.h. */
#include "advice.h"

#include "daemon.h"

enum { NAME_BYTES_MAX = 256 };

const char *advice_own_target(struct arena *arena)
{
    char name[NAME_BYTES_MAX];
    daemon_name(the_daemon, name, sizeof name);
    return daemon_clustered(the_daemon) ? arena_strdup(arena, name) : NULL;
}

Advice *advice_for_reboot(struct arena *arena)
{
    const char *member = advice_own_target(arena);
    return member != NULL ? advise(arena, "run %p", ACTION(arena, CLUSTER_REBOOT, .member = member))
                          : PLAIN_ADVICE("reboot");
}

Advice *advice_for_address(const char *key, struct arena *arena)
{
    return advise(
        arena, "Give the host that address and free the port, or choose another address with %p.",
        ACTION(arena, CONFIG_SET, .member = advice_own_target(arena), .config = {{key, .placeholder = "ADDRESS"}}));
}
