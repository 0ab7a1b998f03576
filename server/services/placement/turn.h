/* Equally suitable members take turns. A prediction keeps its own turn, so that it does not affect real decisions. */
#ifndef COVEY_SERVER_PLACEMENT_TURN_H
#define COVEY_SERVER_PLACEMENT_TURN_H

#include "candidates.h"

/* The member that the last real decision chose, or 0. */
uint64_t placement_turn(void);
/* Like placement_decide(), but reads and advances *turn. With NULL, it makes a real decision. In a failover,
 * the turn always begins after the member that the instance leaves. */
void placement_decide_in_turn(struct placement_query *query, uint64_t *turn);

#endif
