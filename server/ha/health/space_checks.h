/* The conditions about disk space that is going to run out, and the advice for a pool that has too little. */
#ifndef COVEY_SERVER_HEALTH_SPACE_CHECKS_H
#define COVEY_SERVER_HEALTH_SPACE_CHECKS_H

#include "covey/v1/space.pb-c.h"
#include "health.h"
#include "server/model/advice.h"

/* On the leader, for a WARNING_POOL_FULL: without a cause, it becomes a WARNING_POOL_FILLING if the pool is going to be
 * full soon. With one, it gets the forecast. */
void space_add_forecast(const struct pool_usage *pool, struct condition *condition, struct arena *arena);
/* On the leader: names the largest users in the findings of both kinds, and adds advice about them. Blocks for half a
 * second for each. */
void space_name_largest_users(struct findings *findings, const struct survey *survey);

/* This member's loop files. */
void check_loop_files(struct findings *findings);
/* The action that deletes an instance, a volume or a snapshot. `target` is a volume's member, or NULL. */
Advice *space_deletion_action(const char *pool, const Covey__V1__PoolUser *user, const char *target,
                              struct arena *arena);

#endif
