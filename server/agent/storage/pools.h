/* Creates, opens and removes the local part of storage pools. Any thread; blocks on the disk. */
#ifndef COVEY_SERVER_AGENT_STORAGE_POOLS_H
#define COVEY_SERVER_AGENT_STORAGE_POOLS_H

#include "server/agent/storage/drivers/drivers.h"
#include "server/agent/system/specs.h"

/* Opens a pool that exists here: mounts it if necessary and verifies its marker. Call pool__close() after a failure
 * too. */
int pool__open(struct host *host, const PoolSpec *spec, struct pool *out, struct error *err);
void pool__close(struct pool *pool);
/* Verifies the pool again, before something is created in it. */
int pool__there(const struct pool *pool, struct error *err);
/* Whether copies within the pool are clones. */
bool pool__clones(const struct pool *pool);
/* Whether it would not enforce the size of a container or a file system volume. */
bool pool__ignores_sizes(const struct pool *pool);
/* Whether it clones file by file. The writers of the volume must then be paused, and the clone has other inodes. */
bool pool__clones_files(const struct pool *pool);

int pools__create(struct host *host, const PoolSpec *spec, struct arena *arena, Covey__Internal__V1__PoolResponse **out,
                  struct error *err);
/* Applies changed configuration keys. */
int pools__update(struct host *host, const PoolSpec *spec, struct error *err);
int pools__delete(struct host *host, const PoolSpec *spec, struct error *err);
int pools__resources(struct host *host, const PoolSpec *spec, struct arena *arena,
                     Covey__V1__StoragePoolResources **out, struct error *err);

/* At startup: removes volumes whose creation or removal was interrupted. */
void pools__clean(struct host *host);
/* At shutdown: unmounts all pools. */
void pools__down(struct host *host);

#endif
