/* What LXD calls backup.yaml: an instance or a custom volume with its snapshots and its pool, as JSON. */
#ifndef COVEY_SERVER_BACKUPS_ABOUT_H
#define COVEY_SERVER_BACKUPS_ABOUT_H

#include "server/services/instances/snapshots.h"
#include "server/services/volumes/volumes.h"
#include <jansson.h>

/* Inside of a transaction; the caller releases it. "container", "snapshots", "pool", "volume", "volume_snapshots". */
json_t *about_instance(struct sql *sql, const struct instance *instance, const Covey__Internal__V1__PoolSpec *pool,
                       const struct snapshot *snapshots, size_t count, struct arena *arena);
/* "volume", "volume_snapshots". */
json_t *about_volume(const struct volume *volume, const struct volume_snapshot *snapshots, size_t count,
                     struct arena *arena);
json_t *about_pool(const Covey__Internal__V1__PoolSpec *pool);

#endif
