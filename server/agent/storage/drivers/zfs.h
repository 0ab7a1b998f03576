/* Functions shared by the files of the zfs driver. */
#ifndef COVEY_STORAGE_ZFS_H
#define COVEY_STORAGE_ZFS_H

#include "disks.h"

/* A dataset property: "@NAME" of the ZFS snapshot from which the dataset was cloned, if it never changes afterwards. */
#define ZFS_CONTENT "covey:content"

/* Returns the ZFS pool or dataset that holds the storage pool. The string belongs to `spec`. */
const char *zfs__root(const struct host *host, const PoolSpec *spec);
/* Returns its child dataset that holds the pool's directory and is the parent of all volumes. The caller frees it. */
char *zfs__own(const struct host *host, const PoolSpec *spec);
/* Returns a property of a dataset or snapshot, with sizes in bytes, or "" if either is missing. The caller frees it. */
char *zfs__property(const char *property, const char *what);
/* Like RUN, but returns RESOURCE_EXHAUSTED if the pool is full. */
int zfs__run(const struct pool *pool, const char *const argv[], struct error *err);
/* Chooses a unique name for a new child of the dataset `parent`. Call own_mount__free() afterwards. */
void zfs__name_volume(const char *parent, struct own_mount *mount);
/* Hands the pages that programs have changed through mmap to ZFS. Its snapshots would not have them otherwise. */
int zfs__flush(const char *volume, struct error *err);

int zfs__create(const struct pool *pool, struct pool_answer answer[POOL_ANSWER_KEYS], struct error *err);
int zfs__mount(const struct pool *pool, struct error *err);
int zfs__remove(const struct pool *pool, struct error *err);
int zfs__leave(const char *device, struct error *err);
int zfs__update(const struct pool *pool, struct error *err);
int zfs__space(const struct pool *pool, int64_t *used, int64_t *total, struct error *err);

/* ---- zfs_stream.c ---- */
/* Returns the ZFS snapshot that has the content of the volume, or NULL if none is known. The caller frees it. */
char *zfs__content_of(const char *volume);
int zfs__snapshot_to_send(const char *path, const char *to, struct error *err);
bool zfs__equals_clone(const char *path, const char *clone);
bool zfs__related(const struct stream_copy *before, const struct stream_copy *next);
int zfs__send(const char *still, const char *before, int pipe, struct error *err);
int zfs__receive(const struct pool *pool, const char *path, const char *before, int pipe, struct error *err);

#endif
