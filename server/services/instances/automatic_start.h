/* Starts that a daemon requests by itself: autostart, boot.autorestart, and the restart after an expired lease. Time
 * passes between the daemon's decision and the operation. The request therefore names the record that the decision was
 * based on, and the leader compares it while it holds the instance. Leaders of older versions do not compare it. */
#ifndef COVEY_SERVER_INSTANCES_AUTOMATIC_START_H
#define COVEY_SERVER_INSTANCES_AUTOMATIC_START_H

#include "instance.h"

/* The error, with STATUS_ABORTED, of a request or an operation whose condition does not hold. */
#define START_SUPERSEDED_TEXT "The instance was started or moved after its automatic start was scheduled"

struct start_condition {
    uint64_t member; /* that holds the instance; 0: there is no condition */
    int64_t used_ns; /* its last start */
};

/* The condition that an instance of this member stays as it was read. */
struct start_condition start_condition_of(const Covey__V1__Instance *instance);
/* Requests the start, and does not wait for the operation, which lives in `arena`. */
int automatic_start_request(const char *project, const char *name, const struct start_condition *condition,
                            int64_t timeout_ms, struct arena *arena, Covey__V1__Operation **operation,
                            struct error *err);

/* ---- on the leader ---- */

/* Reads the condition of an UpdateInstanceState call. A client's call has none. */
int start_condition_read(const struct rpc_call *call, struct start_condition *out, struct error *err);
int start_condition_check(const struct start_condition *condition, const struct instance *instance, struct error *err);

#endif
