/* A host that joins while covey's own Ceph is impaired may be the one that repairs it, and so must not wait for the
 * pools. It registers in a ceph or cephfs pool later, and a file in the state directory marks that as owed. */
#ifndef COVEY_SERVER_AGENT_STORAGE_DRIVERS_CEPH_LATE_H
#define COVEY_SERVER_AGENT_STORAGE_DRIVERS_CEPH_LATE_H

#include "drivers.h"

/* Whether the request to create the pool says so. `cluster` is the name of the pool's Ceph cluster. */
bool ceph_late__is_requested(const struct pool *pool, const char *cluster);
/* Creates the pool's local directory, and the file. */
int ceph_late__mark(const struct pool *pool, struct error *err);
bool ceph_late__is_marked(const struct pool *pool);
int ceph_late__unmark(const struct pool *pool, struct error *err);

#endif
