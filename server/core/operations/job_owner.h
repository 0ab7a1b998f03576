/* Who a job belongs to: the operation or the call that runs on the thread which begins the job, or else the server
 * itself. No function blocks. */
#ifndef COVEY_SERVER_CORE_OPERATIONS_JOB_OWNER_H
#define COVEY_SERVER_CORE_OPERATIONS_JOB_OWNER_H

#include "proto/core/core.h"

enum { JOB_OWNER_TEXT_MAX = 256 };

struct op;

/* A copy, which stays valid after the operation or call. */
struct job_owner {
    struct op *op;           /* the operation or its branch; not valid in a copy that has left the table */
    char operation[37];      /* "" without one */
    const char *description; /* of the operation, or the call's method; NULL for the server's background work */
    char project[JOB_OWNER_TEXT_MAX]; /* of the operation; "" if it has none */
    char caller[JOB_OWNER_TEXT_MAX];  /* "" for the cluster itself */
    bool may_cancel;                  /* set when a copy leaves the table */
};

/* The jobs that this thread begins from now on belong to `op`, which may be a branch. NULL ends that. */
void job_owner_set_operation(struct op *op);
void job_owner_of_thread(struct job_owner *out);

/* Adds to a refusal who is in the way, since when, and how to end that, as far as the thread's client may know it. */
void job_owner_explain(const struct job_owner *blocker, bool is_running, int64_t age_ms, struct error *err);

#endif
