/* Lengthens the leader's time limits for large virtual machines. Outside a transaction. */
#ifndef COVEY_SERVER_SERVICES_INSTANCES_APPLY_TIME_LIMITS_H
#define COVEY_SERVER_SERVICES_INSTANCES_APPLY_TIME_LIMITS_H

#include "server/services/instances/instance.h"

/* Returns the time that the member may need to allocate or free the instance's memory; 0 for a container. */
int64_t machine_extra_ms(const Covey__Internal__V1__InstanceSpec *spec, uint64_t member);

#endif
