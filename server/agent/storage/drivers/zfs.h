/* What the two files of the zfs driver share: pools (zfs_pool.c) and volumes (zfs.c). */
#ifndef COVEY_SERVER_HOST_ZFS_H
#define COVEY_SERVER_HOST_ZFS_H

#include "disks.h"

/* The pool or dataset that holds the storage pool; the text is the spec's. */
const char *zfs__root(const struct host *host, const PoolSpec *spec);
/* The dataset in it that holds the storage pool's folder, and below it a dataset for each volume. Caller frees. */
char *zfs__own(const struct host *host, const PoolSpec *spec);
/* A property of a dataset or snapshot, in bytes where it is a size; "" without a value, or without the dataset. Caller frees. */
char *zfs__ask(const char *property, const char *what);
/* As RUN; a pool without room is RESOURCE_EXHAUSTED. */
int zfs__run(const struct pool *pool, const char *const argv[], struct error *err);

int zfs__create(const struct pool *pool, struct pool_answer answer[POOL_ANSWER_KEYS], struct error *err);
int zfs__mount(const struct pool *pool, struct error *err);
int zfs__remove(const struct pool *pool, struct error *err);
int zfs__leave(const char *device, struct error *err);
int zfs__update(const struct pool *pool, struct error *err);
int zfs__space(const struct pool *pool, int64_t *used, int64_t *total, struct error *err);

#endif
