/* Predicts an evacuation or a restore. It makes the operation's decisions in the operation's order, but stores none:
 * each later decision assumes the earlier ones. On the leader; blocks. */
#ifndef COVEY_SERVER_EVACUATION_PLAN_H
#define COVEY_SERVER_EVACUATION_PLAN_H

#include "steps.h"

/* Fills transfer->outcomes. `state` is the one that the member is to get. Fails where the operation would. */
int transfer_plan(struct transfer *transfer, enum member_state state, struct error *err);
/* After a restore has failed: adds the instances that it has yet to start or to move back. */
int transfer_list_undone(struct transfer *transfer, struct error *err);
/* Before an evacuation begins: refuses it if it would leave running instances stopped without consent. */
int transfer_check_stops(const struct transfer *transfer, struct error *err);

#endif
