/* Functions shared by the files of the lvm driver. */
#ifndef COVEY_STORAGE_LVM_H
#define COVEY_STORAGE_LVM_H

#include "disks.h"

/* These return names from the pool's configuration. The strings belong to `spec`. */
const char *lvm__group(const struct host *host, const PoolSpec *spec);
const char *lvm__thin_pool(const PoolSpec *spec); /* NULL if the pool does not use a thin pool */
/* Returns one column of a report on a group or on `group/volume`, without spaces, or "". The caller frees it. */
char *lvm__report(const char *program, const char *column, const char *what);
/* Rounds a size up to whole extents of the default size. LVM rejects sizes that are not a multiple of 512 bytes. */
int64_t lvm__round_size(int64_t bytes);
/* The size that LVM gives the volume `device` when asked for `bytes`: whole extents on each of its stripes. */
int64_t lvm__round_size_for(const char *device, int64_t bytes);
/* Creates a logical volume with a new file system of the given mkfs type. */
int lvm__make_volume(const struct pool *pool, const char *name, int64_t bytes, const char *type, struct error *err);
int lvm__check_space(const struct pool *pool, struct error *err);
/* Call this after the pool's activation, and after a failed creation. */
void lvm__complete_transaction(const struct pool *pool);

int lvm__create(const struct pool *pool, struct pool_answer answer[POOL_ANSWER_KEYS], struct error *err);
int lvm__mount(const struct pool *pool, struct error *err);
int lvm__remove(const struct pool *pool, struct error *err);
int lvm__update(const struct pool *pool, struct error *err);
int lvm__space(const struct pool *pool, int64_t *used, int64_t *total, struct error *err);

#endif
