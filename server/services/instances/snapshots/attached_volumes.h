/* The custom volumes in a snapshot of an instance (LXD's disk volumes mode "all-exclusive"). Their snapshots are its
 * companions (server/services/snapshots/companions.h). On the leader. */
#ifndef COVEY_SERVER_SERVICES_INSTANCES_SNAPSHOTS_ATTACHED_VOLUMES_H
#define COVEY_SERVER_SERVICES_INSTANCES_SNAPSHOTS_ATTACHED_VOLUMES_H

#include "server/services/instances/read/snapshots.h"
#include "server/services/snapshots/companions.h"

/* In a snapshot's configuration, as in LXD: a JSON object that maps devices to the IDs of their volumes' snapshots.
 * A move or a backup changes those, so the snapshots are found by their creation time instead. */
#define ATTACHED_VOLUMES_KEY "volatile.attached_volumes"

enum attached_volumes {
    ATTACHED_DEPENDENT, /* the default: only those of disks with the option `dependent` */
    ATTACHED_EXCLUSIVE, /* "all-exclusive" */
};

/* Validates the mode in a request's `field`, and sets *included unless it means only the root. Blocks. */
int attached_volumes_read_mode(const char *field, const char *mode, bool *included, struct error *err);

/* Returns a copy of `spec` without the block volumes that a stateful snapshot includes, which are therefore no obstacle
 * to it: those of `included->others`, or all if `included` is NULL. Pure. */
const Covey__Internal__V1__InstanceSpec *
attached_volumes_omit(const Covey__Internal__V1__InstanceSpec *spec,
                      const Covey__Internal__V1__SnapshotVolumeRequest *included, struct arena *arena);
/* Fails if the state in this snapshot fits only together with writable volumes that the restore leaves out: those
 * that are not dependent, or all with `root_only`. Pure. */
int attached_volumes_check_state_alone(const struct instance *instance, const struct snapshot *snapshot, bool root_only,
                                       struct arena *arena, struct error *err);

/* ---- inside a transaction ---- */

/* For a new snapshot: inserts the rows of its companions, and returns the value of ATTACHED_VOLUMES_KEY or NULL. */
int attached_volumes_insert(struct sql *sql, const struct snapshot_target *target, enum attached_volumes which,
                            const char *operation, const char **value, struct error *err);
/* The owner's hook find_companions. */
int attached_volumes_find(struct sql *sql, const struct snapshot_target *target, const char *operation,
                          struct snapshot_companions *out, struct error *err);
/* The owner's hook find_dependents. */
int attached_volumes_find_dependent(struct sql *sql, const struct snapshot_target *target,
                                    struct snapshot_companions *out, struct error *err);
/* The same for a restore. Fails unless all exist, and no other instance attaches their volumes. If `shared` is
 * not NULL, the volumes that another instance attaches are left out instead, and *shared is their names or NULL. */
int attached_volumes_find_restorable(struct sql *sql, const struct snapshot_target *target, enum attached_volumes which,
                                     const char **shared, struct snapshot_companions *out, struct error *err);

/* For a restore that has claimed the instance: volumes_hold_attached() for the companions. Blocks. */
int attached_volumes_hold(const struct snapshot_companions *companions, struct job **out, struct error *err);

#endif
