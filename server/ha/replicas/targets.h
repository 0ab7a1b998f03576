/* The members that an update gives a replica of an instance. */
#ifndef COVEY_SERVER_REPLICAS_TARGETS_H
#define COVEY_SERVER_REPLICAS_TARGETS_H

#include "replicas.h"

struct replica_targets {
    size_t wanted, count;
    uint64_t members[REPLICAS_MAX];
    struct replica_shortage shortage; /* if there are fewer than wanted */
};

/* Inside a transaction. */
int replica_targets_choose(struct sql *sql, const struct instance *instance, const struct online_members *online,
                           struct arena *arena, struct replica_targets *out, struct error *err);

#endif
