/* The addresses of an application's NIC. Its image has no DHCP client, so the host sets them, as a part that follows
 * the NIC's. The program waits for that. Any thread; blocks. */
#ifndef COVEY_SERVER_AGENT_DEVICES_NIC_ADDRESSES_H
#define COVEY_SERVER_AGENT_DEVICES_NIC_ADDRESSES_H

#include "devices.h"

/* Has "interface", "addresses" and "gateways", and either "nameservers" and "domains", or for DHCP "hostname" and
 * perhaps "lease_gateway". */
extern const struct part_kind address_part;

/* Adds that part for a NIC, and reserves its addresses. Does nothing for other instances than applications. */
int nic_addresses__describe(struct device_view *view, const struct device *device, json_t *nic, struct error *err);
/* For any instance: refuses a fixed address that its managed network cannot provide, as after a change of the subnet. A
 * running NIC keeps the one that it has. */
int nic_addresses__check_fixed(const struct device_view *view, const struct device *device, const json_t *nic,
                               struct error *err);

#endif
