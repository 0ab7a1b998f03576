/* Corrects the copy of a snapshot in a replica that is not known to be exact. Thread: the operation's. */
#ifndef COVEY_SERVER_REPLICAS_SEND_REPAIR_H
#define COVEY_SERVER_REPLICAS_SEND_REPAIR_H

#include "server/services/transfer/transfer.h"

/* Replaces the volume `copy` with one that equals `source`. `update` is the planned transfer of the snapshot's volume.
 * Blocks. */
int replica_repair_snapshot(const struct transfer *update, Covey__Internal__V1__VolumeSpec *source, const char *copy,
                            struct error *err);
/* Inside a write: ABORTED if another operation is moving the instance `uuid` to the member, because that move starts
 * from the replica as it is. */
int replica_check_unused(struct sql *sql, struct op *op, const char *uuid, uint64_t member, struct error *err);

#endif
