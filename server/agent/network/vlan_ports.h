/* The VLAN interfaces that bridge.external_interfaces names as NAME/PARENT/VLAN. The alias of an interface shows that a
 * network has created it; others are never deleted. The caller holds the lock of the networks. Blocks. */
#ifndef COVEY_SERVER_AGENT_NETWORK_VLAN_PORTS_H
#define COVEY_SERVER_AGENT_NETWORK_VLAN_PORTS_H

#include "server/model/networks/bridge_ports.h"

/* Creates the interface, or checks that the existing one is this VLAN. Both do nothing for a port without a VLAN. */
int vlan_ports__create(const char *network, const struct bridge_port *port, struct error *err);
int vlan_ports__remove(const char *network, const struct bridge_port *port, struct error *err);

#endif
