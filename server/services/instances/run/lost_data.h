/* Asks a member whether it has lost the data of instances. On the leader; blocks for at most LOST_DATA_MS. */
#ifndef COVEY_SERVER_INSTANCES_RUN_LOST_DATA_H
#define COVEY_SERVER_INSTANCES_RUN_LOST_DATA_H

#include "server/services/instances/instance.h"

enum { LOST_DATA_MS = 20 * 1000 }; /* the member first tries to mount the pools */

/* Returns one text for each instance: a clause such as `storage pool "fast" has failed` if the member confirms that the
 * instance cannot run for that reason, and otherwise "". Returns NULL if the member does not answer. */
char **lost_data_find_each(uint64_t member, Covey__Internal__V1__InstanceSpec **specs, size_t count,
                           struct arena *arena);
/* Returns that clause for one instance, or NULL. */
const char *lost_data_find(uint64_t member, Covey__Internal__V1__InstanceSpec *spec, struct arena *arena);
/* After a failed move: if the instance's data is lost, adds the way out to `err`. */
void lost_data_hint_move(const struct instance *instance, Covey__Internal__V1__InstanceSpec *spec, struct arena *arena,
                         struct error *err);

#endif
