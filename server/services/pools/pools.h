/* Shared by the files of this folder: a pool as loaded from its rows, and what changes them. */
#ifndef COVEY_SERVER_POOLS_POOLS_H
#define COVEY_SERVER_POOLS_POOLS_H

#include "covey/v1/cluster.rpc.h"
#include "covey/v1/storage.rpc.h"
#include "rules.h"
#include "server/services/phased/phased.h"

enum {
    POOLS_MAX = 1000,
    POOL_MEMBERS_MAX = 1024,
    POOL_USERS_MAX = 1000000,
    POOL_AGENT_TIMEOUT_MS = 10 * 60 * 1000, /* making or removing a pool on one member: formatting a device takes its time */
};

extern const struct phased_kind pool_kind;
/* What a member's agent needs; texts in arena. */
Covey__Internal__V1__PoolSpec *pool_spec(const struct phased_row *row, const struct settings *config, struct arena *arena);
int pool_spec_load(struct sql *sql, const struct phased_row *row, int64_t member, Covey__Internal__V1__PoolSpec **out, struct arena *arena, struct error *err);
/* The same by the pool's id. */
int pool_spec_of(struct sql *sql, int64_t pool, uint64_t member, Covey__Internal__V1__PoolSpec **out, struct arena *arena, struct error *err);
/* Whether all members see the same volumes in it. */
int pool_is_remote(struct sql *sql, int64_t pool, bool *remote, struct error *err);
/* Whether it can have custom volumes. */
int pool_takes_custom(const struct phased_row *row, struct error *err);
/* Whether somebody uses it; 400 `The storage pool is currently in use`. */
int pool_unused_check(struct sql *sql, const struct phased_row *row, struct error *err);
/* URLs in arena; member 0 = of all members; only projects that the caller may see (NULL = all). */
int pool_used_by(struct sql *sql, const struct phased_row *row, int64_t member, const struct caller *caller, struct arena *arena, char ***urls, size_t *count,
                 struct error *err);

/* The pools that are made on a member, in order of names; inside a transaction. */
int pools_of_member(struct sql *sql, uint64_t member, Covey__Internal__V1__PoolSpec ***out, size_t *count, struct arena *arena, struct error *err);

Api_StoragePools_CreateStoragePool pool_create;
Api_StoragePools_DeleteStoragePool pool_delete;
Api_StoragePools_UpdateStoragePool pool_update;
/* Sets the function that removes the volumes that no object names from a pool, before the pool is deleted. */
void pools_emptied_by(void (*fn)(int64_t pool));
/* CreateStoragePool with `recreate`. Returns like a handler. */
int pool_recreate(struct rpc_call *call, const struct phased_request *request, struct error *err);
/* Sets the function that deletes the rows of the copies that a member has lost with its disk. It runs inside a write. */
typedef int pool_loss_fn(struct sql *sql, int64_t pool, uint64_t member, struct error *err);
void pools_on_loss(pool_loss_fn *forget);
/* GetMemberState of covey.v1.Cluster: the load of a member's host and its pools. */
Api_Cluster_GetMemberState member_load;
void pool_lifecycle(struct rpc_call *call, const char *action, const char *name);

#endif
