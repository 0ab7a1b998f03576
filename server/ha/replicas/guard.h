/* The member's side of leases: it runs replicated instances only while it has one. Thread: any; may block for seconds. */
#ifndef COVEY_SERVER_REPLICAS_GUARD_H
#define COVEY_SERVER_REPLICAS_GUARD_H

#include "server/core/base/daemon.h"

/* host_config.before_start: refuses a replicated instance while there is no lease. */
int guard_before_start(void *ud, const Covey__Internal__V1__InstanceSpec *spec, struct error *err);
/* covey.internal.v1.Replicas.GuardInstance */
int guard_instance(struct rpc_call *call, const ProtobufCMessage *message, ProtobufCMessage **response,
                   struct error *err, void *ud);
/* At start: renews the lease of what runs since before. */
void guard_begin(struct daemon *daemon);

#endif
