/* An instance does not start with a fixed address outside its network's subnet, so a change of the subnet warns. */
#ifndef COVEY_SERVER_SERVICES_NETWORKS_ADDRESSES_SUBNET_CHANGE_H
#define COVEY_SERVER_SERVICES_NETWORKS_ADDRESSES_SUBNET_CHANGE_H

#include "server/core/base/daemon.h"
#include "server/core/base/settings.h"

/* After the keys of a network of the hosts have changed from `before` to `after`. On the leader; blocks. */
void subnet_change_warn(struct rpc_call *call, const char *network, const struct settings *before,
                        const struct settings *after);

#endif
