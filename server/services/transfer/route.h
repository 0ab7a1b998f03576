/* The route of the calls of an operation that users can cancel. */
#ifndef COVEY_SERVER_SERVICES_TRANSFER_ROUTE_H
#define COVEY_SERVER_SERVICES_TRANSFER_ROUTE_H

#include "proto/rpc/agent_route.h"
#include "server/core/operations/operations.h"

/* Like to_agent_as_leader(). A call also ends when the member goes offline (UNAVAILABLE), or when the operation is
 * cancelled (CANCELLED). */
struct agent_route to_agent_until_cancelled(struct op *op, uint64_t member, int64_t timeout_ms);

#endif
