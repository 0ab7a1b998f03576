/* Keeps an instance from changing its volumes while they are read. A container is frozen meanwhile. A virtual machine
 * flushes and freezes its file systems, and its disks can be copied beforehand, so that it is paused only for an
 * instant. The steps are in the order of their calls; all but the first and the last are optional, and do nothing where
 * they do not apply. Any thread; blocks. */
#ifndef COVEY_SERVER_AGENT_STORAGE_QUIESCE_H
#define COVEY_SERVER_AGENT_STORAGE_QUIESCE_H

#include "server/agent/registry/host_job.h"
#include "server/agent/runtime/capture.h"

struct quiesce {
    struct host *host;
    struct host_job *job;
    struct instance *one; /* the job's */
    bool owns_job;
    char *mark;                            /* the marker file, if the instance was paused for this */
    bool has_processes;                    /* it is a container that was running or frozen at quiesce__pause() */
    bool stopped;                          /* it has stopped meanwhile, although the registry may not know yet */
    const struct runtime_capture *capture; /* NULL unless it is a machine that runs */
    bool copies, holds;
    struct runtime_hold hold;
    struct runtime_pause pause;
    const char *consistency; /* of what was read until quiesce__resume() (server/model/backups/consistency.h) */
};

/* Begins a HOST_JOB_COPY or HOST_JOB_PAUSE, which lasts until quiesce__end(). */
int quiesce__begin(struct host *host, struct host_job_request request, struct quiesce *out, struct error *err);
/* The same within a job that the caller has, and ends itself. */
int quiesce__begin_in(struct host_job *job, const InstanceSpec *spec, struct quiesce *out, struct error *err);

/* Only with `capture`: begins to copy the disk of one of the machine's volumes into the empty disk of `target`. */
int quiesce__copy_disk(struct quiesce *quiesce, const char *volume, const char *target, struct error *err);
/* Waits until all these copies follow the guest's writes. `call` may be NULL; its end cancels the wait. */
int quiesce__await_copies(struct quiesce *quiesce, struct rpc_call *call, struct error *err);

/* The guest flushes its file systems, and keeps them frozen until quiesce__resume(). */
void quiesce__freeze_guest(struct quiesce *quiesce);
/* Instead, before its state is saved: the guest only flushes them. */
void quiesce__flush_guest(struct quiesce *quiesce);
/* Instead, if the machine's disks are not read: the guest does nothing. */
void quiesce__hold_guest(struct quiesce *quiesce);
/* Stops the instance's processes or CPUs. The copies of its disks are complete then. If the daemon dies, a container
 * continues automatically, and so does a machine after one of the three steps above. */
int quiesce__pause(struct quiesce *quiesce, struct error *err);
/* A user's pause or resume, in a HOST_JOB_CONTROL that has joined a copy. The container stays frozen; this only decides
 * whether quiesce__resume() thaws it. */
int quiesce__set_user_pause(const struct host_job *job, bool is_paused, struct error *err);
/* Undoes the steps above. The copies are closed, and show the instant of the pause. Can be repeated. The
 * consistency becomes CONSISTENCY_NONE if a forced stop has ended the pause of a container. */
void quiesce__resume(struct quiesce *quiesce);

/* After a failure: returns whether the machine has stopped. The steps can then be repeated as for a stopped one. */
bool quiesce__notice_stop(struct quiesce *quiesce);

/* Lets a stop take the instance, and end its pause. Only for HOST_JOB_PAUSE, directly after quiesce__begin() or
 * quiesce__pause(), and without other steps than quiesce__hold_guest(). The next must be quiesce__reclaim(). */
void quiesce__offer(struct quiesce *quiesce);
/* Returns false, and zeroes the struct, if another operation has taken the instance. It may have run since then. */
bool quiesce__reclaim(struct quiesce *quiesce);

/* Includes quiesce__resume(). Accepts a zeroed struct. */
void quiesce__end(struct quiesce *quiesce);

/* quiesce__begin(), quiesce__freeze_guest() and quiesce__pause(). Needs quiesce__end() only after a success. */
int quiesce__begin_paused(struct host *host, struct host_job_request request, struct quiesce *out, struct error *err);

/* After a read in the pause, for a copy that cannot be listed as inconsistent: fails if a forced stop has ended the
 * pause of a container. */
int quiesce__check_pause(const struct quiesce *quiesce, struct error *err);

/* At startup: undoes what the previous daemon has left. */
void quiesce__recover(struct host *host);

#endif
