/* Stores a description in each volume of a complete replica, so that a recovery with an older database finds it
 * (server/ha/recovery/replica_search.c). It is that of the source, nested under one key. Readers that do not know the
 * key therefore see a volume that no object has used. Thread: the operation's. */
#ifndef COVEY_SERVER_REPLICAS_SEND_DESCRIPTION_H
#define COVEY_SERVER_REPLICAS_SEND_DESCRIPTION_H

#include "send_volumes.h"
#include "server/services/instances/read/snapshots.h"
#include "server/services/volumes/replica_rows.h"

#define ABOUT_REPLICA "covey_replica"
#define ABOUT_LINEAGE "lineage" /* in ABOUT_OWN of an instance or a replica; missing up to version 0.5 */
/* Its ABOUT_OWN has these keys too. */
#define ABOUT_ROOT "root"                         /* the ID of the replica's root volume */
#define ABOUT_SOURCE "source"                     /* the ID of the volume that this one is a copy of */
#define ABOUT_SOURCE_SNAPSHOTS "source_snapshots" /* the same for its snapshots, by name */
#define ABOUT_VOLUME_COUNT "volume_count"         /* of the replica's custom volumes */
#define ABOUT_TAKEN "taken"                       /* these three are as in struct replica */
#define ABOUT_AHEAD "ahead"
#define ABOUT_CONSISTENCY "consistency"

struct fetched_replica {
    const struct instance *instance;
    const struct snapshot *snapshots;
    size_t snapshot_count;
    const struct replica *former; /* the rows from before the update, of all members */
    size_t former_count;
    const struct transfer *root;
    const struct sent_volumes *volumes;
    int64_t taken_ns, ahead_ns;
    const char *lineage, *consistency;
};

/* Call it when all volumes have arrived. Blocks; a failure is logged, because the replica is good without it. */
void replica_describe(const struct fetched_replica *replica);

#endif
