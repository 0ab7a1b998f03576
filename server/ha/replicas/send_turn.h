/* The updates of an instance take turns. An update that only waits for slow members passes its turn on, and takes it
 * again to store each of their replicas. Later updates leave those members out (docs/design/replica-updates.md).
 * Thread: the operation's, unless stated otherwise. */
#ifndef COVEY_SERVER_REPLICAS_SEND_TURN_H
#define COVEY_SERVER_REPLICAS_SEND_TURN_H

#include "server/core/operations/operations.h"

struct replica_turn {
    /* The caller sets these, and leaves the rest zero. */
    struct op *op;
    int64_t instance;
    const char *uuid;  /* the instance's */
    bool is_automatic; /* queue.h has requested the update */

    bool is_held; /* the turn is REPLICAS_LOCK */
    bool is_passed;
};

/* Blocks while another update or a verification has the turn. Can be cancelled. */
int replica_turn_take(struct replica_turn *turn, struct error *err);
void replica_turn_release(struct replica_turn *turn);
/* Does nothing while too many updates have passed their turns. `is_updated` is as for replicas_queue_release(). */
void replica_turn_pass(struct replica_turn *turn, bool is_updated);
/* Waits without the turn until the transfer to this member has ended, and takes the turn again. */
int replica_turn_await(struct replica_turn *turn, uint64_t member, struct error *err);

/* These two enclose a transfer to a member. It can begin only in the update's turn. */
int replica_transfer_begin(const char *uuid, uint64_t member, struct error *err);
void replica_transfer_end(const char *uuid, uint64_t member);
/* Any thread; never blocks. */
bool replica_transfer_runs(const char *uuid, uint64_t member);

#endif
