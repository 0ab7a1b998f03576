/* Keeps the records of saved state (saved_state.h) and the files in the volumes in agreement. On the leader, outside a
 * transaction; blocks. The functions do nothing for containers. */
#ifndef COVEY_SERVER_SERVICES_INSTANCES_MACHINES_STATE_FILES_H
#define COVEY_SERVER_SERVICES_INSTANCES_MACHINES_STATE_FILES_H

#include "server/core/scheduler/reconcile.h"
#include "server/services/instances/instance.h"

/* Asks the member whether the root volume has the state of a stop, records the answer, and updates `instance`, which
 * the caller holds. Logs a failure. */
void state_files_check(struct instance *instance, const Covey__Internal__V1__InstanceSpec *spec, struct arena *arena);
/* The reconciler's step that does this for a machine that has space reserved without being stateful. Its stop has ended
 * without a result, or it has failed over. */
extern const struct reconcile_step saved_state_step;

/* Deletes the state in one of the instance's snapshots, or in its root volume while it is stopped. */
int state_files_discard(const struct instance *instance, const Covey__Internal__V1__VolumeSpec *volume,
                        struct arena *arena, struct error *err);

#endif
