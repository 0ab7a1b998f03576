/* The devices of a virtual machine. QEMU starts paused and almost without them, and the daemon adds them over QMP, in
 * the same way at the start and while the machine runs. They are parts (server/agent/devices/devices.h) that record
 * their addresses, so the record describes the whole machine. Any thread; blocks. */
#ifndef COVEY_SERVER_AGENT_QEMU_HARDWARE_H
#define COVEY_SERVER_AGENT_QEMU_HARDWARE_H

#include "server/agent/qemu/qemu.h"

extern const struct runtime_device hardware_devices[];

/* Call this at the daemon's start, before any record of devices is used. */
void hardware__register(void);
/* Refuses the disks of this host that no start could attach. A missing source is left to disks__validate(). */
int hardware__validate(const InstanceSpec *spec, struct error *err);
/* Describes the devices, prepares their host side, and adds to the plan what QMP cannot add later. The run-time
 * directory must exist. */
int hardware__configure(struct runtime_start *start, struct qemu_plan *plan, struct error *err);
/* Adds the devices to a machine that has not run yet. The firmware sees their boot order after a reset. */
int hardware__plug(struct host *host, const char *key, struct error *err);

#endif
