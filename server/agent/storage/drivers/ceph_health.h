/* Ceph's own verdict on the cluster behind a pool. Any thread; blocks for at most `timeout_ms`. */
#ifndef COVEY_SERVER_AGENT_STORAGE_DRIVERS_CEPH_HEALTH_H
#define COVEY_SERVER_AGENT_STORAGE_DRIVERS_CEPH_HEALTH_H

#include "server/agent/system/specs.h"

/* Fails with the reason if this host cannot use ceph pools. */
int ceph_driver_check(struct error *err);
int cephfs_driver_check(struct error *err); /* likewise for cephfs pools */
/* Whether both pools get the same verdict: they are RBD pools, and reach the same cluster as the same user. */
bool ceph_health_is_shared(const PoolSpec *a, const PoolSpec *b);
/* Describes the faults that endanger data or service, or why Ceph gave no verdict. Returns NULL if there are none. */
const char *ceph_health_describe(const PoolSpec *pool, int64_t timeout_ms, struct arena *arena);

#endif
