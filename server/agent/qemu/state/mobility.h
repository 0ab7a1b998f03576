/* What keeps a virtual machine from moving live, or from saving its state. */
#ifndef COVEY_SERVER_AGENT_QEMU_MOBILITY_H
#define COVEY_SERVER_AGENT_QEMU_MOBILITY_H

#include "server/agent/runtime/abilities.h"

/* Returns the reason why the configuration rules this out, or NULL. Pure. */
const char *machine_obstacle(const InstanceSpec *spec, enum mobility use, struct arena *arena);
/* Call this just before QEMU saves or sends the state, and if possible before pausing the guest. Removes the virtiofs
 * device of the share `config`, if the machine still has it. Blocks. */
int machine__release_config_share(const struct host *host, const char *key, struct error *err);

#endif
