/* Functions shared by the files of the cephfs driver, whose custom volumes several members use at once.
 *
 * A member mounts the pool's directory of the file system on first use. That directory has:
 *
 *   .covey-pool        a link whose target is the ID of the storage pool
 *   members/ID         one for each member; the last one to leave removes all these directories
 *   data/NAME          the directory of a volume, with its quota and its snapshots in .snap
 *   custom/ID          a link to the volume's directory; replacing the link replaces the volume
 *   snapshots/ID       a link to a snapshot, or to a directory if the snapshot was copied here
 *   work/MEMBER-…      a link to a directory or a snapshot that this member is creating or removing
 *
 * A directory cannot be removed while it has snapshots, and these outlive a restore. Such a directory is emptied, and
 * is removed together with its last snapshot.
 *
 * The pool's local directory has a *stub* for each volume that is in use here, on which the volume's directory is
 * bind-mounted. Under that mount, the stub of an unfinished or dropped volume has a marker that names its link in
 * work/. Only requests reach the file system, and each first checks that it answers. */
#ifndef COVEY_SERVER_AGENT_STORAGE_DRIVERS_CEPHFS_H
#define COVEY_SERVER_AGENT_STORAGE_DRIVERS_CEPHFS_H

#include "drivers.h"

#define CEPHFS_SETTINGS ".covey-cephfs" /* in the pool's local directory, for callers that have only a path */

/* When the host of the active metadata server dies, two of Ceph's timers run in sequence: the monitors replace the
 * server after 75 s, and the new one waits 45 s for that host's own client. The rest is for its start. */
enum { CEPHFS_TAKEOVER_MS = 180 * 1000 };

struct cephfs {
    struct arena arena; /* has the strings */
    const char *local;  /* the pool's local directory */
    const char *mount;
    const char *cluster, *user, *name, *path; /* `path` begins with a slash */
    const char *member;                       /* this member's ID */
    bool fscache;
};

/* ---- cephfs_mount.c ---- */

/* Each of these needs cephfs__close(), after a failure too. None of them reaches the file system. */
int cephfs__from_pool(const struct pool *pool, struct cephfs *out, struct error *err); /* saves changed settings */
int cephfs__from_directory(const char *local, struct cephfs *out, struct error *err);
int cephfs__from_volume(const char *path, struct cephfs *out, struct error *err);
void cephfs__close(struct cephfs *fs);
/* Whether the path is that of a volume in a cephfs pool. */
bool cephfs__has_volume(const char *path);

int cephfs__usable(char **version, struct error *err);
/* Mounts the file system unless it is mounted and works. Waits for a limited time while it does not answer. `host` may
 * be NULL; otherwise its shutdown ends the wait. */
int cephfs__connect(const struct cephfs *fs, const struct host *host, struct error *err);
/* Whether the file system is mounted, and answers within a few seconds. */
bool cephfs__answers(const struct cephfs *fs);
/* Creates the pool's directory in the file system, which must not be mounted. */
int cephfs__create_path(struct cephfs *fs, struct error *err);
/* Whether something is mounted at `path`. Never waits for the file system. */
bool cephfs__is_mounted(const char *path);
/* Detaches all mounts at `path`; their users keep them. */
int cephfs__detach(const char *path, struct error *err);
/* Returns a path in the file system. */
const char *cephfs__path(struct cephfs *fs, const char *directory, const char *name);

/* ---- cephfs.c ---- */

/* Takes over the links in work/ of a member that is gone, and removes their targets in the background. */
int cephfs__adopt_work(const struct pool *pool, struct cephfs *fs, const char *member, struct error *err);

/* ---- cephfs_pool.c ---- */

struct cephfs_state {
    bool exists, has_server, active;
};
/* Finds a file system in the output of "ceph fs dump". */
struct cephfs_state cephfs__parse_state(const struct buf *text, const char *name);
/* After a failed mount: waits for an active metadata server, because both clients refuse to mount during a takeover.
 * Replaces the error if that wait fails. */
bool cephfs__may_mount_again(const struct cephfs *fs, struct error *err);

int cephfs__create(const struct pool *pool, struct pool_answer answer[POOL_ANSWER_KEYS], struct error *err);
int cephfs__remove(const struct pool *pool, struct error *err);
int cephfs__update(const struct pool *pool, struct error *err);
int cephfs__space(const struct pool *pool, int64_t *used, int64_t *total, struct error *err);
/* At a shutdown of the host: unmounts the pool in this local directory, unless its file system does not answer. */
void cephfs__shut_down(const char *local);

#endif
