/* The host interface to which a NIC attaches. Parts name it by its own name, even if the device uses an altname. */
#ifndef COVEY_SERVER_AGENT_DEVICES_NIC_PARENTS_H
#define COVEY_SERVER_AGENT_DEVICES_NIC_PARENTS_H

#include "devices.h"
#include "server/agent/network/networks.h"

/* Finds where a NIC attaches, from its own options or from the managed network that it names. The parent need not
 * exist. */
int nic_parents__find(const struct device_view *view, const struct device *device, struct network_nic *out,
                      struct error *err);
/* Whether the running instance has this NIC already, of this type and on this parent. */
bool nic_parents__is_present(const struct device_view *view, const struct device *device, const struct network_nic *at);
/* Adds "altnames" to the part of a NIC whose parent moves into a container, where the host cannot look them up. */
void nic_parents__add_altnames(const struct device_view *view, json_t *part);

#endif
