/* The steps that a live move adds to a move (../move.c), in the order of their use. docs/design/live-moves.md has the
 * protocol. Thread: the operation's. */
#ifndef COVEY_SERVER_SERVICES_INSTANCES_MOVE_LIVE_H
#define COVEY_SERVER_SERVICES_INSTANCES_MOVE_LIVE_H

#include "cargo.h"
#include "live_rows.h"

struct live_move {
    struct transfer *root; /* `moved` describes the source, and `instance` the target */
    struct cargo *cargo;
    struct live_attempt attempt;
    const char *target_address;                          /* "" for another pool of the same member */
    Covey__Internal__V1__StartInstanceResponse *started; /* by the target; NULL for another pool */
    bool had_agent;                                      /* the guest's agent answered on the source */
    struct live_outcome outcome;
};

/* Refuses a machine that cannot move live to this destination. After a success, live_end() must follow. Blocks. */
int live_begin(struct live_move *live, const struct instance *instance, struct error *err);
/* In the move's first write, after the transfers are planned. */
int live_record(struct sql *sql, struct live_move *live, const struct instance *now, const struct instance *there,
                struct error *err);
/* Copies the volumes and the memory. After a success, both copies are paused, equal and on disk. Blocks. */
int live_copy(struct live_move *live, const struct instance *there, struct error *err);
/* In the write that switches the instance. */
int live_switch(struct sql *sql, const struct live_move *live, int64_t instance, struct error *err);
/* Aborts the move unless it has switched, lets the current copy continue, and sets `outcome`. Blocks. */
int live_end(struct live_move *live, struct error *err);

#endif
