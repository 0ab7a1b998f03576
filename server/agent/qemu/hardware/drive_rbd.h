/* The back ends of drives whose disks are raw RBD images (server/agent/storage/drivers/raw_images.h). Any thread;
 * blocks on the network. */
#ifndef COVEY_SERVER_AGENT_QEMU_DRIVE_RBD_H
#define COVEY_SERVER_AGENT_QEMU_DRIVE_RBD_H

#include "hardware_parts.h"

/* Opens the image of the volume with librbd. `common` has the node's name and its options that do not depend on the
 * driver. A `size` above 0 hides the rest. If this QEMU cannot use librbd, *added stays false, and the caller opens the
 * disk's file instead. */
int drive_rbd__add(const struct part_owner *owner, const char *volume, const json_t *common, int64_t size, bool *added,
                   struct error *err);
/* Call this when QEMU no longer has the node, which may be of any kind. */
void drive_rbd__release(const struct part_owner *owner, const char *node);

#endif
