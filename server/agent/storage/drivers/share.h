/* What the drivers cephfs and nfs have in common. A *share* is a network file system whose custom volumes several
 * members use at once.
 *
 * A member mounts the share on first use. The pool's directory there has:
 *
 *   .covey-pool        a link whose target is the ID of the storage pool
 *   data/NAME          the directory of a volume; on CephFS with its quota, and its snapshots in .snap
 *   custom/ID          a link to the volume's directory; replacing the link replaces the volume
 *   snapshots/ID       a link to a snapshot, or to a directory if the snapshot is a copy
 *   work/MEMBER-…      a link to a directory or a snapshot that this member is creating or removing
 *
 * A directory of CephFS cannot be removed while it has snapshots, and these outlive a restore. Such a directory is
 * emptied, and is removed together with its last snapshot.
 *
 * The pool's local directory has a *stub* for each volume that is in use here, on which the volume's directory is
 * bind-mounted. Under that mount, the stub of an unfinished or dropped volume has a marker that names its link in
 * work/. Only requests reach the file system, and each first checks that it answers.
 *
 * A volume with an existing directory (nfs.directory) has no link, so nothing that removes data can find it. Its stub
 * stays local, and the directory is mounted at `rootfs` in it. A stub is never removed recursively. */
#ifndef COVEY_SERVER_AGENT_STORAGE_DRIVERS_SHARE_H
#define COVEY_SERVER_AGENT_STORAGE_DRIVERS_SHARE_H

#include "drivers.h"

#define SHARE_OWNER ".covey-pool"

struct share {
    struct arena arena; /* has the strings */
    const struct share_kind *kind;
    const char *local;    /* the pool's local directory */
    const char *mount;    /* the mount point */
    const char *root;     /* the pool's directory at or below it */
    const char *settings; /* the saved ones, as text */
    const char *member;   /* this member's ID */
    const char *path;     /* that is mounted; it begins with a slash */
    struct {
        const char *cluster, *user, *name;
        bool fscache;
    } ceph;
    struct {
        const char *host, *options;
    } nfs;
};

struct share_space {
    int64_t used, total; /* bytes */
};

/* How long a caller waits for a check, counted from the start of that check. */
struct share_wait {
    int64_t limit_ms;
    int64_t again_ms; /* instead, if the check before has failed */
    bool may_mount;
};

struct share_kind {
    const char *settings_file; /* in the pool's local directory, for callers that have only a path */
    const char *root_prefix;   /* the pool's directory has this name and the pool's; NULL: it is the mount */
    struct share_wait wait;    /* of a request */
    bool caches_names;         /* the client misses the changes of other members, unless it is told to look */

    /* Takes the settings from the pool's keys. */
    int (*configure)(struct share *fs, const PoolSpec *spec, struct error *err);
    json_t *(*pack)(const struct share *fs);
    bool (*unpack)(struct share *fs, json_t *saved);
    /* Checks that the file system answers, and otherwise mounts it if that is allowed. May block without a limit. */
    int (*check)(struct share *fs, bool may_mount, struct share_space *space, struct error *err);
    /* Sets the error for a check that has not ended in time. */
    int (*report_silence)(const struct share *fs, int64_t waited_ms, struct error *err);
    /* Optional, instead of umount2() where that could wait for the server. */
    int (*detach_last)(const char *path, struct error *err);

    /* Optional. Called before a volume is created. */
    int (*prepare)(const struct pool *pool, struct share *fs, struct error *err);
    /* Optional. Called for the empty directory of a new volume. */
    int (*set_up_directory)(const char *path, struct error *err);
    /* Optional. Creates a snapshot at this path in .snap. */
    int (*create_snapshot)(const char *path, struct error *err);
    /* Optional. Returns a descriptor of an existing directory with this relative path, or -1. */
    int (*open_existing)(struct share *fs, const char *path, struct error *err);
};
extern const struct share_kind share_cephfs, share_nfs;

/* ---- share_mount.c ---- */

/* Each of these needs share__close(), after a failure too. None of them reaches the file system. */
int share__from_pool(const struct pool *pool, struct share *out, struct error *err); /* saves changed settings */
int share__from_directory(const char *local, struct share *out, struct error *err);
int share__from_volume(const char *path, struct share *out, struct error *err);
void share__close(struct share *fs);
/* Returns the kind of the pool in this local directory, or NULL if that pool is no share. */
const struct share_kind *share__kind_of_pool(const char *local);
/* Whether the path is that of a volume in such a pool. */
bool share__has_volume(const char *path);

/* Mounts the file system unless it is mounted and works. Waits for a limited time while it does not answer. `host` may
 * be NULL; otherwise its shutdown ends the wait. */
int share__connect(const struct share *fs, const struct host *host, struct error *err);
/* The same with another limit. `space` may be NULL, and is only set by a kind whose check measures it. */
int share__check(const struct share *fs, const struct host *host, struct share_wait wait, struct share_space *space,
                 struct error *err);
/* Runs a program that mounts. The error has only the cause, because the command is long. */
int share__run_client(const char *const argv[], int64_t timeout_ms, struct error *err);
/* Leaves an empty mount point. */
int share__clear_mount_point(struct share *fs, struct error *err);
/* Whether something is mounted at `path`. Never waits for the file system. */
bool share__is_mounted(const char *path);
/* Detaches all mounts at `path`, which is the pool's mount point or in a stub. Their users keep them. */
int share__detach(const struct share *fs, const char *path, struct error *err);
/* Returns a path in the pool's directory. `name` may be NULL. */
const char *share__path(struct share *fs, const char *directory, const char *name);
/* Makes the client see what other hosts have changed in this directory. */
void share__refresh(const struct share *fs, const char *directory);

/* ---- share_pool.c ---- */

const char *share__pool_id(const struct pool *pool);
/* Returns the ID of the storage pool that the directory belongs to, or "". */
const char *share__read_owner(struct share *fs);
int share__create_directories(struct share *fs, struct error *err);
/* Removes them and the owner, if they are empty. */
int share__release_directories(struct share *fs, struct error *err);
/* Unmounts the share, and removes the pool's local directory. Also works after a failed share__from_directory(). */
int share__remove_local(struct share *fs, struct error *err);
/* Returns the ID of a member that this update removes for good, or NULL. */
const char *share__removed_member(const struct pool *pool);
/* At a shutdown of the host: unmounts the pool in this local directory, unless its file system does not answer. */
void share__shut_down(const char *local);

/* ---- share_stubs.c: none of these needs the file system ---- */

/* Unmounts the volume, or its existing directory. */
int share__unbind_stub(struct share *fs, const char *stub, struct error *err);
/* The same, and removes the stub with its files. */
int share__remove_stub(struct share *fs, const char *stub, struct error *err);
/* Calls one of those for all stubs of the pool. */
int share__visit_stubs(struct share *fs, int (*visit)(struct share *fs, const char *stub, struct error *err),
                       struct error *err);
/* These two do need it. One binds the directory `source` at `point`, and one tests whether it is bound there. */
int share__bind(const struct share *fs, const char *source, const char *point, struct error *err);
bool share__is_bound(struct share *fs, const char *source, const char *point);
/* Provides the stub of a volume with this existing directory. */
int share__bind_existing(struct share *fs, const char *stub, const char *directory, struct error *err);

/* ---- share_volumes.c: the operations of struct storage_driver ---- */

int share__create_volume(const struct pool *pool, const char *path, int64_t bytes, struct error *err);
int share__snapshot_volume(const struct pool *pool, const char *from, const char *to, struct error *err);
int share__remove_volume(struct host *host, const char *path, struct error *err);
int share__publish_volume(const struct pool *pool, const char *volume, const char *path, struct error *err);
int share__withdraw_volume(const struct pool *pool, const char *volume, const char *path, struct error *err);
int share__forget_volume(const char *path, struct error *err);
int share__find_volume(const struct pool *pool, const char *path, struct error *err);
int share__list_volumes(const struct pool *pool, size_t kind, json_t *ids, struct error *err);
int share__release_volume(const struct pool *pool, const char *path, struct error *err);
int share__unlock_volume(const struct host *host, const char *path, struct error *err);
/* Takes over the links in work/ of a member that is gone, and removes their targets in the background. */
int share__adopt_work(const struct pool *pool, struct share *fs, const char *member, struct error *err);

#endif
