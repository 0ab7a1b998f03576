/* Keeps instances of one spread group or load balancer from being stopped for their moves at the same time, in all
 * evacuations, restores and rebalances. Their data is still copied at the same time.
 *
 * The queue is in the leader's memory. A resumed operation rebuilds it in the same order, so the instance that it had
 * stopped is again ahead of the others. Thread: the one that holds the instance. */
#ifndef COVEY_SERVER_EVACUATION_STOP_ORDER_H
#define COVEY_SERVER_EVACUATION_STOP_ORDER_H

#include "steps.h"

/* Queues the instance, once. held->ticket stays NULL if the instance is in no group. Reads the database. */
int stop_order_enter(struct held *held, struct error *err);
/* Waits until the earlier instances of its groups run again, and their load balancers use them. Fails if one does not,
 * except before a shutdown. With `returns`, the later ones in turn expect stop_order_note_up() of this instance. */
int stop_order_wait(struct transfer *transfer, struct held *held, bool returns, struct error *err);
/* The instance runs, or need not. The next ones still wait for its load balancers. Needs no stop_order_enter(). */
void stop_order_note_up(struct held *held);
void stop_order_leave(struct held *held);

#endif
