/* The custom volumes of an instance that another server sends. Only the sender's offer says which come with it, so the
 * disks that the request names are decided in the operation. Functions with `sql` run inside a transaction. */
#ifndef COVEY_SERVER_SERVICES_INSTANCES_CREATE_MIGRATION_VOLUMES_H
#define COVEY_SERVER_SERVICES_INSTANCES_CREATE_MIGRATION_VOLUMES_H

#include "carried_volumes.h"
#include "create.h"
#include "refresh_volumes.h"

/* ---- a new instance ---- */

/* For the source's `adjust`: lets the disks wait that could not attach a volume which is here already. */
int migration_volumes_await(struct sql *sql, struct creation *creation, struct error *err);
/* For its `insert`: keeps those disks from binding to a namesake. */
int migration_volumes_insert(struct sql *sql, const struct creation *creation, int64_t id, struct error *err);

struct migration_volumes {
    /* The caller sets these, and zeroes the rest. */
    struct transfer *root; /* has its destination, the offer and the snapshots */
    const Covey__V1__InstanceSource *source;

    struct carried_volumes offered;
    struct device_set namesakes; /* the disks that attach existing volumes */
};
/* Reads the offer's list. Call it outside transactions. */
int migration_volumes_read(struct migration_volumes *plan, struct error *err);
/* Inside the write that records the root: fills creation_volumes(), and admits and stores the instance's disks. */
int migration_volumes_begin(struct sql *sql, struct migration_volumes *plan, int64_t instance, struct error *err);
/* After the root: receives the volumes, maps the root's snapshots to them, and tells the client. Blocks. */
int migration_volumes_run(const struct migration_volumes *plan, struct error *err);

/* ---- a refresh ---- */

/* In place of refresh_volumes_plan(): pairs the offered volumes with the target's, and plans their transfers. Run those
 * after the root's. */
int migration_volumes_pair(struct sql *sql, struct migration_volumes *plan, struct refresh_volumes *refresh,
                           const struct instance *target, struct error *err);

#endif
