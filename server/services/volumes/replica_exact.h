/* Records new replicas, and whether a replica's contents can be trusted without comparing them. Version 0.2 skipped
 * files with the same size and modification time. These functions run inside transactions. */
#ifndef COVEY_SERVER_VOLUMES_REPLICA_EXACT_H
#define COVEY_SERVER_VOLUMES_REPLICA_EXACT_H

#include "replica_rows.h"
#include "server/services/transfer/transfer.h"

/* The answer covers the snapshots and volumes on the member of `root`. It is false if `root` is NULL. */
int replica_is_exact(struct sql *sql, const struct replica *root, bool *exact, struct error *err);
/* Whether the root's replica dates from before version 0.4. It may then lack the flags of chattr and
 * privileged attributes, which no difference would add, and its order to a stop is unknown. */
static inline bool replica_predates_evidence(const struct replica *root)
{
    return root != NULL && root->rest_mark < 0;
}
/* Whether the update that wrote this replica found the custom volume `of`, or the root for 0, entirely empty. */
bool replica_part_is_empty(const struct replica *root, int64_t of);
/* Inserts the row of a root or a snapshot. A root without a lineage has all writes that the instance has now. */
int replica_insert(struct sql *sql, const struct replica *row, bool exact, struct error *err);
/* Describes the replica `id` of the transfer's volume, as its destination knows it. */
Covey__Internal__V1__VolumeSpec *replica_volume(const struct transfer *transfer, const char *id);
struct replica_parts;
/* Describes the hidden snapshot of the custom volume `of` (0: the root) from which the replicas with this date were
 * made. Returns NULL if it was not kept. */
Covey__Internal__V1__VolumeSpec *replica_source_spec(const struct replica_parts *parts,
                                                     const Covey__Internal__V1__VolumeSpec *live, int64_t of,
                                                     int64_t taken_ns, struct arena *arena);

#endif
