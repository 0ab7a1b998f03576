/* Whether a move of an instance would work, for advice that offers one. */
#ifndef COVEY_SERVER_INSTANCES_ADMISSION_MOVE_CHECK_H
#define COVEY_SERVER_INSTANCES_ADMISSION_MOVE_CHECK_H

#include "server/services/instances/instance.h"
#include "server/services/placement/candidates.h"

/* Inside a transaction: decides the placement of the move, without a reservation. */
int move_check_decide(struct sql *sql, const struct instance *instance, struct placement_query *out,
                      struct arena *arena, struct error *err);
/* After that: whether the instance could run on the member, which may be NULL. */
bool move_check_accepts(const struct placement_member *member);

#endif
