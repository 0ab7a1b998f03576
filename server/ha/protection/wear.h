/* Says when the replica updates of an instance write much more than its changes. Pure. */
#ifndef COVEY_SERVER_PROTECTION_WEAR_H
#define COVEY_SERVER_PROTECTION_WEAR_H

#include "covey/internal/v1/volume.pb-c.h"
#include "protection.h"

enum update_cost {
    UPDATE_COSTS_CHANGES, /* or nothing is known that is worth a sentence */
    UPDATE_COSTS_JOURNAL, /* XFS; that matters only between two minutes */
    UPDATE_COSTS_COMMITS, /* btrfs */
    UPDATE_COSTS_COPY,    /* a pool without snapshots */
};

struct replica_wear {
    const char *pool;
    enum update_cost cost;
    int64_t bytes; /* that the instance has in the pool, or 0 if unknown; only for UPDATE_COSTS_COPY */
    size_t hosts;  /* the instance's, and those of its replicas */
    int64_t updates_per_day;
};

/* `has_snapshots` is the answer of backup_pool_has_snapshots(). */
enum update_cost protection__update_cost(const Covey__Internal__V1__PoolSpec *pool, bool has_snapshots);
/* Takes about a millisecond. */
int64_t protection__updates_per_day(const char *schedule);
void protection__describe_wear(Covey__V1__ProtectionStep *shown, struct replica_wear wear, struct arena *arena);

#endif
