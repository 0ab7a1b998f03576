/* An automatic start that fails for a missing pool, interface or device stays due (due_start.h), and the reconciler
 * repeats it when the host has everything. On the leader; these functions block. */
#ifndef COVEY_SERVER_SERVICES_INSTANCES_RUN_MISSING_H
#define COVEY_SERVER_SERVICES_INSTANCES_RUN_MISSING_H

#include "server/services/instances/instance.h"

/* Returns the error that a start would have for something that the host lacks. NULL also if the host cannot tell. */
const char *missing_find(const struct instance *instance, const Covey__Internal__V1__InstanceSpec *spec,
                         struct arena *arena);
/* After a failed start: makes it due if it was automatic and the cause may pass. Returns whether it has done so. */
bool missing_keep_start_due(const struct instance *instance, const Covey__Internal__V1__InstanceSpec *spec,
                            const struct error *why, struct arena *arena);
/* Makes `cause` the reason that the doctor gives for an instance that is down. */
int missing_report(const struct instance *instance, const char *cause, struct arena *arena, struct error *err);

#endif
