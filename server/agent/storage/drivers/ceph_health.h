/* Ceph's own verdict on the cluster behind a pool. Any thread; blocks for a limited time. */
#ifndef COVEY_SERVER_AGENT_STORAGE_DRIVERS_CEPH_HEALTH_H
#define COVEY_SERVER_AGENT_STORAGE_DRIVERS_CEPH_HEALTH_H

#include "server/agent/system/specs.h"

#define CEPH_FULL_FIX                                                                                                  \
    "Run \"ceph osd set-full-ratio 0.97\", because deletions are writes too. Then delete data or add disks, and run "  \
    "\"ceph osd set-full-ratio 0.95\"."
#define CEPH_QUOTA_FIX "Raise the quota with \"ceph osd pool set-quota\"; \"ceph df detail\" shows it."
#define CEPH_PAUSE_FIX "Run \"ceph osd unpause\"."

struct ceph_complaint {
    const char *cause; /* NULL if there is no fault */
    const char *fix;   /* NULL unless the worst fault has one of its own */
    enum ceph_stage { CEPH_AT_RISK, CEPH_PARTLY_STOPPED, CEPH_STOPPED } stage;
};

/* Fails with the reason if this host cannot use ceph pools. */
int ceph_driver_check(struct error *err);
int cephfs_driver_check(struct error *err); /* likewise for cephfs pools */
/* Whether both pools get the same verdict: they are RBD pools, and reach the same cluster as the same user. */
bool ceph_health_is_shared(const PoolSpec *a, const PoolSpec *b);
/* Describes the faults that endanger data or service, or why Ceph gave no verdict. */
struct ceph_complaint ceph_health_describe(const PoolSpec *pool, int64_t timeout_ms, struct arena *arena);
/* Before a deletion, which would wait without a word in a ceph pool that is full: FAILED_PRECONDITION with the remedy.
 * Succeeds for other drivers and for NULL, and if Ceph does not tell within some seconds. */
int ceph_health_check_not_full(const PoolSpec *pool, struct error *err);

#endif
