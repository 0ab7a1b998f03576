/* What a restore does with each instance. The functions block. */
#ifndef COVEY_SERVER_EVACUATION_HOMECOMING_H
#define COVEY_SERVER_EVACUATION_HOMECOMING_H

#include "parallel.h"

/* Inside a transaction: whether a member that is in service can be restored, as after a failover or a failed
 * evacuation. */
int homecoming_is_due(struct sql *sql, uint64_t member, bool *due, struct error *err);
/* Before a restore begins: the state to which a failure returns the member. Every run gets the same answer. */
int homecoming_note_state(struct op *op, enum member_state *state, struct error *err);

/* Starts the member's stopped instances that should run. On the operation's worker. */
int homecoming_restart(struct transfer *transfer, struct error *err);
/* Before the member is evacuated again: removes the marks of the failed instances that are on it. With its mark, an
 * instance would count as left there, and never fail over. */
int homecoming_release_failed(struct transfer *transfer, struct error *err);
/* Moves an instance back to the member. One that was running and does not start there is moved away again. */
transfer_step homecoming_run;
/* At startup: server/ha/replicas supplies the step before that move. An instance whose failover has never started gets
 * its host's newer data back there, and is loaded again. */
void homecoming_reclaims_with(int (*step)(struct held *held, struct error *err));

/* ---- decisions that a plan shares; they note in the outcomes why an instance stays ---- */

int held_may_return(struct transfer *transfer, struct held *held, struct placement_assumptions *assumed, bool *may,
                    struct error *err);
/* For a stopped instance that should run. */
int held_may_restart(struct transfer *transfer, struct held *held, const struct placement_assumptions *assumed,
                     bool *may, struct error *err);

#endif
