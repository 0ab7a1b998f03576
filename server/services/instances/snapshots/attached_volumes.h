/* The custom volumes in a snapshot of an instance, which are by default its own ones (server/services/volumes/own.h).
 * Their snapshots are its companions (server/services/snapshots/companions.h). On the leader. */
#ifndef COVEY_SERVER_SERVICES_INSTANCES_SNAPSHOTS_ATTACHED_VOLUMES_H
#define COVEY_SERVER_SERVICES_INSTANCES_SNAPSHOTS_ATTACHED_VOLUMES_H

#include "server/services/instances/read/snapshot_resolve.h"
#include "server/services/snapshots/companions.h"

/* LXD's disk volumes mode. */
enum volumes_mode {
    VOLUMES_DEFAULT, /* the own volumes; a restore leaves out those that are no longer the instance's */
    VOLUMES_ALL,     /* "all-exclusive": also read-only and per-member ones; a restore needs all of its snapshot's */
    VOLUMES_ROOT,    /* "root"; a creation or deletion still includes the disks with the option `dependent` */
};

/* Validates the text of a request's `field`. Pure. */
int attached_volumes_read_mode(const char *field, const char *text, enum volumes_mode *mode, struct error *err);

/* Returns a copy of `spec` without the block volumes that a stateful snapshot includes, which are therefore no obstacle
 * to it: those of `included->others`, or all if `included` is NULL. Pure. */
const Covey__Internal__V1__InstanceSpec *
attached_volumes_omit(const Covey__Internal__V1__InstanceSpec *spec,
                      const Covey__Internal__V1__SnapshotVolumeRequest *included, struct arena *arena);

/* ---- inside a transaction ---- */

/* For a new snapshot: inserts the rows of its companions, and returns the value of ATTACHED_VOLUMES_KEY or NULL. */
int attached_volumes_insert(struct sql *sql, const struct snapshot_target *target, enum volumes_mode mode,
                            const char *operation, const char **value, struct error *err);
/* The owner's hook find_companions. */
int attached_volumes_find(struct sql *sql, const struct snapshot_target *target, const char *operation,
                          struct snapshot_companions *out, struct error *err);
/* The owner's hook find_dependents. */
int attached_volumes_find_dependent(struct sql *sql, const struct snapshot_target *target,
                                    struct snapshot_companions *out, struct error *err);

struct volumes_restore {
    const char *snapshot; /* its name */
    enum volumes_mode mode;
    bool stateful; /* the saved state fits only with all of its disks */
};
/* Lists the companions that a restore rolls back, or refuses the restore. *unchanged names the volumes that the
 * instance attaches afterwards with their present data, each with the reason, or is NULL. */
int attached_volumes_find_restorable(struct sql *sql, const struct resolved_snapshot *resolved,
                                     struct volumes_restore restore, struct arena *arena,
                                     struct snapshot_companions *out, const char **unchanged, struct error *err);

/* For a restore that has claimed the instance: volumes_hold_attached() for the companions. Blocks. */
int attached_volumes_hold(const struct snapshot_companions *companions, struct job **out, struct error *err);

#endif
