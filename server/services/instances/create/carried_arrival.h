/* The disks of an instance that arrives in a backup or from another server. Each carried volume (carried_volumes.h)
 * becomes a new one. Any other disk attaches the existing volume of its name, but never unnoticed.
 * Functions with `sql` run inside a transaction. All memory belongs to the arena of the set or the instance. */
#ifndef COVEY_SERVER_SERVICES_INSTANCES_CREATE_CARRIED_ARRIVAL_H
#define COVEY_SERVER_SERVICES_INSTANCES_CREATE_CARRIED_ARRIVAL_H

#include "carried_volumes.h"
#include "server/services/volumes/bindings.h"
#include "server/services/volumes/new_volumes.h"

/* Returns the disks that are to attach the volume: those that it had, unless the instance's own devices say otherwise.
 * A profile's disk comes along, whatever the profiles here have. Pure. */
struct device_set carried_arrival_disks(const struct carried_volume *volume, const struct device_set *own,
                                        struct arena *arena);
/* Adds a new volume with a free name to the set, and gives `own` these disks, of which there must be one. The volume
 * goes to the pool that they name. If that is its former pool, it goes to `root_pool` if it was beside the root, or if
 * that pool does not exist. */
int carried_arrival_add(struct sql *sql, struct new_volumes *set, const struct carried_volume *volume,
                        const struct device_set *disks, const char *root_pool, struct device_set *own,
                        struct error *err);
/* Begins the transfer of a volume of the set, with the snapshots of `volume`. The caller sets its source. */
int carried_arrival_begin(struct sql *sql, const struct new_volumes *set, struct new_volume *added,
                          const struct carried_volume *volume, const struct transfer *root, struct error *err);
/* Returns a copy of a snapshot's record whose disks name the new volumes, or `was` if there are none. Pure. */
Covey__V1__InstanceSnapshot *carried_arrival_map(const struct new_volumes *set, Covey__V1__InstanceSnapshot *was);

/* Warns that these disks attach existing volumes. `subject` lacks their data, and begins the sentence. */
void carried_arrival_report_namesakes(struct op *op, const struct device_set *disks, const char *subject);
/* Tells the client where each volume is whose pool or name has changed. */
void carried_arrival_report(struct op *op, const struct new_volumes *set);

#endif
