/* Runs a step for each instance of an evacuation, restore, rebalance or failover, in the start order
 * (start_order.h) and up to cluster.evacuation_parallelism at a time.
 *
 * Each step has a thread and its own copy of the transfer. The next step begins only when the previous one has
 * shown progress, so their decisions are made in the order of the plan. A step whose instance is busy soon loses its
 * place in both orders, and waits aside (enum busy_action). */
#ifndef COVEY_SERVER_EVACUATION_PARALLEL_H
#define COVEY_SERVER_EVACUATION_PARALLEL_H

#include "steps.h"

/* The instance is locked and exists. held->ud is `transfer`. */
typedef int transfer_step(struct transfer *transfer, struct held *held, struct error *err);

/* Handles all instances, and adds those whose step fails to transfer->failures. Deleted instances are skipped. Fails
 * only if it has ended early: the operation runs again or was cancelled, or, unless the transfer `persists`, the member
 * is lost or several instances in a row have not started again. On the operation's worker. */
int transfer_each(struct transfer *transfer, const int64_t *instances, size_t count, transfer_step *step,
                  struct error *err);
/* Fails with the first of transfer->failures and their number, if there are any. */
int transfer_check_failures(const struct transfer *transfer, struct error *err);

/* ---- for steps ---- */

/* Asks to be called again when all other steps have ended. Returns false in that second call. */
bool transfer_defer(const struct transfer *transfer);
/* Whether the step of another instance has failed. */
bool transfer_has_failed(const struct transfer *transfer);
/* Gives the outcome of the step's instance the reason for its failure. Without this, it gets the step's error. */
void transfer_explain_failure(struct transfer *transfer, const struct held *held, const char *why);
/* relocation_run(), live if the instance prefers that. Notes the result in the outcomes. */
enum relocation_result transfer_relocate(struct transfer *transfer, struct relocation *relocation, struct error *err);

#endif
