/* What a live move needs of hardware_drives.c. Any thread; blocks. */
#ifndef COVEY_SERVER_AGENT_QEMU_DRIVES_H
#define COVEY_SERVER_AGENT_QEMU_DRIVES_H

#include "hardware_parts.h"

/* QEMU's name of the flash drive with the firmware's variables. */
#define DRIVES_VARIABLES "pflash1"
enum { DRIVES_NODE_BYTES = 32 };

/* The caller closes *fd. */
int drives__open(const json_t *part, bool writable, int *fd, struct error *err);
/* Opens the disk of a part as the block node with this name. */
int drives__add_back_end(const struct part_owner *owner, const json_t *part, const char *node, struct error *err);
/* Returns the block node of the device with this ID. A move to another pool replaces it. */
int drives__find_node(const struct part_owner *owner, const char *id, char out[DRIVES_NODE_BYTES], struct error *err);

#endif
