/* Starts and stops that the member makes without a leader. They need no call, so they also work while the daemon
 * refuses calls. A run is identified by the project, name and operation in its specification. Any thread; may block. */
#ifndef COVEY_SERVER_AGENT_INSTANCE_OWN_RUNS_H
#define COVEY_SERVER_AGENT_INSTANCE_OWN_RUNS_H

#include "server/agent/system/specs.h"

/* Fails with CAUSE_IN_PROGRESS while the host is changing the owners of the instance's files. */
int host_run_start(struct host *host, const InstanceSpec *spec, struct arena *arena, struct error *err);
/* Returns the result of the run's start, in `arena`, or NULL if that run has ended or never began. */
Covey__Internal__V1__StartInstanceResponse *host_run_find(struct host *host, const InstanceSpec *spec,
                                                          struct arena *arena);
/* Leaves a later run alone. */
int host_run_stop(struct host *host, const Covey__Internal__V1__StopInstanceRequest *request, struct arena *arena,
                  struct error *err);

#endif
