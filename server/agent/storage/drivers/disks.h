/* What drivers share whose pools are file systems of their own: tools, loop files, mounts (disks.c), and volumes that each have a file system
 * (own_mount.c). Any thread; everything blocks on the disk. */
#ifndef COVEY_SERVER_HOST_DRIVER_DISKS_H
#define COVEY_SERVER_HOST_DRIVER_DISKS_H

#include "drivers.h"

/* The time limit of disks__run: making a file system may discard a whole disk. */
enum { DISK_TOOL_MS_MAX = 5 * 60 * 1000 };
int disks__run(struct buf *out, struct error *err, const char *const argv[]);
#define RUN(out, err, ...) disks__run(out, err, (const char *const[]){__VA_ARGS__, NULL})

/* What blkid says of one property of a device; "" without it. Caller frees. */
char *disks__property(const char *device, const char *name);
bool disks__is_device(const char *path);
bool disks__mounted(const char *folder); /* whether something is mounted there */
int disks__unmount(const char *folder, struct error *err);

/* ---- the file of a pool without a `source`, in the state directory ---- */
char *loop__path(const struct host *host, const char *pool); /* caller frees */
/* No `source`, or this file, which an earlier call has answered. */
bool loop__is_source(const struct host *host, const PoolSpec *spec);
/* Makes the file if it is not there; `format` (may be NULL) fills it before it has its name. Answers `source` and `size`. */
int loop__make(const struct pool *pool, int (*format)(const char *pool, const char *path, struct error *err),
               struct pool_answer answer[POOL_ANSWER_KEYS], struct error *err);
/* As large as `size` says; *path (caller frees) is the file's. Pools only grow. NULL in *path: nothing to do. */
int loop__grow_file(const struct pool *pool, char **path, struct error *err);
/* The same, for one that has a device. */
int loop__grow(const struct pool *pool, char **device, struct error *err);
char *loop__device(const char *path); /* that shows the file now; NULL: none. Caller frees */
int loop__attach(const char *path, char **device, struct error *err);

/* ---- volumes that each have a file system of their own ---- */
#define OWN_MARK VOLUME_MARKS "disk"   /* in a volume's folder: three lines, device, type, options */
#define CEPH_MARK VOLUME_MARKS "image" /* lines: cluster, user, pool, image, type, options, our name in its lock */
/* It is mounted at `rootfs` in the volume's folder; the folder itself, with its marks and what came with an image, is in the pool's folder. So a volume is
 * renamed together with its mount. A mark in it says what is to be mounted. */
struct own_mount {
    char *device; /* as mount(8) takes it */
    char *type, *options;
};
void own_mount__free(struct own_mount *mount);
/* NOT_FOUND: the volume has no file system of its own. */
int own_mount__read(const char *volume, struct own_mount *out, struct error *err);
/* The mark comes first: so what is made after it can be found and removed, whoever dies. */
int own_mount__write(const char *volume, const struct own_mount *mount, struct error *err);
int own_mount__forget(const char *volume, struct error *err); /* its device is gone */
int own_mount__mount(const struct own_mount *mount, const char *target, struct error *err);
int own_mount__begin(const char *volume, const struct own_mount *mount, struct error *err);
int own_mount__end(const char *volume, struct error *err);
/* Marks and what came with an image, to the folder of a clone. */
int own_mount__copy_rest(const char *from, const char *to, struct error *err);
int64_t own_mount__used(const char *volume); /* bytes; -1 = not known */

/* ---- own_size.c: their file systems ---- */
int64_t own_mount__size(const struct pool *pool,
                        int64_t bytes); /* of a new one: what was asked for, else what the pool gives to all */
int own_mount__format(const char *device, const char *type, struct error *err);
/* Gives a cloned btrfs file system its own UUID. Other file systems can be mounted with that of their origin. */
int own_mount__tell_apart(const struct own_mount *mount, struct error *err);
int64_t own_mount__device_bytes(const char *device); /* 0 = not known */
struct own_device {
    /* The device gets this size; `smaller`: its file system has it already. */
    int (*resize)(const char *volume, const struct own_mount *mount, int64_t bytes, bool smaller, struct error *err);
    int (*begin)(const char *volume, const struct own_mount *mount,
                 struct error *err); /* own_mount__begin, or in its place */
};
/* File system and device get this size. */
int own_mount__fit(const char *volume, const struct own_mount *mount, int64_t bytes, const struct own_device *device,
                   struct error *err);

#endif
