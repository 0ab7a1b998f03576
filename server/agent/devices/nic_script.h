/* Generates the limits, filters and routes for the host's end of a NIC. They are shell scripts, because liblxc runs
 * them at each start of the container, before its first packet, even while the daemon is down. Pure. */
#ifndef COVEY_SERVER_AGENT_DEVICES_NIC_SCRIPT_H
#define COVEY_SERVER_AGENT_DEVICES_NIC_SCRIPT_H

#include "proto/core/core.h"
#include "server/model/device_rules.h"

struct nic_setup {
    const struct device *device;
    const char *type;                        /* bridged, p2p, routed, ovn */
    const char *interface, *parent, *hwaddr; /* the names must pass nic_name_plain() */
    const char *priority;                    /* of its packets in the host's queues; NULL for the default */
};

/* Whether an interface name is safe in these scripts. The kernel accepts other names too. */
bool nic_name_plain(const char *name);
/* `up` may be repeated, and `down` tolerates what is already gone. Both stay empty if there is nothing to do. */
void nic_script(const struct nic_setup *setup, struct buf *up, struct buf *down);
/* Whether this `up` script takes the port out of its bridge's default VLAN. */
bool nic_script_sets_vlan(const char *up);

#endif
