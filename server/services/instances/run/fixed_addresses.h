/* A network can change so that it no longer assigns a NIC's fixed address. The guest may set the address itself, so the
 * start succeeds, with a warning. */
#ifndef COVEY_SERVER_SERVICES_INSTANCES_RUN_FIXED_ADDRESSES_H
#define COVEY_SERVER_SERVICES_INSTANCES_RUN_FIXED_ADDRESSES_H

#include "server/services/instances/instance.h"

struct op;

/* After a start, on the leader. `op` may be NULL. Reads the database only if a NIC has a fixed address. */
void fixed_addresses_warn(struct op *op, const struct instance *instance, struct arena *arena);

#endif
