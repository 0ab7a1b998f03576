/* Functions shared by the files of the cephfs driver. share.h has the layout of its pools. The pool's directory is the
 * path that is mounted, and also has members/ID for each member; the last one to leave removes all directories. */
#ifndef COVEY_SERVER_AGENT_STORAGE_DRIVERS_CEPHFS_H
#define COVEY_SERVER_AGENT_STORAGE_DRIVERS_CEPHFS_H

#include "share.h"

/* When the host of the active metadata server dies, two of Ceph's timers run in sequence: the monitors replace the
 * server after 75 s, and the new one waits 45 s for that host's own client. The rest is for its start. */
enum { CEPHFS_TAKEOVER_MS = 180 * 1000 };

/* ---- cephfs_mount.c ---- */

int cephfs__usable(char **version, struct error *err);
/* Creates the pool's directory in the file system, which must not be mounted. */
int cephfs__create_path(struct share *fs, struct error *err);
/* The operations of struct share_kind. */
int cephfs__configure(struct share *fs, const PoolSpec *spec, struct error *err);
json_t *cephfs__pack(const struct share *fs);
bool cephfs__unpack(struct share *fs, json_t *saved);
int cephfs__check(struct share *fs, bool may_mount, struct share_space *space, struct error *err);
int cephfs__report_silence(const struct share *fs, int64_t waited_ms, struct error *err);

/* ---- cephfs_pool.c ---- */

struct cephfs_state {
    bool exists, has_server, active;
};
/* Finds a file system in the output of "ceph fs dump". */
struct cephfs_state cephfs__parse_state(const struct buf *text, const char *name);
/* After a failed mount: waits for an active metadata server, because both clients refuse to mount during a takeover.
 * Replaces the error if that wait fails. */
bool cephfs__may_mount_again(const struct share *fs, struct error *err);

int cephfs__create(const struct pool *pool, struct pool_answer answer[POOL_ANSWER_KEYS], struct error *err);
int cephfs__remove(const struct pool *pool, struct error *err);
int cephfs__update(const struct pool *pool, struct error *err);
int cephfs__space(const struct pool *pool, int64_t *used, int64_t *total, struct error *err);

#endif
