/* Connects the rows of instances and their snapshots to a transfer (server/services/transfer). */
#ifndef COVEY_SERVER_SERVICES_INSTANCES_MOVE_ROOT_TRANSFER_H
#define COVEY_SERVER_SERVICES_INSTANCES_MOVE_ROOT_TRANSFER_H

#include "server/services/instances/read/snapshots.h"
#include "server/services/transfer/transfer.h"

/* The destination is the root volume that `spec` describes, on the instance's member. */
void root_transfer_to(struct transfer *transfer, const struct instance *instance,
                      Covey__Internal__V1__InstanceSpec *spec);

/* Inside a transaction: the source is the instance's root volume, or `snapshot` if that is not NULL. *spec describes
 * the instance. */
int root_transfer_from(struct sql *sql, struct transfer *transfer, const struct instance *instance,
                       const struct snapshot *snapshot, Covey__Internal__V1__InstanceSpec **spec, struct error *err);

/* Describes a snapshot of the instance `source` for transfer_add_snapshot(). */
struct transfer_part root_transfer_snapshot(const struct snapshot *snapshot,
                                            const Covey__Internal__V1__InstanceSpec *source, struct arena *arena);

/* Makes the server that a request names the source. `member` is the destination. Blocks. */
int root_transfer_from_server(struct transfer *transfer, uint64_t member, const Covey__V1__InstanceSource *source,
                              struct error *err);

/* Inside a write: admits the snapshots that arrive at the instance, and records the new volumes. */
int root_transfer_begin(struct sql *sql, const struct transfer *transfer, const struct instance *instance,
                        struct error *err);

/* Before root_transfer_store(): deletes the saved state in the new volumes, which a copy cannot use. Blocks. */
int root_transfer_discard_state(const struct transfer *transfer, const struct instance *instance, struct error *err);

/* Before root_transfer_store(): makes the arriving snapshots name these profiles, which are borrowed. */
void root_transfer_set_profiles(const struct transfer *transfer, char **profiles, size_t count);

/* Inside a write: claims the new volumes, replaces the stale snapshots of the instance with the new ones, and stores
 * the volume settings that another server has sent. */
int root_transfer_store(struct sql *sql, const struct transfer *transfer, int64_t instance, struct error *err);

#endif
