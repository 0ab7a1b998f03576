/* The state Ready: a guest says through its socket that it has finished booting. It is stored in a volatile key and
 * lasts until the container stops or reboots. On the leader; thread: any. */
#ifndef COVEY_SERVER_SERVICES_INSTANCES_RUN_READY_H
#define COVEY_SERVER_SERVICES_INSTANCES_RUN_READY_H

#include "server/services/instances/instance.h"

bool instance_is_ready(const struct instance *instance);
/* For the guest's request. FAILED_PRECONDITION unless the instance runs. Blocks. */
int instance_set_ready(struct rpc_call *call, const struct instance *instance,
                       const Covey__Internal__V1__InstanceSpec *spec, bool ready, struct error *err);
/* Inside a transaction, when the instance stops or is about to start. */
int instance_clear_ready(struct sql *sql, int64_t id, struct error *err);
/* The instance now runs with this init process: clears the state if an earlier init had set it. Blocks. */
int instance_check_ready(const struct instance *instance, int64_t pid, struct error *err);
/* The same guest has another process after a live move. */
void instance_keep_ready(const struct instance *instance, int64_t pid);

#endif
