/* Refuses a device that would take from the host what the host uses (server/agent/network/host_use.h), unless it has
 * the option take_from_host. A device that is being set may take nothing that is used. A stored one may have worked for
 * years, so it is refused only if the member would be cut off. A refusal is FAILED_PRECONDITION. Any thread; blocks. */
#ifndef COVEY_SERVER_AGENT_DEVICES_TAKEOVER_H
#define COVEY_SERVER_AGENT_DEVICES_TAKEOVER_H

#include "devices.h"
#include "node_search.h"

/* Checks all devices of `spec`, which are new or changed. What is missing on this host passes. */
int takeover__check_new(struct host *host, const InstanceSpec *spec, struct error *err);

/* These check a stored device that the instance is about to get. */
int takeover__check_nic(const struct device_view *view, const struct device *device, const struct network_nic *at,
                        struct error *err);
int takeover__check_pci(const struct device_view *view, const struct device *device, struct error *err);
int takeover__check_usb(const struct device_view *view, const struct device *device, const struct node *node,
                        struct error *err);

/* Returns a PCI address as /sys has it. */
const char *pci_full_address(const char *address, struct arena *arena);

#endif
