/* Finds the `-lost` instances whose own disk has gone back to an older state, so that no report offers them as the
 * place of the last writes. On the leader. */
#ifndef COVEY_SERVER_REPLICAS_LOST_DISKS_H
#define COVEY_SERVER_REPLICAS_LOST_DISKS_H

#include "proto/core/core.h"

/* In the warning about a failover: where its missing writes are, and where they were. */
#define WRITES_ARE_ON "missing; they are on "
#define WRITES_WERE_ON "missing; before a disk lost data, they were on "

/* Examines those on the member, and stores the results. Returns whether the member has answered everything. Blocks. */
bool lost_disks_examine(uint64_t member, struct arena *arena);

#endif
