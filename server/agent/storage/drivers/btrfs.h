/* What the files of the btrfs driver share: pools (btrfs_pool.c), volumes (btrfs.c) and what lies in them. */
#ifndef COVEY_SERVER_HOST_BTRFS_H
#define COVEY_SERVER_HOST_BTRFS_H

#include "drivers.h"

char *btrfs__folder(const struct host *host, const PoolSpec *spec);
int btrfs__create(const struct pool *pool, struct pool_answer answer[POOL_ANSWER_KEYS], struct error *err);
int btrfs__mount(const struct pool *pool, struct error *err);
int btrfs__remove(const struct pool *pool, struct error *err);
int btrfs__update(const struct pool *pool, struct error *err);

/* An error of the library; errno is that of the call that failed. */
int btrfs__told(int code, const char *what, struct error *err);

/* ---- btrfs_inner.c ---- */
bool btrfs__has_inner(const char *path);
int btrfs__inner_list(const char *volume, struct inner_volumes *out, struct error *err);
int btrfs__inner_make(const char *volume, const char *path, const char *from, struct error *err);
int btrfs__inner_lock(const char *volume, const char *path, bool read_only, struct error *err);
/* Those that may only be read in `from` may only be read in `to`, or may be changed there. */
int btrfs__set_like(const char *from, const char *to, bool read_only, struct error *err);

/* ---- btrfs_stream.c ---- */
int btrfs__still(const char *path, const char *to, struct error *err);
bool btrfs__related(const char *a, const char *b);
int btrfs__send(const char *still, const char *before, int pipe, struct error *err);
int btrfs__receive(const char *folder, int pipe, struct error *err);

#endif
