/* The read-only disks of a machine that are files or block devices of the host. A live move does not copy them, but
 * compares them with those of the target. Any thread; blocks. */
#ifndef COVEY_SERVER_AGENT_QEMU_HOST_DISKS_H
#define COVEY_SERVER_AGENT_QEMU_HOST_DISKS_H

#include "server/agent/qemu/hardware/hardware_parts.h"
#include "server/agent/runtime/live_move.h"

/* Returns their parts. The caller releases the array. */
json_t *host_disks__list(const struct part_owner *machine);
/* Reads the piece that begins at `offset`, which is shorter or empty at the disk's end. Fails if the path no longer
 * leads to the file that QEMU uses. */
int host_disks__digest(const struct part_owner *machine, const char *device, int64_t offset,
                       struct host_disk_piece *out, struct error *err);

#endif
