/* Connects the LANs of the agent to the cluster; see docs/design/lan.md. */
#ifndef COVEY_SERVER_SERVICES_NETWORKS_DELIVERY_LAN_MEMBERS_H
#define COVEY_SERVER_SERVICES_NETWORKS_DELIVERY_LAN_MEMBERS_H

#include "server/services/networks/networks.h"

void lan_members_register(void); /* at startup */
/* On the leader, after a member has applied a network: stores whether that is a LAN there. Blocks. */
int lan_members_record(const struct phased_task *task, struct arena *arena, struct error *err);

#endif
