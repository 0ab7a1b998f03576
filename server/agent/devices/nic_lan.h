/* What a NIC on a LAN has beyond other bridged NICs; see docs/design/lan.md. Any thread; blocks. */
#ifndef COVEY_SERVER_AGENT_DEVICES_NIC_LAN_H
#define COVEY_SERVER_AGENT_DEVICES_NIC_LAN_H

#include "devices.h"
#include "server/agent/network/networks.h"

/* Sends a frame from a container's NIC, so that the switches learn where its MAC address is now. */
extern const struct part_kind announcement_part;

/* Makes `at` a port of the bridge if the NIC's network is a LAN. */
void nic_lan__attach(const struct device_view *view, const struct device *device, struct network_nic *at);
/* For such a port, replaces *device by a copy that has the network's VLANs, and returns true. */
bool nic_lan__inherit_vlans(const struct device_view *view, const struct device **device, const struct network_nic *at);
/* Adds the announcement of a container, or the rules that note a machine's addresses. `nic` has its script already. */
void nic_lan__complete(struct device_view *view, json_t *nic);
/* Waits up to a second until the bridge has noticed the carrier of a new port. Other interfaces cause no wait. */
void nic_lan__await_port(const char *port);

/* Appends the texts of the addresses that a machine's NIC has used lately. */
void nic_lan__list_addresses(const json_t *nic, json_t *out);

#endif
