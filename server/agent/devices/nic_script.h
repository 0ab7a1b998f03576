/* What the host's end of an interface needs beside the link itself: limits, filters, routes. As texts for a shell, because liblxc runs the same one at each start of
 * a container, before its first packet, and whether or not the daemon runs. Pure. */
#ifndef COVEY_SERVER_HOST_NIC_SCRIPT_H
#define COVEY_SERVER_HOST_NIC_SCRIPT_H

#include "server/model/device_rules.h"
#include "proto/core/core.h"

struct nic_setup {
    const struct device *device;
    const char *type;                        /* bridged, p2p, routed */
    const char *interface, *parent, *hwaddr; /* names: nic_name_plain */
    const char *priority;                    /* of its packets in the host's queues; NULL: the usual one */
};

/* Fit for these texts; the kernel takes others too. */
bool nic_name_plain(const char *name);
/* `up` may be repeated, `down` finds what is gone already. Both stay empty when there is nothing to do. */
void nic_script(const struct nic_setup *setup, struct buf *up, struct buf *down);

#endif
