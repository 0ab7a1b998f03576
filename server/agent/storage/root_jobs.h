/* Jobs that work on an instance's root volume. */
#ifndef COVEY_SERVER_AGENT_STORAGE_ROOT_JOBS_H
#define COVEY_SERVER_AGENT_STORAGE_ROOT_JOBS_H

#include "server/agent/registry/host_job.h"

/* Whether this member has the root volume. Blocks. */
bool root_exists(struct host *host, const InstanceSpec *spec);
/* Like host_job_begin(). A failover leaves the registry's entry behind, and the name can return with another root,
 * without a start. If this member has that root, and the entry's own copy is stopped, the entry passes to that root.
 * Not for jobs that remove the entry: a late one would remove that of another instance. */
int root_job_begin(struct host *host, struct host_job_request request, struct host_job **out, struct error *err);

#endif
