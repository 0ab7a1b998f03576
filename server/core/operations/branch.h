/* Lets an operation work on several threads. A branch stands for its operation in the functions of operations.h for run
 * functions, but has its own arena and its own events that wait for a write. It can be
 * cancelled alone (interrupt.h), and op_on_cancel() has no effect on it. */
#ifndef COVEY_SERVER_OPERATIONS_BRANCH_H
#define COVEY_SERVER_OPERATIONS_BRANCH_H

#include "operations.h"

struct op_branch;

/* Calls `run` on a new thread. On the operation's worker, which must destroy the branch before its run returns. */
int op_branch_start(struct op *op, void (*run)(struct op *branch, void *ud), void *ud, struct op_branch **out,
                    struct error *err);
/* Cancels this branch alone, and ends its present wait for a job. */
void op_branch_cancel(struct op_branch *branch);
/* Waits until `run` has returned, and frees the branch's arena. Its remaining events pass to the operation. */
void op_branch_destroy(struct op_branch *branch);

#endif
