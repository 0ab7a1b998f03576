/* Starts that a daemon requests by itself: autostart, boot.autorestart, and the restart after an expired lease. Time
 * passes between the daemon's decision and the operation, and a user may act meanwhile. The leader therefore cancels
 * the start if the instance has been started, moved or replaced, and the host cancels it if the container runs or a
 * user has stopped it. The error is STATUS_ABORTED with AUTOMATIC_START_CANCELLED. Older versions do not cancel it. */
#ifndef COVEY_SERVER_INSTANCES_AUTOMATIC_START_H
#define COVEY_SERVER_INSTANCES_AUTOMATIC_START_H

#include "instance.h"
#include "server/agent/registry/statuses.h"

struct start_condition {
    uint64_t member;    /* that must hold the instance; 0 if the start is not automatic */
    int64_t created_ns; /* distinguishes a new instance with the same name; 0 matches any */
    int64_t used_ns;    /* the instance must not have been started after this time */
};

/* Requests the start, and does not wait for the operation, which lives in `arena`. */
int automatic_start_request(const char *project, const char *name, const struct start_condition *condition,
                            int64_t timeout_ms, struct arena *arena, Covey__V1__Operation **operation,
                            struct error *err);

/* ---- on the leader ---- */

/* Reads the condition of an UpdateInstanceState call. Only members and the Unix socket's clients can set it. */
int start_condition_read(const struct rpc_call *call, struct start_condition *out, struct error *err);
int start_condition_check(const struct start_condition *condition, const struct instance *instance, struct error *err);

#endif
