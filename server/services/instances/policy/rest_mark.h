/* Identifies the period during which an instance has not run, without a clock. A copy that was taken with the present
 * mark has everything that the instance has written. Pure. */
#ifndef COVEY_SERVER_SERVICES_INSTANCES_POLICY_REST_MARK_H
#define COVEY_SERVER_SERVICES_INSTANCES_POLICY_REST_MARK_H

#include "power_rules.h"

/* Returns 0 if the instance may be running. Every start and stop begins a new generation. */
static inline int64_t rest_mark(const struct power *power)
{
    const bool rests = power->state == POWER_OFF || power->state == POWER_STOPPED;
    return power->stored && rests ? power->generation + 1 : 0;
}

#endif
