/* Code for drivers whose pools are separate file systems: tools, loop files and mounts (disks.c), and volumes that each
 * have their own file system (own_mount.c, own_size.c). Any thread; every function may block on the disk. */
#ifndef COVEY_SERVER_AGENT_STORAGE_DRIVERS_DISKS_H
#define COVEY_SERVER_AGENT_STORAGE_DRIVERS_DISKS_H

#include "drivers.h"
#include "server/agent/system/specs.h"
#include "server/model/instances/id_ranges.h"

/* The time limit of disks__run. Creating a file system may discard a whole disk. */
enum { DISK_TOOL_MS_MAX = 5 * 60 * 1000 };
int disks__run(struct buf *out, struct error *err, const char *const argv[]);
#define RUN(out, err, ...) disks__run(out, err, (const char *const[]){__VA_ARGS__, NULL})

/* Returns a device's property as blkid reports it, or "". The caller frees it. */
char *disks__property(const char *device, const char *name);
/* Makes the UUID of the device's file system the pool's source, because the names of devices can change. */
int disks__answer_uuid(const char *device, struct pool_answer answer[POOL_ANSWER_KEYS], struct error *err);
/* Returns NOT_FOUND for a pool whose `kind` of storage ("file", "device" …) called `name` does not exist. */
int disks__missing(const struct pool *pool, const char *kind, const char *name, struct error *err);
bool disks__is_device(const char *path);
bool disks__mounted(const char *folder); /* whether it is a mount point */
int disks__unmount(const char *folder, struct error *err);

/* ---- the loop file of a pool without `source`, in the state directory ---- */
char *loop__path(const struct host *host, const char *pool); /* the caller frees it */
/* Whether `source` is unset or names this file, as it does once the pool has been created. */
bool loop__is_source(const struct host *host, const PoolSpec *spec);
/* Creates the file unless it exists. `format` (optional) fills it before it gets its name. Sets `source` and `size` in
 * `answer`. */
int loop__make(const struct pool *pool, int (*format)(const char *pool, const char *path, struct error *err),
               struct pool_answer answer[POOL_ANSWER_KEYS], struct error *err);
/* Grows the file to `size`; pools cannot shrink. *path is the file, which the caller frees, or NULL if `size` is unset.
 */
int loop__grow_file(const struct pool *pool, char **path, struct error *err);
/* The same for a file that is attached to a loop device. */
int loop__grow(const struct pool *pool, char **device, struct error *err);
int loop__remove_file(const struct pool *pool, struct error *err);

/* ---- loop_devices.c: they use direct I/O where the host supports that ---- */
char *loop__device(const char *path); /* the attached loop device, or NULL; the caller frees it */
int loop__attach(const char *path, char **device, struct error *err);
/* Mounts the loop file at the pool's directory. Its file system must have sectors of at least 4 KiB. */
int loop__mount(const struct pool *pool, const char *type, const char *options, struct error *err);

/* ---- volumes that each have a file system of their own ---- */
/* Marker file in a volume's directory, with three lines: device, type and options. */
#define OWN_MARK VOLUME_MARKS "disk"
/* Marker file with these lines: cluster, user, pool, image, type, options, and this member's lock name. */
#define CEPH_MARK VOLUME_MARKS "image"
/* Empty marker file in the directory of a shared volume that this member has unlocked. */
#define VOLUME_UNLOCKED VOLUME_MARKS "unlocked"
/* The file system is mounted at `rootfs` in the volume's directory. That directory, with its markers and the image's
 * metadata, is in the pool's directory, so a volume is renamed together with its mount. OWN_MARK says what to mount. */
struct own_mount {
    char *device; /* as mount(8) takes it */
    char *type, *options;
};
void own_mount__free(struct own_mount *mount);
/* Returns NOT_FOUND if the volume has no file system of its own. */
int own_mount__read(const char *volume, struct own_mount *out, struct error *err);
/* Write the marker before creating the device, so that the device can be found and removed after a crash. */
int own_mount__write(const char *volume, const struct own_mount *mount, struct error *err);
int own_mount__forget(const char *volume, struct error *err); /* removes the marker, after the device */
int own_mount__mount(const struct own_mount *mount, const char *target, struct error *err);
int own_mount__begin(const char *volume, const struct own_mount *mount, struct error *err);
/* A driver's `volume_mount`. `begin` is own_mount__begin or a replacement. */
int own_mount__ensure(const char *volume,
                      int (*begin)(const char *volume, const struct own_mount *mount, struct error *err),
                      struct error *err);
/* Turns the error of a failed mount into the one for clients, and returns VOLUME_UNMOUNTED. */
int own_mount__failed(const char *volume, struct error *err);
int own_mount__end(const char *volume, struct error *err);
/* Copies the files beside `rootfs`, except the two markers above, to the directory of a clone. */
int own_mount__copy_metadata(const char *from, const char *to, struct error *err);
int64_t own_mount__used(const char *volume); /* bytes, or -1 if unknown */

/* ---- own_size.c: their file systems ---- */
int64_t own_mount__size(const struct pool *pool,
                        int64_t bytes); /* `bytes` if it is set, or else the pool's default size */
int own_mount__format(const char *device, const char *type, struct error *err);
/* Gives a cloned btrfs file system its own UUID. Other file systems can be mounted with that of their origin. */
int own_mount__renew_uuid(const struct own_mount *mount, struct error *err);
int64_t own_mount__device_bytes(const char *device); /* 0 if unknown */
struct own_device {
    /* Resizes the device. With `smaller`, the file system has already been shrunk. */
    int (*resize)(const char *volume, const struct own_mount *mount, int64_t bytes, bool smaller, struct error *err);
    int (*begin)(const char *volume, const struct own_mount *mount,
                 struct error *err); /* own_mount__begin or a replacement */
};
/* Fails if the file system cannot shrink to that size, or cannot while it is in use. Changes nothing. */
int own_mount__check_fit(const struct own_mount *mount, int64_t bytes, bool in_use, struct error *err);
/* Resizes both the file system and the device. */
int own_mount__fit(const char *volume, const struct own_mount *mount, int64_t bytes, const struct own_device *device,
                   struct error *err);

#endif
