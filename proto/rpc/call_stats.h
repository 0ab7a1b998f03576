/* Counts the calls that this process has answered, by method. Any thread; takes no lock. */
#ifndef COVEY_PROTO_RPC_CALL_STATS_H
#define COVEY_PROTO_RPC_CALL_STATS_H

#include "proto/core/histogram.h"
#include "rpc.h"

enum { CALL_RESULTS = STATUS_UNAUTHENTICATED + 1 };

struct call_stats {
    _Atomic uint64_t results[CALL_RESULTS]; /* by status */
    struct histogram duration;              /* empty for streams and methods marked `long` */
};

const struct call_stats *call_stats_of(const struct method *method);
/* Counts a server call once. A forwarded call counts only on the member that received it first. Returns
 * whether it was counted now. */
bool call_stats__record(struct rpc_call *call, int status);

#endif
