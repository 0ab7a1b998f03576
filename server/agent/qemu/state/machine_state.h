/* The state of a running machine: its memory, CPUs and devices. Only a machine with the same hardware can load it. The
 * layout describes that hardware; a start with it (struct runtime_arrival) leaves QEMU waiting for the state. Any
 * thread; blocks. */
#ifndef COVEY_SERVER_AGENT_QEMU_MACHINE_STATE_H
#define COVEY_SERVER_AGENT_QEMU_MACHINE_STATE_H

#include "server/agent/qemu/qemu.h"

/* Returns the layout, which the caller releases. FAILED_PRECONDITION if a device prevents saving the state.
 * Copies the generated CDs into the root volume, where a start with this layout expects them. */
int machine_state__describe(const struct host *host, const char *key, json_t **layout, struct error *err);
/* Pauses the machine and writes its state to the borrowed descriptor, without flushing it. The disks are flushed. The
 * machine stays paused, after a failure too. */
int machine_state__save(const struct host *host, const char *key, int fd, struct error *err);
/* Loads the state into a waiting machine from the borrowed descriptor. The machine stays paused. */
int machine_state__load(const struct runtime_start *start, int fd, struct error *err);
struct part_owner;
/* Tells the switches where the machine is. It may have run on another host, or a long time ago. */
void machine_state__announce(const struct part_owner *machine);
/* Lets the machine continue after either, and announces its addresses. With `paused`, it only becomes an ordinary
 * frozen machine again. */
int machine_state__resume(const struct host *host, const char *key, bool paused, struct error *err);

#endif
