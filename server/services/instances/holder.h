/* Calls that run on the member that holds an instance. */
#ifndef COVEY_SERVER_INSTANCES_HOLDER_H
#define COVEY_SERVER_INSTANCES_HOLDER_H

#include "covey/internal/v1/agent.pb-c.h"
#include "proto/rpc/rpc.h"

/* For handlers of methods with ROUTE_HOLDER: the instance, as the leader knew it when the call was routed; lives as long
 * as the call. *member holds it: this one, but for a member of an older version, which is asked by its agent. */
Covey__Internal__V1__InstanceSpec *instance_located(const struct rpc_call *call, uint64_t *member);
/* The same for calls that only the member itself can run; an error when it is another one. */
int instance_held_here(const struct rpc_call *call, Covey__Internal__V1__InstanceSpec **spec, struct error *err);
/* Asks the leader: UNAVAILABLE when the instance is about to have another root, or has one by now. */
int instance_stays(struct rpc_call *call, const Covey__Internal__V1__InstanceSpec *spec, struct error *err);
/* Something was done with it here: clients hear of it from the leader, by a lifecycle event with this JSON object (NULL:
 * none). What was done stays done when nobody can be told. */
void instance_tell(const struct rpc_call *call, const Covey__Internal__V1__InstanceSpec *spec, const char *action,
                   const char *context);
void instance_holder_bind(void);

#endif
