/* Keeps new instances out of a pool that has lost data, also where no member is chosen: on a single server, and for a
 * target that the user has named. Inside a transaction. */
#ifndef COVEY_SERVER_PLACEMENT_DAMAGE_H
#define COVEY_SERVER_PLACEMENT_DAMAGE_H

#include "candidates.h"

/* FAILED_PRECONDITION if that member's part of the pool has lost data, unless the warning is acknowledged. */
int placement_check_damage(struct sql *sql, uint64_t member, int64_t pool, struct arena *arena, struct error *err);

#endif
