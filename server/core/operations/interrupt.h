/* Until when an operation can be cancelled, and the cancellation of one branch. Thread: any; nothing blocks. */
#ifndef COVEY_SERVER_CORE_OPERATIONS_INTERRUPT_H
#define COVEY_SERVER_CORE_OPERATIONS_INTERRUPT_H

#include "operations.h"

/* Call it right before a step that cannot be undone. Fails like op_check_cancelled(). After a success, op_cancelled()
 * stays false, and the operation refuses to be cancelled. On a branch, that holds for the branch alone. */
int op_end_cancellation(struct op *op, struct error *err);
/* Fails with CANCELLED if op_cancelled(). The text names an emergency, as in "Interrupted by a forced stop". */
int op_check_cancelled(const struct op *op, struct error *err);
/* For a branch that undoes the work of a cancelled operation: op_cancelled() is false from now on. */
void op_ignore_cancellation(struct op *branch);
/* A daemon that stops no longer waits for the operation, whose wait may never end. The next leader resumes it. */
void op_release_daemon(struct op *op);
/* The same for the part of a blocking call that exceeds `usual_ms`. */
void op_begin_long_wait(struct op *op, int64_t usual_ms);
void op_end_long_wait(struct op *op);

/* ---- for this directory ---- */

bool op__may_cancel_locked(const struct op *op);
/* Whether CancelOperation would accept the operation, and would end this branch. */
bool op__may_cancel(const struct op *op);
/* Cancels the operation, or only this branch, if that is still possible. Returns whether this call has done so. */
bool op__interrupt(struct op *op, const char *cause);
/* Announces an interruption of the operation with this ID, which no branch needs. May block. */
void op__announce_interruption(const char *uuid);

#endif
