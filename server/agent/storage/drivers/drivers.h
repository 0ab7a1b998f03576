/* Storage drivers: what differs between file systems, as a struct of functions. pools.c and volumes.c do the rest once for all: names, marks, the way a
 * volume comes into being and goes. A driver is one file and one line of the table (table.c). Any thread; everything blocks on the disk. */
#ifndef COVEY_SERVER_HOST_DRIVERS_H
#define COVEY_SERVER_HOST_DRIVERS_H

#include "server/agent/host_private.h"

enum { POOL_ANSWER_KEYS = 4 };

struct pool { /* for the length of a call */
    struct host *host;
    const PoolSpec *spec;
    const struct storage_driver *driver;
    char *folder; /* where its volumes are; in the state directory, or one that the administrator gave */
};

/* What a driver has decided when it made a pool; values are owned, NULL ends them early. */
struct pool_answer {
    const char *key;
    char *value;
};

/* Volumes that lie in a volume, by their path there, outer ones first. */
struct inner_volumes {
    struct inner_volume {
        char *path;
        bool read_only;
    } * items;
    size_t count;
};
void inner_volumes_free(struct inner_volumes *inner);

struct storage_driver {
    const char *name;
    const char *unbuilt;  /* a reason: the driver is known by name only, and all below is NULL */
    bool cheap_snapshots; /* a clone takes constant time and shares its bytes */
    bool shared;          /* all members see the same volumes */
    bool sized;           /* a volume has room for as much as it was made for, whatever is free in the pool */

    /* Whether this host has what the driver needs. *version (may be NULL): caller frees. */
    int (*usable)(char **version, struct error *err);

    /* Pools. `folder` says where it is, whether it is there or not; the caller frees. `create` makes it a folder that is empty or this pool's from an
     * earlier try. `mount` (NULL: nothing to do) is called when the folder has no mark of the pool, e.g. after a start of the host. `remove` gets a
     * pool without volumes, and one that cannot be mounted any more. */
    char *(*folder)(const struct host *host, const PoolSpec *spec);
    int (*create)(const struct pool *pool, struct pool_answer answer[POOL_ANSWER_KEYS], struct error *err);
    int (*mount)(const struct pool *pool, struct error *err);
    int (*remove)(const struct pool *pool, struct error *err);
    /* NULL: nothing to do. The host goes down, and a pool that was mounted from this device is not any more. */
    int (*leave)(const char *device, struct error *err);
    int (*update)(const struct pool *pool, struct error *err); /* NULL: no key has an effect */
    /* In bytes; NULL: what the file system of its folder says. */
    int (*space)(const struct pool *pool, int64_t *used, int64_t *total, struct error *err);
    bool (*clones)(const struct pool *pool); /* whether volume_clone is of use in this pool; NULL: in all */

    /* Volumes: folders that can be renamed within the folder that they are in. */
    int (*volume_make)(const struct pool *pool, const char *path, int64_t bytes,
                       struct error *err); /* empty, mode 0700; 0 = no size is known */
    int (*volume_clone)(const struct pool *pool, const char *from, const char *to,
                        struct error *err); /* NULL: the files are copied */
    /* All in a clone of `from` may be written, while other content comes into it; then only what may be in `from`. NULL: it is so. */
    int (*volume_open)(const char *from, const char *clone, bool open, struct error *err);
    bool (*volume_needs_rest)(const char *path); /* NULL: never; its instance must not run during a clone */
    /* Absent is fine. DEADLINE_EXCEEDED: call it again; UNIMPLEMENTED: made by another driver. */
    int (*volume_remove)(struct host *host, const char *path, struct error *err);
    int (*volume_resize)(const char *path, int64_t bytes,
                         struct error *err);  /* 0 = no limit. UNIMPLEMENTED: no quota here */
    int64_t (*volume_used)(const char *path); /* bytes; -1 = not known without reading all of it */

    /* Volumes of pools that all members see; all NULL elsewhere. A member has a volume from volume_find to volume_release, and no other one has it then. */
    int (*volume_share)(const struct pool *pool, const char *volume, const char *path,
                        struct error *err); /* `volume` is about to be the one at `path`, for all members */
    /* Undoes volume_share when `volume` did not become the volume at `path`. */
    int (*volume_unshare)(const struct pool *pool, const char *volume, const char *path, struct error *err);
    int (*volume_forget)(const char *path, struct error *err); /* it is to be removed: no member finds it any more */
    /* Brings what another member, or this one before its host started, has made; there may be none. */
    int (*volume_find)(const struct pool *pool, const char *path, struct error *err);
    int (*volume_keep)(const char *path, struct error *err); /* what is beside `rootfs` has changed */
    int (*volume_release)(const struct pool *pool, const char *path, struct error *err);
    /* All members clone the unpacked image at `path`, which is no folder and which volume_share has made. */
    int (*image_there)(const struct pool *pool, const char *path, bool *there, struct error *err);

    /* Streams from one pool of this driver to another. All NULL: files travel. What is sent is a copy that nobody changes, without volumes in it, whose name
     * comes with it; `before` (may be NULL) was sent there earlier and is related. Both ends block on their pipe. */
    int (*stream_still)(const char *path, const char *to, struct error *err);
    bool (*stream_related)(const char *a, const char *b);
    int (*stream_send)(const char *still, const char *before, int pipe, struct error *err);
    int (*stream_receive)(const char *folder, int pipe, struct error *err); /* into this empty volume */

    /* Volumes in volumes. All NULL: there are none. One is made of `from` (NULL: empty) where nothing or an empty folder is. */
    int (*inner_list)(const char *volume, struct inner_volumes *out, struct error *err);
    int (*inner_make)(const char *volume, const char *path, const char *from, struct error *err);
    int (*inner_lock)(const char *volume, const char *path, bool read_only, struct error *err);
};

extern const struct storage_driver driver_dir, driver_btrfs, driver_lvm, driver_zfs, driver_ceph;

/* The driver of that name; NULL for unknown ones and those that are not built. */
const struct storage_driver *driver__find(const char *name, struct error *err);
/* A volume of any driver: for folders of which only the place is known. */
int driver__remove_volume(struct host *host, const char *path, struct error *err);
int driver__forget_volume(const char *path, struct error *err);
int driver__keep_volume(const char *path, struct error *err);

/* ---- pools.c ---- */
/* A pool that is there: mounted, and marked as this one. pool__close frees, whatever is returned. */
int pool__open(struct host *host, const PoolSpec *spec, struct pool *out, struct error *err);
void pool__close(struct pool *pool);
int pool__there(const struct pool *pool, struct error *err); /* again, before something is made in it */
bool pool__clones(const struct pool *pool);                  /* whether copies within it are clones */

/* ---- folders.c: what drivers share ---- */
char *folder__own(const struct host *host, const char *pool); /* a pool's place in the state directory; caller frees */
char *folder__given(const struct host *host,
                    const PoolSpec *spec); /* its `source` without last slashes, else folder__own */
/* A source that the administrator gave: an existing folder outside of the state directory. */
int folder__check_given(const struct host *host, const char *path, struct error *err);
/* Mounts the volumes of a pool that have file systems of their own (own_mount.c), where they are not; one that fails is logged and left. */
void own_mount__begin_all(const char *pool);
int own_mount__end_all(const char *pool, struct error *err);
int folder__remove(struct host *host, const char *path, struct error *err); /* with all that is in it, for a while */

#endif
