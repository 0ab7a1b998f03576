/* The custom volumes in a copy or refresh within this cluster. The copy gets a copy of each of its source's own volumes
 * (server/services/volumes/own.h), and keeps the same volume for every other disk. Functions with `sql` run inside a
 * transaction. */
#ifndef COVEY_SERVER_SERVICES_INSTANCES_CREATE_COPY_VOLUMES_H
#define COVEY_SERVER_SERVICES_INSTANCES_CREATE_COPY_VOLUMES_H

#include "create.h"
#include "server/services/transfer/source_claim.h"

/* ---- the request for a new copy ---- */

/* The source's `adjust`: fills creation->volumes, and makes the copy's disks name them. */
int copy_volumes_plan(struct sql *sql, struct creation *creation, struct error *err);
/* For its `insert`, after the snapshots: binds the disks, keeps the volumes for the operation, and adds the notes. */
int copy_volumes_insert(struct sql *sql, struct creation *creation, int64_t id, const char *operation,
                        struct error *err);

/* ---- for refreshes too ---- */

/* A volume in the pool of its instance's root goes to the pool of the copy's root, whose devices these are. */
const char *copy_volumes_choose_pool(const struct volume *volume, const struct instance *source,
                                     const struct device_set *devices);
/* Gives the volume its name, and its source's snapshots unless `source` leaves them out or names one. */
int copy_volumes_complete_plan(struct sql *sql, const struct new_volumes *set, struct new_volume *volume,
                               const char *device, const Covey__V1__InstanceSource *source, struct error *err);
/* Appends a line for each volume of the set to a JSON list. */
void copy_volumes_note(const struct new_volumes *set, json_t *notes);
/* Keeps the sources from being deleted while the operation runs. */
int copy_volumes_keep(struct sql *sql, const struct new_volumes *set, const char *operation, struct error *err);

/* ---- the operation ---- */

/* Adds the volumes that were planned for this new instance to the empty set. Blocks. */
int copy_volumes_load(struct op *op, const struct instance *instance, const Covey__V1__InstanceSource *source,
                      struct new_volumes *set, struct error *err);
/* For a caller that has claimed the source instance: claims the set's sources as *job, plans their transfers, and adds
 * those to `claim`, whose transfer has both ends. Does nothing for an empty set. Blocks. */
int copy_volumes_open(const struct new_volumes *set, struct source_claim *claim, struct job **job, struct error *err);
/* Hands a volume in a shared pool to the member of the instance that the caller has claimed. Blocks. */
int copy_volumes_bring(const struct volume *volume, uint64_t member, struct arena *arena, struct error *err);

#endif
