/* What the files that start, stop and delete instances share. */
#ifndef COVEY_SERVER_SERVICES_INSTANCES_RUN_LIFECYCLE_H
#define COVEY_SERVER_SERVICES_INSTANCES_RUN_LIFECYCLE_H

#include "power.h"
#include "server/services/instances/instance.h"

/* ---- run_steps.c ---- */

struct steps { /* the argument of their writes */
    const struct instance *instance;
};
/* A write for the instance `id`, as a step of the operation. `op` is NULL for the reconciler. */
int instance_step(struct op *op, const char *what, db_write_fn fn, void *ud, int64_t id, struct error *err);
/* A member counts as online for a while after its death, and a failed start or stop would not show whether it has
 * arrived. These three call the member first. The first, for a handler, tolerates a member that is only slow. */
int instance_refuse_dead_member(const struct instance *instance, struct arena *arena, struct error *err);
int instance_check_member_answers(const struct instance *instance, struct arena *arena, struct error *err);
/* Withdraws the operation's stop if the member does not answer, unless that would let a due start happen. */
int instance_check_stop_can_arrive(struct op *op, const struct instance *instance, struct arena *arena,
                                   struct error *err);
/* Starts the instance for a request whose generation is in `spec`, and records a success. */
int instance_start_accepted(struct op *op, const struct instance *instance, Covey__Internal__V1__InstanceSpec *spec,
                            struct arena *arena, struct error *err);
/* Writes the request, starts the instance, and records the result. Updates `instance->power`. */
int instance_request_start(struct op *op, enum power_event request, struct instance *instance,
                           Covey__Internal__V1__InstanceSpec *spec, struct arena *arena, struct error *err);
/* Records that a start has failed with `why`. The caller still holds the instance.
 * Returns whether the start will be repeated (missing.h). */
bool instance_record_failed_start(const struct instance *instance, const Covey__Internal__V1__InstanceSpec *spec,
                                  const struct error *why, struct arena *arena);
/* Records that the operation's request has failed with `why`, unless a later request has replaced it. Adds a hint to
 * `why` if a stop stays recorded. */
void instance_record_failure(struct op *op, int64_t id, enum power_event request, struct error *why);
/* Asks the guest again to shut down, for a stop that has stayed recorded for `age_ms`. If that exceeds
 * boot.host_shutdown_timeout, the stop has timed out. */
int instance_repeat_stop(const struct instance *instance, Covey__Internal__V1__InstanceSpec *spec, int64_t age_ms,
                         struct arena *arena, struct error *err);
/* Records that the instance has stopped, with the result in `change`. `to_delete` also marks it for deletion, which the
 * reconciler completes if necessary. An exit without a request is not recorded if a request has been accepted since. */
int instance_record_stop(struct op *op, const struct instance *instance, struct power_change *change, bool to_delete,
                         struct error *err);
/* Records that the instance was found running. */
int instance_record_running(const struct instance *instance, struct error *err);
/* Inside a transaction: records a start that the member has made without a leader. */
int instance_adopt_start(struct sql *sql, const struct instance *instance,
                         const Covey__Internal__V1__StartInstanceResponse *started, struct error *err);
/* Deletes an instance that has this mark, and emits the event. */
int instance_remove_ephemeral(struct op *op, const struct instance *instance,
                              const Covey__Internal__V1__InstanceSpec *spec, struct error *err);

/* ---- delete.c ---- */

/* Removes the volume and the row of an instance in PHASE_DELETING. `op` is NULL for the reconciler. */
int instance_remove(const struct instance *instance, const Covey__Internal__V1__InstanceSpec *spec, struct op *op,
                    struct error *err);
/* The same for a row that names no operation, and so cannot return. If its member is offline or fails, only the volumes
 * wait for their removal (copies.h), so that the name and the addresses are free at once. */
int instance_remove_marked(const struct instance *instance, const Covey__Internal__V1__InstanceSpec *spec,
                           struct op *op, struct error *err);
/* The same after a failed creation. A restored database may be older than the instance, so the instance stays if its
 * volume shows that the creation once succeeded. Only such a row waits for the member. */
int instance_remove_failed(const struct instance *instance, const Covey__Internal__V1__InstanceSpec *spec,
                           struct op *op, struct error *err);
/* Adds a hint to an error about a taken name if the instance `id` is a leftover, which lists hide. Returns the code. */
int instance_hint_leftover(struct sql *sql, int64_t id, struct error *err);
/* Whether the member no longer has the root volume. If the member cannot say, returns false and sets the error. */
bool instance_is_gone(const struct instance *instance, const Covey__Internal__V1__InstanceSpec *spec,
                      struct error *err);

#endif
