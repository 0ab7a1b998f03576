/* What the two files of the lvm driver share: pools (lvm_pool.c) and volumes (lvm.c). */
#ifndef COVEY_SERVER_HOST_LVM_H
#define COVEY_SERVER_HOST_LVM_H

#include "disks.h"

/* Names that the pool's keys give; texts are the spec's. */
const char *lvm__group(const struct host *host, const PoolSpec *spec);
const char *lvm__thin_pool(const PoolSpec *spec); /* NULL: the pool has plain volumes */
/* One column of a report on a group or on `group/volume`, without blanks; "" when there is none. Caller frees. */
char *lvm__ask(const char *program, const char *column, const char *what);
/* Rounds a size up to whole extents of the default size. LVM rejects sizes that are not a multiple of 512 bytes. */
int64_t lvm__round_size(int64_t bytes);
/* The size that LVM gives the volume `device` when asked for `bytes`: whole extents on each of its stripes. */
int64_t lvm__round_size_for(const char *device, int64_t bytes);
/* Makes a volume with a new file system; `type` is that of mkfs. */
int lvm__make_volume(const struct pool *pool, const char *name, int64_t bytes, const char *type, struct error *err);
int lvm__has_room(const struct pool *pool, struct error *err);

int lvm__create(const struct pool *pool, struct pool_answer answer[POOL_ANSWER_KEYS], struct error *err);
int lvm__mount(const struct pool *pool, struct error *err);
int lvm__remove(const struct pool *pool, struct error *err);
int lvm__update(const struct pool *pool, struct error *err);
int lvm__space(const struct pool *pool, int64_t *used, int64_t *total, struct error *err);

#endif
