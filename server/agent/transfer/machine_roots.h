/* Creates the root volumes of virtual machines from images. Any thread; blocks on the disk. */
#ifndef COVEY_SERVER_AGENT_TRANSFER_MACHINE_ROOTS_H
#define COVEY_SERVER_AGENT_TRANSFER_MACHINE_ROOTS_H

#include "server/agent/system/specs.h"

/* An empty `fingerprint` gives the machine an empty disk. */
int machine_roots__create(struct host *host, const InstanceSpec *spec, const char *fingerprint, struct error *err);
/* The same from a disk of another hypervisor. */
struct uploaded_disk;
int machine_roots__import(struct host *host, const InstanceSpec *spec, const struct uploaded_disk *source,
                          struct error *err);

#endif
