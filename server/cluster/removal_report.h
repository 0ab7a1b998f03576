/* Tells the client of a forced removal about the failovers that it has caused. On the leader. */
#ifndef COVEY_SERVER_CLUSTER_REMOVAL_REPORT_H
#define COVEY_SERVER_CLUSTER_REMOVAL_REPORT_H

#include "server/core/base/daemon.h"

/* Adds their stored warnings to the response. A call with a failed `status` has no warnings, so its error `failure`
 * says it instead. Blocks. */
void removal_report_failovers(struct rpc_call *call, int64_t began_ns, int status, struct error *failure);

#endif
