/* Jobs keep work on the same instance or custom volume apart. A job claims all its objects at once, each with a kind
 * (job_kinds.h), and waiting jobs are served in the order of their arrival. Jobs exist only in the leader's memory: a
 * new leader resumes the operations, which claim their objects again. See docs/design/jobs.md. Thread: any, and
 * another thread may end a job.
 *
 *     AUTO(job_end) struct job *job = NULL;
 *     if (job_begin_one(JOB_RENAME, id, JOB_WAIT_USER, &job, err) != STATUS_OK) ...
 *
 * The job before may have changed the object, so read the object again afterwards. */
#ifndef COVEY_SERVER_CORE_OPERATIONS_JOBS_H
#define COVEY_SERVER_CORE_OPERATIONS_JOBS_H

#include "job_kinds.h"
#include "proto/core/cleanup.h"
#include "proto/core/core.h"

enum {
    JOB_WAIT_USER_MS = 10 * 1000,       /* a user can repeat the request */
    JOB_WAIT_AUTOMATIC_MS = 300 * 1000, /* nobody would repeat it */
};

enum job_wait {
    JOB_WAIT_USER,
    JOB_WAIT_AUTOMATIC, /* also ends when this member no longer leads */
    JOB_WAIT_NONE,      /* for work that has a next round */
};

struct job;

struct job_claim {
    enum job_kind kind;
    int64_t id;           /* of the instance or the volume, depending on the kind */
    uint64_t member;      /* only for kinds with JOB_COEXISTS_ON_MEMBER */
    const char *instance; /* for JOB_COEXISTS_FOR_INSTANCE: its UUID, borrowed until the job ends; or NULL */
};

struct job_request {
    struct job_claim *claims;
    size_t count;
    enum job_wait wait;
    /* The caller has the job of an instance, and claims volumes. This request goes before those of callers that have
     * no job, because they may be waiting for the caller. */
    bool is_nested;
    /* Optional: a job of the caller that may have the same objects. Its claims do not count, and this request waits
     * for no other waiting one. */
    const struct job *within;
    size_t refused; /* set on failure: the index of the claim whose object is busy */
};

/* Appends a claim to a request whose claims are all from this function. */
void job_request_add(struct job_request *request, struct job_claim claim, struct arena *arena);

/* Gets all claims or none; *out must be NULL, and stays NULL on failure. Fails with FAILED_PRECONDITION and CAUSE_BUSY,
 * as in `Instance is busy running a "stop" operation`. Blocks. */
int job_begin(struct job_request *request, struct job **out, struct error *err);
int job_begin_one(enum job_kind kind, int64_t id, enum job_wait wait, struct job **out, struct error *err);
/* With JOB_WAIT_NONE. Returns NULL if the object is busy. */
struct job *job_try(enum job_kind kind, int64_t id);
/* Ends the job unless it is NULL, and sets it to NULL. */
void job_end(struct job **job);
/* Gives up the claims of one kind early. */
void job_release(struct job *job, enum job_kind kind);
/* Changes which kinds may begin beside the job. If the phase admits fewer, this waits like automatic work for the jobs
 * that run on the instance. After a failure, they may still be running. Blocks. */
int job_enter_phase(struct job *job, enum job_phase phase, int64_t instance, struct error *err);
/* Whether the caller's own job has this claim. */
bool job_has(const struct job *job, enum job_kind kind, int64_t id);

/* Once, at startup. A job calls `fn`, which may block, for each of its claims on an instance when it has got them. */
void job_on_begin(void (*fn)(enum job_kind kind, int64_t instance));

#endif
