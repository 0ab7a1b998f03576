/* The routes of the calls of an operation that users can cancel, or that reports their progress. */
#ifndef COVEY_SERVER_SERVICES_TRANSFER_ROUTE_H
#define COVEY_SERVER_SERVICES_TRANSFER_ROUTE_H

#include "proto/rpc/agent_route.h"
#include "server/core/operations/operations.h"

/* Like to_agent_as_leader(). A call also ends when the member goes offline (UNAVAILABLE), or when the operation is
 * cancelled (CANCELLED). */
struct agent_route to_agent_until_cancelled(struct op *op, uint64_t member, int64_t timeout_ms);

/* The volume that such a call reads, on any member. */
struct route_source {
    struct op *op;
    uint64_t member;
    const char *project, *instance; /* optional: a container that is frozen for the call */
};
/* The same, and a call also ends as soon as it is doomed: when the source's member goes offline (UNAVAILABLE), or when
 * the frozen container is stopped (ABORTED). Borrows `source`. */
struct agent_route to_agent_reading(const struct route_source *source, uint64_t member, int64_t timeout_ms);

struct restore_route {
    struct op *op;
    const char *upload;
    /* The state between calls, zero at first. */
    int64_t since_ms;
    bool has_no_progress;
};
/* For calls that restore from an upload. Meanwhile, the operation shows the progress of a restic backup. */
struct agent_route to_agent_restoring(struct restore_route *restore, uint64_t member, int64_t timeout_ms);

#endif
