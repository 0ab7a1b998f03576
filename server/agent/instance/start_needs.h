/* Checks whether the host has what a stopped instance needs, without starting it. Any thread; may block. */
#ifndef COVEY_SERVER_AGENT_INSTANCE_START_NEEDS_H
#define COVEY_SERVER_AGENT_INSTANCE_START_NEEDS_H

#include "server/agent/system/specs.h"

/* Fails like a start if a local pool, an NFS server, the source of a disk, an interface or another device is missing.
 * Mounts a pool whose disk has appeared, and changes nothing else. */
int host_check_start_needs(struct host *host, const InstanceSpec *spec, struct error *err);

#endif
