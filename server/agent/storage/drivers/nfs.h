/* Functions shared by the files of the nfs driver. share.h has the layout of its pools. The pool's directory is
 * .covey-POOL in the export. It is created with the first volume, so an export whose existing directories are all that
 * is used may be read-only or squash root. */
#ifndef COVEY_SERVER_AGENT_STORAGE_DRIVERS_NFS_H
#define COVEY_SERVER_AGENT_STORAGE_DRIVERS_NFS_H

#include "share.h"

enum { NFS_MOUNT_MS = 20 * 1000 }; /* for each of the two versions */

/* ---- nfs_mount.c ---- */

int nfs__usable(char **version, struct error *err);
/* Returns HOST:/PATH. */
const char *nfs__source(struct share *fs);
/* Removes the record of the mount from the pool's local directory. */
int nfs__forget_mount(struct share *fs, struct error *err);
/* The operations of struct share_kind. */
int nfs__configure(struct share *fs, const PoolSpec *spec, struct error *err);
json_t *nfs__pack(const struct share *fs);
bool nfs__unpack(struct share *fs, json_t *saved);
int nfs__check(struct share *fs, bool may_mount, struct share_space *space, struct error *err);
int nfs__report_silence(const struct share *fs, int64_t waited_ms, struct error *err);
int nfs__detach(const char *path, struct error *err);

/* ---- nfs.c ---- */

/* Before an nfs pool is deleted: removes its stubs if the server does not answer, which may be gone for good. Does
 * nothing for other drivers. */
int nfs__abandon_if_silent(const struct pool *pool, struct error *err);

#endif
