/* Starts that a daemon requests automatically: autostart, boot.autorestart, and the restart after an expired lease.
 * Time passes between the daemon's decision and the operation, and a user may act meanwhile. The leader therefore
 * cancels the start if the desired power state does not allow it or has a new generation, or if the instance has been
 * moved or replaced. The error is STATUS_ABORTED with AUTOMATIC_START_CANCELLED. */
#ifndef COVEY_SERVER_SERVICES_INSTANCES_RUN_AUTOMATIC_START_H
#define COVEY_SERVER_SERVICES_INSTANCES_RUN_AUTOMATIC_START_H

#include "server/agent/registry/statuses.h"
#include "server/services/instances/instance.h"

enum { ANY_GENERATION = -1 };

struct start_condition {
    uint64_t member;        /* that must hold the instance; 0 if the start is not automatic */
    int64_t created_ns;     /* distinguishes a new instance with the same name; 0 matches any */
    int64_t used_ns;        /* the instance must not have been started after this time */
    int64_t generation;     /* that the desired power state must still have, or ANY_GENERATION */
    enum power_event event; /* POWER_RESUME, POWER_AUTOSTART or POWER_BOOT */
};

/* Requests the start, and does not wait for the operation, which lives in `arena`. */
int automatic_start_request(const char *project, const char *name, const struct start_condition *condition,
                            int64_t timeout_ms, struct arena *arena, Covey__V1__Operation **operation,
                            struct error *err);
/* Whether the start is waiting for another operation on its instance, such as a long copy. */
bool automatic_start_is_queued(const Covey__V1__Operation *operation);
/* Waits until the start has ended or is queued, and updates the operation. A queued start must not hold up others. */
int automatic_start_await(Covey__V1__Operation **operation, struct arena *arena, struct error *err);

/* ---- on the leader ---- */

/* Requests the start of an instance that should run. *operation is NULL if a newer request takes precedence. */
int automatic_start_resume(const struct instance *instance, struct arena *arena, Covey__V1__Operation **operation,
                           struct error *err);
/* Reads the condition of an UpdateInstanceState call. Only members and the Unix socket's clients can set it. */
int start_condition_read(const struct rpc_call *call, struct start_condition *out, struct error *err);
int start_condition_check(const struct start_condition *condition, const struct instance *instance, struct error *err);
/* Writes the desired power state, in the transaction that creates the operation. */
int start_condition_accept(struct sql *sql, const struct start_condition *condition, int64_t instance,
                           const char *operation, struct error *err);
/* Whether the instance's member would start it after a boot. */
bool automatic_start_is_due(const struct instance *instance);
/* With the instance locked. A new leader resumes all operations at once, so this fails with CAUSE_BUSY if the
 * start has overtaken a resumed operation that is replacing or moving the instance's data. */
int automatic_start_check_turn(const struct instance *instance, struct arena *arena, struct error *err);
/* Repeats `attempt` while it fails with CAUSE_BUSY and the instance should run, because no user would repeat it. */
int automatic_start_persist(struct op *op, int64_t instance,
                            int (*attempt)(struct op *op, const void *ud, struct arena *arena, struct error *err),
                            const void *ud, struct error *err);
/* Why the instance's pending automatic start has had to wait, or NULL. */
const char *automatic_start_obstacle(const struct instance *instance, struct arena *arena);
/* Binds covey.internal.v1.Power. */
void automatic_start_bind(void);

#endif
