/* Creates and removes volumes of any content. A volume is a directory in its pool: containers/ID for the root of an
 * instance, custom/ID, snapshots/ID, or images/FINGERPRINT for an unpacked image. Instances see its subdirectory
 * `rootfs`. A volume is built under a temporary name and renamed into place, and it is renamed away before its data is
 * freed, so it exists completely or not at all. Any thread; blocks on the disk. */
#ifndef COVEY_SERVER_AGENT_STORAGE_VOLUMES_H
#define COVEY_SERVER_AGENT_STORAGE_VOLUMES_H

#include "pools.h"
#include "server/agent/storage/drivers/layout.h"
#include "server/model/instances/id_ranges.h"
#include "server/model/storage/copy_scope.h"

#define VOLUME_OWNER_MARK "instance.uuid" /* in a root volume: the UUID of its instance */

/* The source of a new volume's files. */
struct volume_content {
    /* Names a volume in the pool to clone, if the driver clones in constant time. The caller frees *path, which stays
     * NULL if there is none. May be NULL. */
    int (*original)(void *ud, const struct pool *pool, char **path, struct error *err);
    /* Otherwise, writes the files into an empty directory. */
    int (*fill)(void *ud, const char *folder, struct error *err);
    void *ud;
    bool is_volume;   /* the source is a volume that may be full, so the size limit applies only after the copy */
    bool fills_clone; /* `fill` is called for a clone too, and updates it */
    bool locks_inner; /* `fill` decides which nested volumes of that clone are read-only */
    /* Returns the size of a machine's disk in the source, or 0 if it is unknown. Called only if the pool needs it
     * before `fill`. May be NULL. */
    int (*measure)(void *ud, int64_t *disk_bytes, struct error *err);
    /* Optional, if the pool clones files: the clone is only the first pass, with this baseline. */
    const struct unchanged_baseline *first_pass;
    bool reads_clone; /* `fill` compares its contents, which must not come from the page cache of a spare (spares.h) */
    const char *snapshot_of; /* optional: the new volume is the driver's read-only snapshot of this one */
    const char *delta_of; /* optional: the new volume is a delta of this one (deltas.h), and `fill` records changes */
    enum copy_scope delta_scope;
    bool empty_disk; /* `fill` writes no data to the disk */
    /* With `empty_disk`, optional: the disk is the raw image of the volume with this ID (drivers/raw_images.h). */
    const char *disk_of;
};

struct volume_plan {
    const struct pool *pool;
    const char *path;
    const char *uuid; /* of the instance whose root this is, or NULL */
    int64_t size;     /* the limit in bytes, or 0; ignored if the driver has no quotas */
    bool replace;     /* replace the existing volume */
    const struct volume_content *content;
    bool machine;    /* it holds a machine's disk (machine_volume.h), and `size` is that of the disk */
    bool grows_disk; /* the disk is new, and gets `size` or the default */
    bool block;      /* it holds the writable disk of a custom volume (disk.h) */
    int64_t quota;   /* these two: as in VolumeSpec */
    bool arrives;
};
int volumes__make(const struct volume_plan *plan, struct error *err);
/* The same in two steps, for content that `fill` only begins to write. The second must follow a failure too. It takes
 * the unfinished `folder`, and completes the volume if `status` is STATUS_OK. */
int volumes__make_begin(const struct volume_plan *plan, char **folder, struct error *err);
int volumes__make_end(const struct volume_plan *plan, char *folder, int status, struct error *err);

/* Fails with FAILED_PRECONDITION while the pool's disk is not mounted, because a volume that is missing at `path` may
 * still exist. */
int volumes__check_mounted(const struct pool *pool, const char *path, struct error *err);
/* The same before creating a volume. A refused volume counts as removed, so that its cleanup needs no disk. */
int volumes__check_creation(const struct pool *pool, const char *path, struct error *err);
/* Renames the volume away and frees its data in the background. A missing volume is not an error. */
int volumes__drop(struct host *host, const char *path, struct error *err);
/* The same for a volume whose ID is never reused: a concurrent or later creation fails with ABORTED. After a failure
 * the volume is unchanged. */
int volumes__remove(struct host *host, const char *path, struct error *err);
/* Whether volumes__remove() was recently called for this path. Does not block. */
bool volumes__was_removed(const char *path);
/* What a caller needs of a volume that has its own file system. */
enum volume_need {
    VOLUME_FILES,     /* its files, so the call fails with FAILED_PRECONDITION if it cannot be mounted */
    VOLUME_DIRECTORY, /* only the directory around `rootfs`: to delete, replace, describe or measure it */
    VOLUME_TARGET,    /* as VOLUME_FILES, for a request that creates the volume: a delta is not merged */
};
/* Makes the volume available here if it exists. Every use of an existing volume begins with this call. */
int volumes__find(const struct pool *pool, const char *path, enum volume_need need, struct error *err);
/* In a pool that all members share, gives up all volumes so that other members can use them. */
int volumes__release_all(struct host *host, const PoolSpec *spec, struct error *err);
/* Fails if the volume holds more than `size` allows. Changes nothing. */
int volumes__check_usage(const struct pool *pool, const char *path, int64_t size, struct error *err);
/* Applies a size limit. Does nothing if the driver or the file system has no quotas. */
int volumes__limit(const struct pool *pool, const char *path, int64_t size, struct error *err);

/* The same even if the volume holds more. */
int volumes__set_limit(const struct pool *pool, const char *path, int64_t size, struct error *err);
/* Exchanges the names of two volumes in one directory. */
int volumes__exchange(const char *next, const char *path, struct error *err);

/* While a volume is being read, removing it fails with UNAVAILABLE and replacing it with FAILED_PRECONDITION. */
struct volume_reading {
    struct volume_reading *next;
    uint64_t place; /* a hash of the path; 0 before the read begins */
    bool attached;  /* see volumes__note_attachment() */
};
/* NOT_FOUND if the volume is gone. `reading` must stay valid until volumes__read_end(), which may follow a failure. */
int volumes__read_begin(const char *path, struct volume_reading *reading, struct error *err);
void volumes__read_end(struct volume_reading *reading);
/* Notifies the volume's readers that an instance is about to get write access. */
void volumes__note_attachment(const char *path);
/* Whether that has happened since the read began, or since the last call. */
bool volumes__take_attachment(struct volume_reading *reading);
/* Waits briefly for the volume's readers to finish. */
void volumes__read_wait(const char *path);

/* In a shared pool, removes the directories of volumes that other members have deleted since this one unlocked them or
 * was fenced. */
int volumes__check_shared(const struct pool *pool, struct error *err);
/* Removes the volume directories of a pool. FAILED_PRECONDITION if they contain volumes. */
int volumes__remove_folders(struct host *host, const char *pool, const char *name, struct error *err);
/* Removes volumes whose creation or removal was interrupted. Nothing else may be using the pool. */
void volumes__clean(struct host *host, const char *pool);

enum volume_owner { OWNER_UNKNOWN, OWNER_SAME, OWNER_OTHER };
/* Compares a root volume's marker with `uuid`. The owner is unknown if the marker or the volume is missing. */
enum volume_owner volumes__owner(const char *path, const char *uuid);

/* ---- root_volumes.c: root volumes of instances ---- */

/* Returns the `size` of the root device or else the pool's default, or 0 if neither is set. */
int64_t volumes__root_size(const InstanceSpec *spec);
/* The same without the pool's default. */
int64_t volumes__root_device_size(const InstanceSpec *spec);
/* Returns the path of the root volume, which need not exist. The caller frees it. A volume that an older version named
 * after its container is renamed. */
int volumes__find_root(struct host *host, const InstanceSpec *spec, enum volume_need need, char **path,
                       struct error *err);
/* The same with VOLUME_FILES. */
int volumes__root(struct host *host, const InstanceSpec *spec, char **path, struct error *err);
int volumes__check_root_creation(struct host *host, const InstanceSpec *spec, struct error *err);
/* Creates the root volume atomically. An existing one is kept; ALREADY_EXISTS if it belongs to another instance. */
int volumes__root_make(struct host *host, const InstanceSpec *spec, const struct volume_content *content,
                       struct error *err);
/* A missing volume is not an error. A volume of another instance stays. */
int volumes__root_delete(struct host *host, const InstanceSpec *spec, struct error *err);
/* Applies the `size` of the root device, if the request names that device and its pool. A machine's disk only
 * grows, and only if the device itself has a size. */
int volumes__root_limit(struct host *host, const InstanceSpec *spec, struct error *err);
/* Returns the bytes in use, or -1 if unknown. */
int64_t volumes__root_used(struct host *host, const InstanceSpec *spec);

/* ---- volume_copy.c ---- */

/* Copies files with all their attributes into an empty directory. `ids` is the copy's ID map; NULL keeps that of the
 * source. With `more`, further content follows, so subvolumes stay writable. */
int volumes__copy_files(struct host *host, const char *from, const char *to, const struct id_ranges *ids, bool more,
                        struct error *err);
/* The same for all files but the disk, which the target may have already. The caller flushes the target. */
int volumes__copy_beside_disk(struct host *host, const char *from, const char *to, const struct id_ranges *ids,
                              struct error *err);

#endif
