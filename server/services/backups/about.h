/* Builds what LXD calls backup.yaml, as JSON: an instance or a custom volume with its snapshots and its pool. */
#ifndef COVEY_SERVER_BACKUPS_ABOUT_H
#define COVEY_SERVER_BACKUPS_ABOUT_H

#include "server/services/instances/read/snapshots.h"
#include "server/services/volumes/about.h"
#include <jansson.h>

/* Inside a transaction. Has the keys "container", "snapshots", "pool", "volume" and "volume_snapshots". The caller owns
 * the result. */
json_t *about_instance(struct sql *sql, const struct instance *instance, const Covey__Internal__V1__PoolSpec *pool,
                       const struct snapshot *snapshots, size_t count, struct arena *arena);
json_t *about_pool(const Covey__Internal__V1__PoolSpec *pool);

#endif
