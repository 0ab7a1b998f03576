/* Functions shared by the files of the btrfs driver. */
#ifndef COVEY_STORAGE_BTRFS_H
#define COVEY_STORAGE_BTRFS_H

#include "drivers.h"
#include "server/agent/system/specs.h"

char *btrfs__folder(const struct host *host, const PoolSpec *spec);
int btrfs__create(const struct pool *pool, struct pool_answer answer[POOL_ANSWER_KEYS], struct error *err);
int btrfs__mount(const struct pool *pool, struct error *err);
int btrfs__remove(const struct pool *pool, struct error *err);
int btrfs__update(const struct pool *pool, struct error *err);

/* Reports a libbtrfsutil error. errno must still be that of the failed call. */
int btrfs__error(int code, const char *what, struct error *err);

/* ---- btrfs_inner.c ---- */
bool btrfs__has_inner(const char *path);
int btrfs__inner_list(const char *volume, struct inner_volumes *out, struct error *err);
int btrfs__inner_make(const char *volume, const char *path, const char *from, struct error *err);
int btrfs__inner_lock(const char *volume, const char *path, bool read_only, struct error *err);
/* For each nested subvolume that is read-only in `from`, sets the read-only flag of its counterpart in `to`. */
int btrfs__copy_read_only(const char *from, const char *to, bool read_only, struct error *err);

/* ---- btrfs_changes.c ---- */
bool btrfs__equals_clone(const char *path, const char *clone);
bool btrfs__was_modified(const char *path);

/* ---- btrfs_quotas.c ---- */
int btrfs__limit(const char *path, int64_t bytes, struct error *err);
int64_t btrfs__used(const char *path);
int64_t btrfs__quota(const char *path);
int64_t btrfs__used_nested(const char *path);
int btrfs__confine(const char *path, struct error *err);
/* Starts a rescan if the directory's file system has inconsistent quotas. `only_with_limits` leaves a file system
 * without any limit alone, because it may be the administrator's. */
void btrfs__repair_quotas(const char *folder, bool only_with_limits);
void btrfs__watch_quotas(struct host *host);

/* ---- btrfs_stream.c ---- */
int btrfs__snapshot_to_send(const char *path, const char *to, struct error *err);
bool btrfs__related(const struct stream_copy *before, const struct stream_copy *next);
bool btrfs__same_ancestor(const struct stream_copy *before, const struct stream_copy *next);
int btrfs__send(const char *still, const char *before, int pipe, struct error *err);
int btrfs__receive(const char *folder, int pipe, struct error *err);
char *btrfs__identity(const char *still);
int btrfs__adopt(const char *path, const char *identity, struct error *err);

/* ---- btrfs_flags.c ---- */
int btrfs__list_flags(const struct stream_copy *before, const struct stream_copy *next, FILE *list, struct error *err);
int btrfs__set_flags(const char *path, FILE *list, struct error *err);

#endif
