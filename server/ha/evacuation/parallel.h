/* Runs a step for each instance of an evacuation or restore, up to cluster.evacuation_parallelism at a time.
 *
 * Each step has a thread and its own copy of the transfer. The next step begins only when the previous one has made its
 * decisions, so they are made in the order of the plan. */
#ifndef COVEY_SERVER_EVACUATION_PARALLEL_H
#define COVEY_SERVER_EVACUATION_PARALLEL_H

#include "steps.h"

typedef int transfer_step(struct transfer *transfer, const struct instance_name *name, struct error *err);

/* Returns when all steps that it has begun have ended, with their outcomes in the order of the list. After a failure it
 * begins no further step, unless the transfer is for a shutdown. On the operation's worker. */
int transfer_each(struct transfer *transfer, const struct instance_name *list, size_t count, transfer_step *step,
                  struct error *err);

/* ---- for steps; outside transfer_each(), these have no effect ---- */

/* Lets the next step begin. */
void transfer_decided(const struct transfer *transfer);
/* Asks to be called again when all other steps have ended. Returns false in that second call. */
bool transfer_defer(const struct transfer *transfer);
/* Fails if no further instance may be stopped, as after the failure of another step. */
int transfer_may_proceed(const struct transfer *transfer, struct error *err);
/* Appends " (2 of 7 done)". */
void transfer_put_count(const struct transfer *transfer, struct buf *text);

#endif
