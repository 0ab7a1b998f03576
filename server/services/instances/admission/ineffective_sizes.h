/* Finds the containers and custom volumes whose stored size has no effect, because their pool ignores sizes
 * (services/pools/size_limits.h). On the leader, inside a transaction. */
#ifndef COVEY_SERVER_SERVICES_INSTANCES_ADMISSION_INEFFECTIVE_SIZES_H
#define COVEY_SERVER_SERVICES_INSTANCES_ADMISSION_INEFFECTIVE_SIZES_H

#include "server/core/base/daemon.h"

struct ineffective_size {
    const char *project, *pool, *name;
    bool is_volume;
};

/* Lists those of one project, or with NULL of all, in the order of their pools. The result lives in the arena. */
int ineffective_sizes_find(struct sql *sql, const char *project, struct arena *arena, struct ineffective_size **out,
                           size_t *count, struct error *err);

#endif
