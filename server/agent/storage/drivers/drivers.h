/* The interface of storage drivers: the operations that differ between file systems. The code in the parent directory
 * does the rest once for all drivers: names, marker files, and the steps that create and delete a volume. Any thread;
 * every function may block on the disk. */
#ifndef COVEY_STORAGE_DRIVERS_H
#define COVEY_STORAGE_DRIVERS_H

#include "server/agent/system/specs.h"
#include "server/model/storage/tree_pass.h"
#include "server/model/unchanged.h"
#include <jansson.h>

#define VOLUME_DISK "rootfs/root.img" /* in the directory of a block volume or of a machine */

enum {
    POOL_ANSWER_KEYS = 4,
    /* Returned instead of a status if a volume's directory exists, but its file system cannot be mounted. The error has
     * the code FAILED_PRECONDITION. Such a volume can be deleted or replaced. */
    VOLUME_UNMOUNTED = -1,
};

struct pool { /* valid for the duration of one call */
    struct host *host;
    const PoolSpec *spec;
    const struct storage_driver *driver;
    char *folder; /* holds the volumes; in the state directory, or supplied by the administrator */
    /* Takes a volume out of its place now, and removes it in the background. */
    int (*drop_volume)(struct host *host, const char *path, struct error *err);
};

/* A configuration key that the driver chose while it created the pool. The value is owned. A NULL value ends a list. */
struct pool_answer {
    const char *key;
    char *value;
};

/* The subvolumes nested in a volume, by their paths within it. Outer ones come first. */
struct inner_volumes {
    struct inner_volume {
        char *path;
        bool read_only;
    } * items;
    size_t count;
};
void inner_volumes_free(struct inner_volumes *inner);

struct stream_copy {
    const char *origin; /* a volume */
    const char *still;  /* the result of stream_snapshot for it */
};

/* Receives the bytes that a volume takes from its pool. `kind` is as for volumes__folder(). `shared` means that other
 * volumes have much of the same data. */
struct size_receiver {
    void (*take)(void *ud, size_t kind, const char *id, int64_t bytes, bool shared);
    void *ud;
};

/* The progress of a driver's `volume_count`. It starts zeroed. */
struct volume_count {
    uint64_t part, position;
    int64_t bytes;
    bool done;
};

struct storage_driver {
    const char *name;
    bool cheap_snapshots; /* a clone takes constant time and shares its data */
    bool shared;          /* all members see the same volumes */
    bool concurrent;      /* and can use one at the same time; its directory is then a mount of a network file system */
    bool sized;           /* a volume's capacity is its size, whatever is free in the pool */

    /* Checks that this host has what the driver needs. `version` may be NULL; the caller frees *version. */
    int (*usable)(char **version, struct error *err);

    /* Pools.
     * `folder` returns the pool's directory, whether or not it exists; the caller frees it.
     * `create` leaves a directory that is empty, or that an earlier attempt created for this pool.
     * `mount` (optional) is called when the directory lacks the pool's marker, for example after a reboot.
     * `remove` is called for a pool without volumes, or for one that can no longer be mounted. */
    char *(*folder)(const struct host *host, const PoolSpec *spec);
    int (*create)(const struct pool *pool, struct pool_answer answer[POOL_ANSWER_KEYS], struct error *err);
    int (*mount)(const struct pool *pool, struct error *err);
    int (*remove)(const struct pool *pool, struct error *err);
    /* Optional. Called at host shutdown, after the pool on this device was unmounted. */
    int (*leave)(const char *device, struct error *err);
    int (*update)(const struct pool *pool, struct error *err); /* optional; applies changed keys */
    /* Reports bytes. If it is NULL, the figures come from the file system of the pool's directory. */
    int (*space)(const struct pool *pool, int64_t *used, int64_t *total, struct error *err);
    /* Optional. Speeds up the freeing of removed volumes, and returns whether some still occupy space. */
    bool (*reclaim)(const struct pool *pool);
    bool (*clones)(const struct pool *pool); /* whether volume_clone works in this pool; NULL means always */
    void (*tick)(struct host *host);         /* optional; called about every second, and must not block */

    /* Volumes are directories that can be renamed within their parent. `volume_make` creates an empty one with mode
     * 0700; `bytes` is 0 if no size is known. Without `volume_clone`, files are copied. */
    int (*volume_make)(const struct pool *pool, const char *path, int64_t bytes, struct error *err);
    int (*volume_clone)(const struct pool *pool, const char *from, const char *to, struct error *err);
    /* Only if `volume_clone` goes file by file, and so shows no single instant of a volume in use. For both, `to` may
     * be an existing volume, of which the equal files are kept. */
    int (*volume_clone_pass)(const struct pool *pool, const char *from, const char *to, enum tree_pass pass,
                             struct unchanged_baseline since, struct error *err);
    /* Optional, instead of `volume_clone`: makes `to` a read-only view of the custom volume `from` at this instant. */
    int (*volume_snapshot)(const struct pool *pool, const char *from, const char *to, struct error *err);
    /* Optional. Tunes an empty volume for the small writes to a disk, before that disk is created in it. */
    int (*volume_prepare_disk)(const struct pool *pool, const char *path, struct error *err);
    /* Optional. With `open`, makes everything in a clone of `from` writable, so that it can be filled. Without it,
     * makes the parts read-only again that are read-only in `from`. */
    int (*volume_open)(const char *from, const char *clone, bool open, struct error *err);
    /* Optional. Mounts the volume's own file system unless it is mounted, or returns VOLUME_UNMOUNTED. Succeeds if the
     * volume does not exist. */
    int (*volume_mount)(const char *path, struct error *err);
    bool (*volume_needs_freeze)(const char *path); /* optional; whether its instance must be frozen for a clone */
    /* Optional. Whether `rootfs` has not changed since `clone` was made from the volume; false if that is not certain.
     * Reads no files, and misses writes that are still in the page cache. */
    bool (*volume_equals_clone)(const char *path, const char *clone);
    /* Optional. Whether the driver knows of a change to a volume's files since the volume was completed. */
    bool (*volume_was_modified)(const char *path);
    /* Succeeds if the volume does not exist. DEADLINE_EXCEEDED means "call again", and UNIMPLEMENTED means that the
     * volume belongs to another driver. */
    int (*volume_remove)(struct host *host, const char *path, struct error *err);
    int (*volume_resize)(const char *path, int64_t bytes,
                         struct error *err); /* 0 means no limit; UNIMPLEMENTED if quotas are unavailable */
    /* Optional. Refuses what volume_resize would refuse, as far as that is known, and changes nothing. Sets *taken to
     * the disk space that the larger volume would take from the pool at once. */
    int (*volume_check_resize)(const struct pool *pool, const char *path, int64_t bytes, bool in_use, int64_t *taken,
                               struct error *err);
    int64_t (*volume_used)(const char *path); /* bytes, or -1 if that would take reading the whole volume */
    /* Optional. Reports what the pool's volumes take from it, also those that are not in use here. It is called on a
     * thread of its own, only when sizes are requested, and must return within a time limit. For a `concurrent` driver
     * it is the only source of sizes: nothing else reads the pool, and volumes that it omits are "not known". */
    int (*volume_sizes)(const struct pool *pool, const struct size_receiver *receiver, struct error *err);
    /* Optional. A number that changes, at most 30 s later, whenever the volume does. 0 if it is unknown. */
    uint64_t (*volume_generation)(const char *path);
    /* Optional. Continues to add up the sizes of the volume's files for about a millisecond, without opening them. The
     * result may be 30 s old. Returns false after a failure. */
    bool (*volume_count)(const char *path, struct volume_count *count);
    /* Optional, for a driver with nested volumes. The first returns what the volume holds now, with those, or -1. The
     * second makes the nested volumes that exist share the volume's limit. */
    int64_t (*volume_used_nested)(const char *path);
    int (*volume_confine)(const char *path, struct error *err);
    /* The quota in bytes, or at most 0 without one. NULL if each volume has its own file system. */
    int64_t (*volume_limit)(const char *path);
    /* Optional. The same if the size of that file system is only a quota; 0 for another driver's volume. */
    int64_t (*volume_quota)(const char *path);
    /* Opens a mounted block volume as a raw disk: a regular file or a block device. The caller closes *fd, which is -1
     * after a failure. */
    int (*volume_open_disk)(const struct pool *pool, const char *path, bool writable, int *fd, struct error *err);

    /* For pools that all members share; NULL otherwise. A member holds a volume exclusively from volume_find until
     * volume_release. `volume_share` tells all members that `volume` is about to become the volume at `path`.
     * It and the next two are called with the lock of `path` (path_lock.h). */
    int (*volume_share)(const struct pool *pool, const char *volume, const char *path, struct error *err);
    /* Undoes volume_share when `volume` did not become the volume at `path`. */
    int (*volume_unshare)(const struct pool *pool, const char *volume, const char *path, struct error *err);
    int (*volume_forget)(const char *path, struct error *err); /* hides it from all members before its removal */
    /* Attaches the volume that another member created, or this member before a reboot. Succeeds if there is none.
     * May return VOLUME_UNMOUNTED. */
    int (*volume_find)(const struct pool *pool, const char *path, struct error *err);
    /* Only if `concurrent`. Adds the IDs of all volumes of that kind to the JSON array. */
    int (*volume_list)(const struct pool *pool, size_t kind, json_t *ids, struct error *err);
    int (*volume_keep)(const char *path, struct error *err); /* saves changes to the files beside `rootfs` */
    int (*volume_release)(const struct pool *pool, const char *path, struct error *err);
    /* Like volume_release, but keeps the directory for recovery, and marks it with VOLUME_UNLOCKED. Succeeds if the
     * volume is not here. */
    int (*volume_unlock)(const struct host *host, const char *path, struct error *err);
    /* Adds the IDs of the unpacked images to the JSON array. Each is a prefix of a fingerprint. */
    int (*image_list)(const struct pool *pool, json_t *ids, struct error *err);
    /* Checks whether volume_share has published the unpacked image `path`, which all members clone. */
    int (*image_exists)(const struct pool *pool, const char *path, bool *there, struct error *err);

    /* Streams between two pools of this driver. If these are NULL, files are sent instead. `stream_snapshot` takes a
     * read-only snapshot without nested volumes, which is sent with its name. `before` may be NULL, or is a related
     * snapshot that was sent to the same receiver. Both ends block on their pipe. */
    int (*stream_snapshot)(const char *path, const char *to, struct error *err);
    bool (*stream_related)(const struct stream_copy *before, const struct stream_copy *next);
    /* Optional. A weaker test, for two states of one volume. */
    bool (*stream_same_ancestor)(const struct stream_copy *before, const struct stream_copy *next);
    int (*stream_send)(const char *still, const char *before, int pipe, struct error *err);
    /* A driver has one of these two. The first adds the snapshot to an empty volume, and its streams also serve as
     * optimized backups. The second creates the volume `path`; `before` is the one that it created from the base. */
    int (*stream_receive)(const char *folder, int pipe, struct error *err);
    int (*stream_receive_volume)(const struct pool *pool, const char *path, const char *before, int pipe,
                                 struct error *err);
    /* Optional. The first returns the identity of a snapshot to send, or NULL; the caller frees it. The second marks a
     * volume with exactly the same files as received from that snapshot, so that it can be the base of a stream. */
    char *(*stream_identity)(const char *still);
    int (*stream_adopt)(const char *path, const char *identity, struct error *err);
    /* For streams that lack the flags of chattr. The first lists those that may differ from `before` (or NULL).
     * The second applies that list to the received snapshot. */
    int (*stream_list_flags)(const struct stream_copy *before, const struct stream_copy *next, FILE *list,
                             struct error *err);
    int (*stream_set_flags)(const char *path, FILE *list, struct error *err);

    /* Nested volumes; NULL if the driver has none. `inner_make` clones `from`, or creates an empty one if that is NULL.
     * The path must not exist, or must be an empty directory. */
    int (*inner_list)(const char *volume, struct inner_volumes *out, struct error *err);
    int (*inner_make)(const char *volume, const char *path, const char *from, struct error *err);
    int (*inner_lock)(const char *volume, const char *path, bool read_only, struct error *err);
};

/* Returns the driver with that name, or NULL with an error. */
const struct storage_driver *driver__find(const char *name, struct error *err);
/* The same for a pool, whose keys may select a variant of the driver. */
const struct storage_driver *driver__of_pool(const PoolSpec *spec, struct error *err);
void drivers__tick(struct host *host);
/* These act on a volume of any driver, for callers that know only its path. */
int driver__remove_volume(struct host *host, const char *path, struct error *err);
int driver__forget_volume(const char *path, struct error *err);
int driver__keep_volume(const char *path, struct error *err);
int driver__unlock_volume(const struct host *host, const char *path, struct error *err);
bool driver__holds_lock(const char *path);  /* whether this member keeps the volume from all others */
bool driver__is_unlocked(const char *path); /* whether only the directory of a shared volume is left */
/* Whether the pool in this directory has a `concurrent` driver. Looking into its volumes can block without a limit,
 * unless volume_find has just succeeded. */
bool driver__is_concurrent_pool(const char *directory);

/* A key of the pool, or its default from the key table. */
const char *pools__value(const PoolSpec *spec, const char *key);
bool pools__flag(const PoolSpec *spec, const char *key);

/* ---- disk_file.c: volume_open_disk for drivers that keep the disk in VOLUME_DISK ---- */
int disk_file__open(const struct pool *pool, const char *path, bool writable, int *fd, struct error *err);

/* ---- directories.c ---- */
/* Returns the pool's path in the state directory. The caller frees it. */
char *pool_dir__default(const struct host *host, const char *pool);
char *pool_dir__source(const struct host *host,
                       const PoolSpec *spec); /* `source` without trailing slashes, or else pool_dir__default */
char *pool_dir__default_for(const struct host *host, const PoolSpec *spec); /* pool_dir__default for the pool */
int pool_dir__create_volume(const char *path, struct error *err); /* creates a volume's directory with mode 0700 */
int pool_dir__remove_empty(const char *path, struct error *err);  /* succeeds if the directory does not exist */
/* Checks a directory that the administrator supplied: it must exist and be outside the state directory. */
int pool_dir__check_source(const struct host *host, const char *path, struct error *err);
/* Mounts those volumes of a pool that have their own file systems (own_mount.c). A failure is logged, and the mount
 * is tried again at each use of that volume. */
void own_mount__begin_all(const char *pool);
int own_mount__end_all(const char *pool, struct error *err);
/* recursive; DEADLINE_EXCEEDED means "call again" */
int pool_dir__remove(struct host *host, const char *path, struct error *err);

#endif
