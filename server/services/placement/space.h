/* Whether data of a known size fits into the members' pools. The members are asked before the transaction that decides,
 * and a member or size that is not known in time rules nothing out. Everything lives in the given arena. */
#ifndef COVEY_SERVER_PLACEMENT_SPACE_H
#define COVEY_SERVER_PLACEMENT_SPACE_H

#include "fit.h"

struct pool_demand {
    const char *pool;
    int64_t bytes;
    struct free_space {
        uint64_t member;
        int64_t bytes;
        bool grows; /* the pool is still freeing the space of removed volumes */
    } * members;    /* that have answered */
    size_t member_count;
};

struct space_demand {
    struct pool_demand *pools;
    size_t count;
    uint64_t *exempt; /* members that need less, because they have most of the data already */
    size_t exempt_count;
};

/* Ignores a size that is not positive, and an empty name. */
void space_demand_add(struct space_demand *demand, const char *pool, int64_t bytes, struct arena *arena);
void space_demand_exempt(struct space_demand *demand, uint64_t member, struct arena *arena);
/* On the leader, outside transactions; blocks for two seconds at most. Asks nobody about a shared pool. */
void space_demand_ask(struct space_demand *demand, struct arena *arena);

/* Pure. FIT_POOL_TOO_SMALL, FIT_POOL_TIGHT or FIT_NO_CAUSE. */
enum fit_cause pool_demand_check(const struct pool_demand *demand, uint64_t member);
/* Pure. False if one of the member's pools is too small. */
bool space_demand_fits(const struct space_demand *demand, uint64_t member);

#endif
