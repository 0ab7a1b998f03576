/* The pools that cannot limit the size of containers and file system volumes: `dir` pools whose file system has no
 * project quotas. Instances move between members, so one such member decides for the whole pool. On the leader. */
#ifndef COVEY_SERVER_SERVICES_POOLS_SIZE_LIMITS_H
#define COVEY_SERVER_SERVICES_POOLS_SIZE_LIMITS_H

#include "server/core/base/daemon.h"

/* Stores what a member has found out about its part of a pool, if that is news. Not inside a transaction. */
int size_limits_record(const char *pool, uint64_t member, bool ignores_sizes, struct error *err);

/* The others run inside a transaction. */

/* FAILED_PRECONDITION if `size` is a limit that the pool would ignore. `size` may be NULL or 0. `key` is the name under
 * which the user knows the size. */
int size_limits_check(struct sql *sql, int64_t pool, const char *key, const char *size, struct error *err);
/* The same for a container's root disk. Without a size of its own, it has the pool's `volume.size`. */
int size_limits_check_root(struct sql *sql, const char *pool, const char *size, struct error *err);
/* The same for the disk quota of a project that is being set up in this pool. */
int size_limits_check_quota(struct sql *sql, const char *pool, struct error *err);

#endif
