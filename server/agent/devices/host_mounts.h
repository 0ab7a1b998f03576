/* Keeps a disk from attaching the empty directory of a share that the host has not mounted. Any thread. */
#ifndef COVEY_SERVER_AGENT_DEVICES_HOST_MOUNTS_H
#define COVEY_SERVER_AGENT_DEVICES_HOST_MOUNTS_H

#include "devices.h"

/* Whether the instance cannot start without the disk's source. */
bool disks__is_required(const struct device *device);
/* Treats such a source as missing: fails, or clears *there for an optional disk. Accepts devices of other kinds, and a
 * disk that the instance already has. Blocks as long as the source does. */
int disks__check_mounted(const struct device_view *view, const struct device *device, bool *there, struct error *err);

#endif
