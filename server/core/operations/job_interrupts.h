/* An emergency interrupts the jobs in its way: op_cancelled() becomes true for the operation that has begun such a job,
 * or only for its branch (interrupt.h). job_begin() does that for forced stops and restarts. Thread: any. */
#ifndef COVEY_SERVER_CORE_OPERATIONS_JOB_INTERRUPTS_H
#define COVEY_SERVER_CORE_OPERATIONS_JOB_INTERRUPTS_H

#include "jobs.h"

struct op;

/* job_begin() for another emergency. It waits behind no waiting job, and behind a running one as long as automatic work
 * does. `cause`, such as "a failover", has static storage. A deletion does that only behind a move, and
 * otherwise waits as usual. */
int job_begin_interrupting(struct job_request *request, const char *cause, struct job **out, struct error *err);

/* Work that must run alone but can begin again, such as a live move, *yields* to the requests that JOB_PHASE_COPY
 * admits: it fails, enters that phase for a moment, and is repeated. This switches that on or off, and returns whether
 * job_check_yield() has failed since the last call. */
bool job_set_yielding(struct job *job, bool yields);
/* Fails with CAUSE_BUSY once such a request has waited briefly for a yielding job of this operation or branch. */
int job_check_yield(const struct op *op, struct error *err);

/* ---- for this directory ---- */

/* Ends the present waits of an operation and its branches, if op_cancelled(). A wait that begins later, or that
 * is nested or `within` a job, is taken for a part of the cleanup, and goes on. */
void job__cancel_waits(const char *operation);
/* The operation or branch is about to be freed. */
void job__disown(const struct op *op);

#endif
