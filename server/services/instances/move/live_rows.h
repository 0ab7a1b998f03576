/* The table live_moves, and the delivery of outcomes to the members. A row is in the state "copying" until exactly one
 * transaction switches or aborts it. A paused machine continues only on that decision, so it never runs twice. The row
 * is deleted when both members have applied the decision. On the leader. */
#ifndef COVEY_SERVER_SERVICES_INSTANCES_MOVE_LIVE_ROWS_H
#define COVEY_SERVER_SERVICES_INSTANCES_MOVE_LIVE_ROWS_H

#include "server/services/instances/instance.h"

/* While an attempt is registered, only its owner settles it. Any other row that is copying is aborted. */
struct live_attempt {
    const char *id;
    struct live_attempt *next;
};
/* `attempt` and its ID must stay valid until it is unregistered. */
void live_attempt_register(struct live_attempt *attempt);
void live_attempt_unregister(const struct live_attempt *attempt);

/* ---- inside transactions ---- */

int live_row_add(struct sql *sql, const char *id, const struct instance *instance, const char *source_volume,
                 uint64_t target, struct error *err);
/* ABORTED if the move has been aborted. */
int live_row_switch(struct sql *sql, const char *id, struct error *err);
/* Whether the instance is on its way to the member. */
int live_row_arrives(struct sql *sql, uint64_t member, const char *project, const char *name, bool *arrives,
                     struct error *err);

/* ---- outside transactions; these block ---- */

struct live_outcome {
    bool switched;
    bool delivered;           /* the member that keeps the machine has applied the decision */
    int64_t status_code, pid; /* of the machine there */
};
/* Aborts the move unless it is decided, and sends the decision to both members. What fails is repeated in the
 * background. Succeeds if the member that keeps the machine has applied the decision, or if there is no such row. */
int live_settle(const char *id, struct live_outcome *out, struct error *err);
/* Does that for the earlier moves of an instance that the caller has locked. Failures are left to the background. */
void live_settle_earlier(int64_t instance);

/* Adds the leader's job that settles the moves that no operation owns. */
void live_rows_register(void);

#endif
