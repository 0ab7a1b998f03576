/* Advice for an instance whose member lacks one of its volumes. That happens when another instance has taken a shared
 * volume along while the member was offline, or when the volume was given up. */
#ifndef COVEY_SERVER_INSTANCES_READ_MISSING_VOLUME_H
#define COVEY_SERVER_INSTANCES_READ_MISSING_VOLUME_H

#include "server/model/advice.h"
#include "server/services/instances/instance.h"

/* Inside a transaction: sets *advice to a clause in lower case, or to NULL if no volume is missing. */
int missing_volume_advise(struct sql *sql, const struct instance *instance, struct arena *arena, Advice **advice,
                          struct error *err);
/* Adds that advice, if there is any, to the error of a failed start. Returns the error's code. Blocks. */
int missing_volume_hint(const struct instance *instance, struct arena *arena, struct error *err);

#endif
