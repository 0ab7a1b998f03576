/* The interfaces through which other hosts reach this one. The bridges of Docker, libvirt and covey itself are none of
 * them, because they lead only to local guests. Any thread. */
#ifndef COVEY_SERVER_AGENT_NETWORK_UPLINKS_H
#define COVEY_SERVER_AGENT_NETWORK_UPLINKS_H

#include "server/model/network_rules.h"

struct uplink {
    const char *name;
    bool has_default_route;
};

struct uplinks { /* starts as zeros */
    struct uplink *items;
    size_t count;
};

int uplinks_read(struct uplinks *out, struct arena *arena, struct error *err);

#endif
