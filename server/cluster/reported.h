/* The status of instances, for callers that ask about many. */
#ifndef COVEY_SERVER_CLUSTER_REPORTED_H
#define COVEY_SERVER_CLUSTER_REPORTED_H

#include <stdint.h>

/* Like instance_status() (members.h), for a member that the caller has found online. `pid` may be NULL, and is set only
 * if the member has reported the instance. */
int64_t instance_reported_status(uint64_t member, const char *project, const char *name, int64_t *pid);

#endif
