/* Stateful stops, starts and snapshots of virtual machines. They run on the calling thread and block. */
#ifndef COVEY_SERVER_AGENT_INSTANCE_SAVED_STATE_H
#define COVEY_SERVER_AGENT_INSTANCE_SAVED_STATE_H

#include "server/agent/registry/host_job.h"

struct quiesce;

/* Whether the root volume has valid state of this run. */
int saved_state__find(struct host *host, const InstanceSpec *spec, const char *run, bool *found, struct error *err);
/* Deletes any state in a snapshot, or in the root volume of a stopped machine. */
int saved_state__discard(struct host *host, const VolumeSpec *spec, struct error *err);
/* Like instances__start(), but a machine with saved state continues. */
int saved_state__start(const struct host_job *job, const InstanceSpec *spec, struct arena *arena,
                       Covey__Internal__V1__StartInstanceResponse **out, struct error *err);
/* For a request with `save_as_run`. FAILED_PRECONDITION means that the machine is as it was. *job is NULL if the
 * registry does not know the machine. */
int saved_state__stop(struct host *host, struct host_job **job, const Covey__Internal__V1__StopInstanceRequest *request,
                      struct error *err);
/* For a `quiesce` that has begun: pauses the machine, saves the state, calls `take`, and lets the machine continue. */
int saved_state__snapshot(struct quiesce *quiesce, const InstanceSpec *spec, const char *run,
                          int (*take)(void *ud, struct error *err), void *ud, struct error *err);

#endif
