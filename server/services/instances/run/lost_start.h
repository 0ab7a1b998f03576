/* A `-lost` copy has the disks of a replaced instance, and a returned host may still be running that one. */
#ifndef COVEY_SERVER_INSTANCES_RUN_LOST_START_H
#define COVEY_SERVER_INSTANCES_RUN_LOST_START_H

#include "server/services/instances/instance.h"

/* At startup: server/ha/replicas supplies the function that kills the replaced instances on a member. */
void lost_start_ends_runs_with(int (*end)(uint64_t member, struct error *err));
/* Before a start, on the leader: fails if the instance is such a copy, and the old runs cannot be ended. Blocks. */
int lost_start_prepare(const struct instance *instance, struct error *err);

#endif
