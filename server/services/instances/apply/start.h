/* Starts of an instance whose stored configuration is not in effect. A start first tries the stored one. If that fails,
 * it falls back on the limits and devices that the instance had, so that a change which cannot be applied keeps no
 * working instance down. It never undoes a change that may restrict access. On the leader. */
#ifndef COVEY_SERVER_SERVICES_INSTANCES_APPLY_START_H
#define COVEY_SERVER_SERVICES_INSTANCES_APPLY_START_H

#include "server/services/instances/instance.h"

struct start_attempt {
    const struct instance *instance; /* with the expanded configuration of this attempt */
    Covey__Internal__V1__InstanceSpec *spec;
    const char *kept; /* lists the items that do not have their stored values, or is NULL */

    const struct instance *stored; /* the rest is private */
    struct arena *arena;
    unsigned fallback;
    size_t kept_count;
    bool is_running; /* the target of a live move must have all that is in effect */
};

struct start_attempt start_attempt_first(const struct instance *instance, Covey__Internal__V1__InstanceSpec *spec,
                                         struct arena *arena);
/* After an attempt has failed with `why`: prepares another one, or returns false. Blocks. */
bool start_attempt_next(struct start_attempt *attempt, const struct error *why);
/* In the write that records a start with this expanded configuration. The reconciler gets the items that it lacks. */
int start_record_items(struct sql *sql, const struct instance *started, struct error *err);

/* The target of a live move must start with what the machine has. The first says whether devices have failed, and the
 * machine has nothing of them: only its stored devices are checked for the move. It blocks. The second puts the values
 * in effect into `spec`, inside a transaction. */
bool start_can_keep_devices(int64_t instance, struct arena *arena);
int start_keep_all(struct sql *sql, const struct instance *instance, Covey__Internal__V1__InstanceSpec *spec,
                   struct arena *arena, struct error *err);

#endif
