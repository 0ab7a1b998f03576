/* No DHCP server guards the static address of an application, so covey first looks for another user of it. It asks from
 * the container's own interface, which is in the right VLAN whatever its parent is. Any thread; blocks. */
#ifndef COVEY_SERVER_AGENT_DEVICES_UNUSED_ADDRESS_H
#define COVEY_SERVER_AGENT_DEVICES_UNUSED_ADDRESS_H

#include "devices.h"

/* Attaching it fails if a host answers ARP or neighbor discovery for the address, and otherwise takes half a second. */
extern const struct part_kind unused_address_part;

/* Adds that part for the address in the NIC's option `key`. Refuses a new address that the host itself has. */
int unused_address__describe(struct device_view *view, const struct device *device, const char *key, const json_t *nic,
                             struct error *err);

#endif
