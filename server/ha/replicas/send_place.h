/* The step of a replica update (send.c) that compares the source's place with the replicas, and then advances it.
 * Thread: the operation's; blocks. */
#ifndef COVEY_SERVER_REPLICAS_SEND_PLACE_H
#define COVEY_SERVER_REPLICAS_SEND_PLACE_H

#include "server/services/instances/move/source_places.h"

struct sending;

/* Call it after the hidden snapshots, and before any replica is changed. If a disk may have gone back to an older
 * state, the newer replicas become `-lost` instances, the snapshots that the disk lacks leave the instance, and the
 * result is ABORTED: the update must start again. */
int send_place_advance(struct sending *update, struct error *err);
/* Inside a write: the replicas that exceed `older` become `-lost` instances; all of them if it has no place. */
int send_place_keep_newer(struct sql *sql, int64_t instance, const struct older_source *older, struct arena *arena,
                          struct error *err);

#endif
