/* Whether this host can run virtual machines. Any thread; cheap enough for every report to the leader. */
#ifndef COVEY_SERVER_AGENT_QEMU_CAPABILITY_H
#define COVEY_SERVER_AGENT_QEMU_CAPABILITY_H

#include "server/model/machines/machine_support.h"

void qemu_find_support(struct machine_support *out);

struct arena;
struct device;
/* hardware_pci.c: whether a start finds the hardware for this device of type pci or gpu. Searches /sys. */
bool qemu_has_pci_device(const struct device *device, struct arena *arena);

#endif
