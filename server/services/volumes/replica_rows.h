/* Rows of replicas: volumes on other members with what an instance, or one of its snapshots, was. Inside of transactions;
 * everything loaded lives in the arena that was given. What makes and uses them is in server/ha/replicas. */
#ifndef COVEY_SERVER_VOLUMES_REPLICA_ROWS_H
#define COVEY_SERVER_VOLUMES_REPLICA_ROWS_H

#include "server/services/transfer/copies.h"

struct replica {
    int64_t id, instance, snapshot, pool_id, taken_ns; /* snapshot 0: the instance itself */
    uint64_t member;
    const char *volume, *location; /* location: the member's name */
};
struct replica_filter { /* 0 = all */
    int64_t id, instance;
    uint64_t member;
};

int replicas_known(struct sql *sql, bool *known, struct error *err); /* by all members */
/* Newest first, then by member. Nothing before all members know them. */
int replicas_load(struct sql *sql, const struct replica_filter *filter, struct arena *arena, struct replica **out,
                  size_t *count, struct error *err);
/* Their rows go; their volumes are for copies_remove() of the instance's uuid. */
int replicas_drop(struct sql *sql, const struct replica_filter *filter, struct error *err);
/* Those whose instance, or the snapshot that they are of, is no more. */
int replicas_orphans(struct sql *sql, int64_t *count, struct error *err);
int replicas_drop_orphans(struct sql *sql, struct error *err);

/* By what name a host knows the volume while no instance has it: no instance is ever called so. */
#define REPLICA_NAME_PREFIX "replica-"

#endif
