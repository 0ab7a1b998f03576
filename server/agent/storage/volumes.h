/* Volumes of the host's pools, whatever they hold. Each is a folder in its pool: `containers/ID` the root of an instance, `custom/ID`, `snapshots/ID`,
 * `images/FINGERPRINT` an unpacked image that instances are cloned from; `rootfs` in it is what instances see. One is made under a name of its own and renamed
 * into its place, and renamed away before its bytes are freed: it is there whole or not at all. Any thread; everything blocks on the disk. */
#ifndef COVEY_SERVER_HOST_VOLUMES_H
#define COVEY_SERVER_HOST_VOLUMES_H

#include "server/agent/storage/drivers/drivers.h"

#define VOLUME_UNFINISHED ".tmp-" /* prefix of those being made; at the next start they are nothing */
#define VOLUME_GONE ".tmp-gone-"  /* and of those being removed */
#define VOLUME_NEXT ".next-"      /* prefix of a finished one that is about to replace the one of that name */

struct volume_plan {
    const struct pool *pool;
    const char *path; /* its place */
    const char *uuid; /* of the instance whose root it is; NULL */
    int64_t size;     /* bytes that it may take; 0 = no limit. Of no effect where the driver has none */
    bool replace;     /* instead of the one that is there */
    const struct volume_content *content;
};
int volumes__make(const struct volume_plan *plan, struct error *err);
/* FAILED_PRECONDITION while the pool's disk is not mounted: a volume that is not found at `path` may still exist. */
int volumes__check_mounted(const struct pool *pool, const char *path, struct error *err);
/* The same before a new volume is created. A refused one counts as removed, so that its cleanup needs no disk. */
int volumes__check_creation(const struct pool *pool, const char *path, struct error *err);
int volumes__check_root_creation(struct host *host, const InstanceSpec *spec, struct error *err);
/* Gone by its name when this returns; absent is fine. */
int volumes__drop(struct host *host, const char *path, struct error *err);
/* The same for good, of a volume whose id is used once: who is still making it, or begins to, fails (ABORTED).
 * After a failure it is there as before. */
int volumes__remove(struct host *host, const char *path, struct error *err);
/* While it is read nobody removes it (UNAVAILABLE) or puts another one into its place (FAILED_PRECONDITION). NOT_FOUND: it
 * is gone. `reading` is the caller's until volumes__read_end, which may follow a failure, too. */
struct volume_reading {
    struct volume_reading *next;
    uint64_t place; /* 0: not begun */
};
int volumes__read_begin(const char *path, struct volume_reading *reading, struct error *err);
void volumes__read_end(struct volume_reading *reading);
void volumes__read_wait(const char *path); /* until nobody reads it, or for a moment */
/* In a pool that all members see: the volume of this place is here afterwards, if there is one. */
int volumes__find(const struct pool *pool, const char *path, struct error *err);
/* Other members have the pool's volumes from now on, where all see them. */
int volumes__release_all(struct host *host, const PoolSpec *spec, struct error *err);
/* Puts a limit in force; without effect where the driver or the file system has none. */
int volumes__limit(const struct pool *pool, const char *path, int64_t size, struct error *err);

/* volume_service.c. Makes what an empty custom volume has. */
int volumes__fill_empty(struct host *host, const Covey__Internal__V1__VolumeSpec *spec, const char *folder,
                        struct error *err);

/* ---- disk.c: custom volumes that are disks: one file in each, VOLUME_DISK ---- */
#define VOLUME_DISK "rootfs/root.img"
/* Makes the disk in a volume's folder, or makes it larger. */
int disk__resize(const char *folder, int64_t bytes, struct error *err);
int64_t disk__size(const char *folder); /* as who uses it sees it; -1 = unknown */
int64_t disk__used(const char *folder); /* bytes; -1 = unknown */

/* ---- volume_copy.c ---- */
/* File by file into an empty folder, with everything that files have. ids: what the copy's files get; NULL = those of the source.
 * `more`: other content comes after it, so no subvolume is closed to changes. */
int volumes__copy_files(struct host *host, const char *from, const char *to, const struct id_ranges *ids, bool more,
                        struct error *err);

/* ---- rest.c: instances whose volumes are read ---- */
struct rest {
    struct host *host;
    struct instance *one;
    char *mark; /* it was frozen for this */
    bool known;
};
/* Nothing else works on the instance until rest__end. `still`: nor does it run meanwhile; one that runs is frozen. */
int rest__begin(struct host *host, const InstanceSpec *spec, bool still, struct rest *out, struct error *err);
void rest__end(struct rest *rest);

#endif
