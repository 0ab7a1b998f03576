/* The drivers' operations that measure volumes: volume_sizes, volume_generation and volume_count. */
#ifndef COVEY_SERVER_AGENT_STORAGE_DRIVERS_SIZES_H
#define COVEY_SERVER_AGENT_STORAGE_DRIVERS_SIZES_H

#include "drivers.h"

/* ---- btrfs_sizes.c ---- */
uint64_t btrfs__generation(const char *path);
bool btrfs__count(const char *path, struct volume_count *count);

/* ---- own_usage.c ---- */
int lvm__volume_sizes(const struct pool *pool, const struct size_receiver *receiver, struct error *err);
int zfs__volume_sizes(const struct pool *pool, const struct size_receiver *receiver, struct error *err);

/* ---- ceph_sizes.c ---- */
int ceph__volume_sizes(const struct pool *pool, const struct size_receiver *receiver, struct error *err);
int cephfs__volume_sizes(const struct pool *pool, const struct size_receiver *receiver, struct error *err);

/* ---- nfs_sizes.c ---- */
int nfs__volume_sizes(const struct pool *pool, const struct size_receiver *receiver, struct error *err);

#endif
