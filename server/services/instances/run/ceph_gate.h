/* Holds back the automatic starts of instances with disks on the Ceph that covey has set up, because after a power loss
 * that Ceph starts together with them. One thread; blocks. */
#ifndef COVEY_SERVER_SERVICES_INSTANCES_RUN_CEPH_GATE_H
#define COVEY_SERVER_SERVICES_INSTANCES_RUN_CEPH_GATE_H

#include "covey/v1/instance.pb-c.h"
#include "covey/v1/storage.pb-c.h"
#include "proto/core/core.h"
#include "server/services/ceph/ceph.h"

struct ceph_gate { /* the caller sets only `arena` */
    struct arena *arena;
    enum ceph_service served; /* the most that Ceph has served so far */
    int64_t ordered_until_ms; /* 0 until an instance has needed Ceph */
    Covey__V1__ListStoragePoolsResponse *pools;
};

/* Whether the instance can start now. Those that need Ceph wait for it, for two minutes in all, which usually keeps
 * the order of the starts. */
bool ceph_gate_admits(struct ceph_gate *gate, const Covey__V1__Instance *instance);
/* Waits until Ceph serves more than so far, without a time limit, as for the leader. Returns false if the daemon
 * stops. */
bool ceph_gate_wait(struct ceph_gate *gate);

#endif
