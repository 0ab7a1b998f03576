/* An instance does not start with a fixed address outside its network's subnet. A change of the subnet only warns of
 * that, because a NIC cannot get an address of the new subnet first. The audit of stored values then reports it. */
#ifndef COVEY_SERVER_SERVICES_NETWORKS_ADDRESSES_SUBNET_CHANGE_H
#define COVEY_SERVER_SERVICES_NETWORKS_ADDRESSES_SUBNET_CHANGE_H

#include "server/core/base/daemon.h"
#include "server/core/base/settings.h"

/* After the keys of a network of the hosts have changed from `before` to `after`. On the leader; blocks. */
void subnet_change_warn(struct rpc_call *call, const char *network, const struct settings *before,
                        const struct settings *after);
/* After the keys of any network have changed. Any thread. */
void subnet_change_note(void);
/* Returns whether a change has been noted since the last call. */
bool subnet_change_take(void);
/* Inside a transaction: fails if the fixed address of a NIC is outside its network's subnet. */
int subnet_change_check(struct sql *sql, int64_t project, const struct device_set *devices, struct arena *arena,
                        struct error *err);

#endif
