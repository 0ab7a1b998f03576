/* Connects the MAAS integration to the daemon. See README.md. */
#include "maas.h"

#include "server/cluster/noun.h"

static void bind_hooks(struct daemon *daemon)
{
    maas__member_bind();
    maas__registry_bind();
    maas__queue_bind();
}

/* After a join, the leader does not know this member's machine yet. */
static void on_new_leader(struct daemon *daemon, int64_t within_ms)
{
    maas__member_refresh();
}

const struct noun maas_noun = {.bind = bind_hooks, .led = on_new_leader};
