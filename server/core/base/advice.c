/* See advice.h. */
#include "advice.h"

#include "daemon.h"

enum { NAME_BYTES_MAX = 256 };

const char *advice_own_target(struct arena *arena)
{
    char name[NAME_BYTES_MAX];
    daemon_name(the_daemon, name, sizeof name);
    return daemon_clustered(the_daemon) ? arena_printf(arena, " --target %s", name) : "";
}

const char *advice_for_address(const char *key, struct arena *arena)
{
    return arena_printf(arena,
                        "Give the host that address and free the port, or choose another address with \"covey config "
                        "set %s=ADDRESS%s\".",
                        key, advice_own_target(arena));
}
