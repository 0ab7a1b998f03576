/* The runtimes that this program has, and what the layers above the agent may ask about them. All members have the
 * same. Any thread; unless noted, nothing blocks. */
#ifndef COVEY_SERVER_AGENT_RUNTIMES_H
#define COVEY_SERVER_AGENT_RUNTIMES_H

#include "server/agent/runtime/abilities.h"
#include "server/model/instances/instance_type.h"

/* Ends with NULL; the first runs containers. */
extern const struct runtime *const runtimes[];

bool runtimes_can_save(enum instance_type type);
bool runtimes_can_move_live(enum instance_type type);
/* The operations of the runtime that runs virtual machines. */
const struct runtime_virtualization *runtimes_virtualization(void);
/* Returns the reason why the instance's type or configuration rules this out, or NULL. */
const char *runtimes_find_obstacle(const InstanceSpec *spec, enum mobility use, struct arena *arena);

#endif
