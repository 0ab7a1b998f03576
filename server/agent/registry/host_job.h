/* A job marks an instance of this host as busy. The mark keeps other work away, and the registry's entry alive. A
 * handler begins one job for its whole call, and passes it down as proof that it has the mark:
 *
 *     AUTO(host_job_end) struct host_job *job = NULL;
 *     if (host_job_begin(host, (struct host_job_request){.spec = spec, .call = call}, &job, err) != STATUS_OK) ...
 *
 * Waiting jobs are served in the order of their arrival, except that stops go first. Any thread, without the registry
 * lock; another thread may end a job. */
#ifndef COVEY_SERVER_AGENT_REGISTRY_HOST_JOB_H
#define COVEY_SERVER_AGENT_REGISTRY_HOST_JOB_H

#include "proto/core/cleanup.h"
#include "server/agent/system/specs.h"

struct instance;
struct rpc_call;

/* host_job.c has the table of their properties. */
enum host_job_kind {
    HOST_JOB_CHANGE,     /* any other work on an instance that the registry knows */
    HOST_JOB_APPLY,      /* applies the configuration; the entry may be that of another instance or copy */
    HOST_JOB_ADJUST,     /* the same if no disk changes; runs beside a shared HOST_JOB_COPY */
    HOST_JOB_CONTROL,    /* a user's pause or resume, or a change of the guest's socket; the same */
    HOST_JOB_CREATE,     /* gives the name to a root volume, or settles a live move */
    HOST_JOB_START,      /* includes the change of file owners before it */
    HOST_JOB_STOP,       /* also the first half of a restart, even by force */
    HOST_JOB_FORCE_STOP, /* runs beside HOST_JOB_COPY; finds no instance during HOST_JOB_ROOT */
    HOST_JOB_ROOT,       /* replaces, sends or removes the root; fails unless the instance is stopped */
    HOST_JOB_COPY,       /* reads the instance's volumes, and copes with a forced stop */
    HOST_JOB_PAUSE,      /* keeps the instance from writing, and ends or is offered when a stop needs it */
    HOST_JOB_VISIT,      /* accesses the files of a stopped container, beside other visits */
    HOST_JOB_KINDS,
};

enum { HOST_JOB_NO_WAIT = 1 }; /* for `until_ms` */

struct host_job_request {
    enum host_job_kind kind;
    const InstanceSpec *spec; /* is validated */
    const char *key;          /* instead of `spec`, only for HOST_JOB_CHANGE */
    struct rpc_call *call;    /* optional: the wait ends with the call, and well before its deadline */
    int64_t until_ms;         /* the monotonic end of the wait; 0 means after HOST_BUSY_WAIT_MS */
};

/* Undoes what the holder of an offered job has done. The job that has taken over calls this. */
typedef void host_job_undo(struct host *host, const struct instance *instance);

struct host_job {
    struct host *host;
    struct instance *instance;
    bool has_added;   /* the registry did not know the instance before */
    bool has_joined;  /* it has begun beside another job */
    bool keeps_entry; /* the holder may change this; without it, the end of the job removes the entry */

    /* Private, and protected by the registry lock. */
    enum host_job_kind kind;
    char *key;
    struct host_job *next; /* of the waiting jobs, or of those that have the instance */
    host_job_undo *undo;   /* set while the job is offered */
    int64_t offered_pid;
    bool is_shared, was_interrupted;
};

/* *out must be NULL, and stays NULL on failure. Fails with CAUSE_BUSY if the wait ends, and with NOT_FOUND if the kind
 * needs an instance that is not here, or if another instance or a later copy has its name. Blocks. */
int host_job_begin(struct host *host, struct host_job_request request, struct host_job **out, struct error *err);
/* The same, but instead of failing with NOT_FOUND, it succeeds and leaves *out NULL. */
int host_job_begin_if_known(struct host *host, struct host_job_request request, struct host_job **out,
                            struct error *err);
/* Ends the job unless it is NULL, and sets it to NULL. */
void host_job_end(struct host_job **job);

/* From now on, a visit admits other visits, and a copy admits HOST_JOB_ADJUST and HOST_JOB_CONTROL. Other kinds admit
 * nothing. */
void host_job_share(struct host_job *job);
/* Ends that, and waits for a HOST_JOB_CONTROL that has joined, which is brief. */
void host_job_unshare(struct host_job *job);
/* Whether the job should end soon: the daemon is stopping, or a forced stop is waiting. A visit ends for any other
 * kind. */
bool host_job_is_wanted(const struct host_job *job);
/* Whether it is wanted, and only by jobs of the kind HOST_JOB_COPY. */
bool host_job_delays_only_copies(const struct host_job *job);
/* Whether a forced stop has begun beside the job. */
bool host_job_was_interrupted(const struct host_job *job);

/* Lets a stop take the instance from a HOST_JOB_PAUSE, and any job once the instance has exited or rebooted. The holder
 * must not use job->instance until host_job_reclaim() has returned true. */
void host_job_offer(struct host_job *job, host_job_undo *undo);
/* Returns false if another job has taken the instance. This job can then only be ended. */
bool host_job_reclaim(struct host_job *job);

/* Whether a job or an instance in an unknown state may be using volumes that no device record lists. */
bool host_jobs_may_use_volumes(struct host *host);

#endif
