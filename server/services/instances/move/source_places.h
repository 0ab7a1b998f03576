/* The places in an instance's history that the pools of its member remember. They reveal a disk that has gone back to
 * an older state (docs/design/failover.md). Thread: the operation's; the functions block. */
#ifndef COVEY_SERVER_SERVICES_INSTANCES_MOVE_SOURCE_PLACES_H
#define COVEY_SERVER_SERVICES_INSTANCES_MOVE_SOURCE_PLACES_H

#include "covey/internal/v1/volume.pb-c.h"
#include "server/services/instances/instance.h"

struct op;

/* Call it after `sent` has been captured, and before any replica gets `lineage`. */
int source_places_write(struct op *op, const struct instance *instance,
                        const Covey__Internal__V1__SnapshotVolumeRequest *sent, const char *lineage, struct error *err);
/* Sets *place to the lineage of the oldest volume that is behind one of its own replicas, and to NULL if there is no
 * evidence of one. */
int source_places_find_older(struct op *op, int64_t instance, const char **place, struct error *err);

#endif
