/* QEMU's mirrors, which repeat each write of the guest on a copy before they acknowledge it. QEMU holds their state, so
 * another daemon can end them. Any thread; blocks. */
#ifndef COVEY_SERVER_AGENT_QEMU_MIRRORS_H
#define COVEY_SERVER_AGENT_QEMU_MIRRORS_H

#include "server/agent/qemu/hardware/hardware_parts.h"
#include "server/agent/runtime/live_move.h"

/* Returns the disks that a move mirrors: the writable ones that are volumes, and the firmware's variables. Each has a
 * "name" that is the same on every member, and the "directory" of its volume; those in the root volume have "root". The
 * caller releases the array. */
json_t *mirrors__list_disks(const struct part_owner *machine);
/* Writes the data of all these disks to stable storage. */
int mirrors__flush(const json_t *disks, struct error *err);

/* The caller closes *fd. */
int mirrors__open_disk(const json_t *disk, bool writable, int *fd, struct error *err);

/* The size that the guest sees, which the mirror's target must have too. The file may be larger. */
int mirrors__measure_disk(const struct part_owner *machine, const json_t *disk, int64_t *size, struct error *err);

/* Passes the further writes to a disk to the NBD server at the other end of a borrowed socket. */
int mirrors__start_remote(const struct part_owner *machine, const json_t *disk, int socket, struct error *err);
/* For a paused machine whose disks have equal copies in the volumes at their "directory": starts mirrors to those, and
 * waits until QEMU can change to them. Nothing is copied. */
int mirrors__start_local(const struct part_owner *machine, const json_t *disks, struct error *err);
/* Begins to copy all of a disk to the volume at its "directory", while the guest runs. */
int mirrors__start_full(const struct part_owner *machine, const json_t *disk, struct error *err);

/* Fails if a mirror has failed. */
int mirrors__look(const struct part_owner *machine, struct mirror_progress *out, struct error *err);
/* For a paused machine: ends the mirrors, and fails unless the copies are complete. With `pivot`, the machine uses the
 * copies from then on. Can be repeated. */
int mirrors__finish(const struct part_owner *machine, bool pivot, struct error *err);
/* Cancels all mirrors, and closes the disks that the machine does not use. QEMU closes their files only if the guest is
 * running. */
int mirrors__remove(const struct part_owner *machine, struct error *err);
/* After a pivot: closes the file of the firmware's variables with which QEMU was started. */
void mirrors__close_first_variables(const struct part_owner *machine);

#endif
