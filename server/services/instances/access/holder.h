/* Calls that run on the member that holds an instance. */
#ifndef COVEY_SERVER_SERVICES_INSTANCES_ACCESS_HOLDER_H
#define COVEY_SERVER_SERVICES_INSTANCES_ACCESS_HOLDER_H

#include "covey/internal/v1/agent.pb-c.h"
#include "proto/rpc/rpc.h"

/* For handlers with ROUTE_HOLDER: returns the instance as the leader knew it when the call was routed. It lives as long
 * as the call. Fails unless this member holds the instance. */
int instance_held_here(const struct rpc_call *call, Covey__Internal__V1__InstanceSpec **spec, struct error *err);
/* Asks the leader, unless the call's lease is still valid. UNAVAILABLE if the instance has, or is about to get, another
 * root volume. */
int instance_stays(struct rpc_call *call, const Covey__Internal__V1__InstanceSpec *spec, struct error *err);
/* Whether the call has a lease (location_leases.h) that is still valid. */
bool instance_is_leased(const struct rpc_call *call);
/* Has the leader emit a lifecycle event for the instance. `context` is a JSON object or NULL. A failure is only logged.
 */
void instance_tell(const struct rpc_call *call, const Covey__Internal__V1__InstanceSpec *spec, const char *action,
                   const char *context);
void instance_holder_bind(void);

#endif
