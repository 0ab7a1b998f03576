/* When an instance fails over or is given up, its data on the lost member becomes the stopped instance NAME-lost, with
 * the snapshots and backups that only that member has. That instance never starts automatically. Inside writes. */
#ifndef COVEY_SERVER_REPLICAS_LOST_COPY_H
#define COVEY_SERVER_REPLICAS_LOST_COPY_H

#include "change_volumes.h"
#include "server/services/backups/lost_objects.h"
#include "server/services/volumes/replica_rows.h"

/* Finds the first of NAME-lost, NAME-lost2, … that is free, from number `first` on. */
int lost_copy_choose_name(struct sql *sql, const struct instance *now, unsigned first, struct arena *arena,
                          const char **out, struct error *err);
/* Creates the row. The caller then deals with the volumes, and calls lost_copy_configure(). */
int lost_copy_insert(struct sql *sql, const struct instance *now, struct arena *arena, int64_t *id, const char **name,
                     struct error *err);
/* Only its row, for the volume, member and pool of `there`; it gets no snapshots. */
int lost_copy_insert_row(struct sql *sql, const struct instance *there, unsigned first, const char *description,
                         struct arena *arena, int64_t *id, const char **name, struct error *err);
/* Stores the settings of volumes->left_instance. */
int lost_copy_configure(struct sql *sql, const struct instance *now, const struct changed_volumes *volumes,
                        struct arena *arena, struct error *err);

/* Makes the replica of a snapshot a snapshot of the instance `owner`, and sets *id to its row. *id is 0 if the
 * original snapshot no longer exists. */
int replica_take_snapshot(struct sql *sql, const struct instance *instance, const struct replica *copy, int64_t owner,
                          int64_t *id, struct error *err);
/* Changes instance->own and instance->pool_id for a root in this pool. *name is the pool's, or NULL if nothing has
 * changed. Only reads. */
int instance_assume_pool(struct sql *sql, struct instance *instance, int64_t pool, struct arena *arena,
                         const char **name, struct error *err);
/* Removes from instance->own those of `devices` whose volumes the member lacks, with a note for each. Only reads. */
int instance_detach_missing(struct sql *sql, struct instance *instance, const struct device_set *devices,
                            uint64_t member, struct sentences *notes, struct arena *arena, struct error *err);

#endif
