/* The back ends of drives: their files, and QEMU's block nodes. Any thread; blocks. */
#ifndef COVEY_SERVER_AGENT_QEMU_DRIVES_H
#define COVEY_SERVER_AGENT_QEMU_DRIVES_H

#include "hardware_parts.h"

/* QEMU's name of the flash drive with the firmware's variables. */
#define DRIVES_VARIABLES "pflash1"
enum { DRIVES_NODE_BYTES = 32 };

/* The caller closes *fd. */
int drives__open(const json_t *part, bool writable, int *fd, struct error *err);
/* Whether the part's disk is a raw RBD image (drive_rbd.h). */
bool drives__has_raw_image(const json_t *part);
/* Opens the disk of a part as the block node with this name. A `size` above 0 hides the rest of a larger disk. */
int drives__add_back_end(const struct part_owner *owner, const json_t *part, const char *node, int64_t size,
                         struct error *err);
/* Succeeds if QEMU does not have the node. */
int drives__remove_back_end(const struct part_owner *owner, const char *id, struct error *err);
/* Returns QEMU's modes of asynchronous I/O for a disk, the best first, separated by spaces. Pure. */
const char *drives__list_io_modes(bool direct, bool is_device, bool io_uring);

struct drive_node {
    char name[DRIVES_NODE_BYTES];
    int64_t size; /* less than its file's, if that has grown and QEMU cannot resize the device */
};
/* Returns the block node of the device with this ID. A move to another pool replaces it. */
int drives__find_node(const struct part_owner *owner, const char *id, struct drive_node *out, struct error *err);

#endif
