/* Functions shared by the files of the ceph driver.
 *
 * All members see a pool's RBD images. The pool's *directory* says which image is which volume. It is the metadata of
 * the image CEPH_DIRECTORY, with volume paths such as `containers/ID` as keys. While a member holds a volume, it maps
 * the image and holds a lock on it. It unlocks custom volumes and snapshots that it no longer uses.
 *
 * A member that is known to be dead is *fenced*: the directory marks its lock name as gone. A member that needs one of
 * its images then blocklists its client and breaks the lock (ceph_fence.c). If the fenced member returns, it takes a
 * new lock name and discards the mounts that it made under the old one.
 *
 * An unpacked image belongs to no member: it has no directory entry, device or lock. Its name identifies it, and all
 * members clone it. The first member that needs it unpacks it under a random name and renames it when it is complete.
 * So only a complete image can be found, even if two members unpack it at once or one of them dies.
 *
 * The disk of a machine or a block volume may be a second, *raw* image (raw_images.h). */
#ifndef COVEY_STORAGE_CEPH_H
#define COVEY_STORAGE_CEPH_H

#include "disks.h"
#include "server/agent/system/specs.h"
#include <jansson.h>

#define CEPH_DIRECTORY "covey-volumes"
#define CEPH_GONE "gone."     /* prefix of a fenced lock name in the directory */
#define CEPH_OFF "off."       /* likewise, if an administrator has confirmed that its host is off */
#define CEPH_MADE "covey-"    /* prefix of all images that covey creates */
#define CEPH_FORMER "zombie_" /* prefix of deleted images that are kept for their clones */
/* The prefix of unpacked images. The first 40 digits of the fingerprint and the file system type follow. */
#define CEPH_UNPACKED "covey-image-"
#define CEPH_RAW "-raw" /* suffix of raw images */
#define CEPH_RAW_HELPER "covey-rbd"
#define CEPH_BLOCKLIST_S "2592000" /* longer than a host can have pending writes */

enum { CEPH_NAME_BYTES = 64 };

struct ceph_image {
    char cluster[CEPH_NAME_BYTES], user[CEPH_NAME_BYTES], pool[CEPH_NAME_BYTES], name[CEPH_NAME_BYTES];
    char path[2 * CEPH_NAME_BYTES]; /* POOL/NAME */
};

struct ceph_disk {
    struct ceph_image image;
    struct own_mount mount;      /* its device is NULL until it is known */
    char owner[CEPH_NAME_BYTES]; /* this member's lock name at mount time, or "" if unknown */
    char raw[CEPH_NAME_BYTES];   /* the name of its raw image, or "" */
    bool wants_raw;              /* it is unfinished, and its disk is a file until then */
};

/* ---- ceph_image.c ---- */
/* Runs `rbd` or `ceph` for the image's cluster. */
int ceph__run(const struct ceph_image *at, const char *program, struct buf *out, struct error *err,
              const char *const argv[]);
#define RBD(at, out, err, ...) ceph__run(at, "rbd", out, err, (const char *const[]){__VA_ARGS__, NULL})
#define CEPH(at, out, err, ...) ceph__run(at, "ceph", out, err, (const char *const[]){__VA_ARGS__, NULL})
/* The same for a command that prints JSON. Returns a new reference, or NULL with an error. */
json_t *ceph__query(const struct ceph_image *at, const char *program, struct error *err, const char *const argv[]);
#define QUERY(at, program, err, ...)                                                                                   \
    ceph__query(at, program, err, (const char *const[]){__VA_ARGS__, "--format", "json", NULL})

void ceph__name(struct ceph_image *image, const char *name); /* makes it name another image of the same pool */
int ceph__exists(const struct ceph_image *image, bool *exists, struct error *err);
/* The features of a new image or clone. */
const char *ceph__features(const struct pool *pool, const struct ceph_image *image);
int ceph__create_image(const struct pool *pool, const struct ceph_image *image, int64_t bytes, struct error *err);

json_t *ceph__directory(const struct ceph_image *at, struct error *err); /* returns a new reference */
/* Returns the key of the volume at `path`, such as `containers/ID`. */
const char *ceph__directory_key(const char *path);
/* A NULL value removes the entry. */
int ceph__directory_set(const struct ceph_image *at, const char *key, const char *value, struct error *err);
/* Returns the key of the entry that names the image, or NULL if the image is not a volume. */
const char *ceph__volume_of(json_t *entries, const struct ceph_image *image);

/* Gets this host's name in locks and directories. */
int ceph__host(const struct host *host, char id[CEPH_NAME_BYTES], struct error *err);
/* Replaces this host's lock name if it is still `gone`, which has been fenced. */
int ceph__rename_host(const struct host *host, const char *gone, struct error *err);
/* Locks and maps the image. Returns FAILED_PRECONDITION if another member holds it. `fresh` means that the image is
 * new, so it cannot be locked or mapped yet. */
int ceph__map(const struct host *host, const struct ceph_image *image, bool fresh, char **device, struct error *err);
bool ceph__device_is_mounted(const char *device);
/* Unmaps and unlocks the image. If `device` is NULL, it is looked up and may not exist. `owner` is this host's lock
 * name at mapping time, or "" for the current one. Returns FAILED_PRECONDITION while the device is mounted. */
int ceph__unmap(const struct host *host, const struct ceph_image *image, const char *device, const char *owner,
                struct error *err);
/* ceph__unmap() for a volume, whose raw image may have had writers. */
int ceph__unlock(const struct host *host, const struct ceph_disk *disk, const char *device, struct error *err);
/* Only unmaps the device. */
int ceph__unmap_device(const struct ceph_image *image, const char *device, struct error *err);
/* An image that has clones is kept until the last of them is removed. */
int ceph__remove_image(const struct ceph_image *image, struct error *err);

/* Copies the data that a clone shares with its ancestors, so that it has none. */
int ceph__flatten(const struct ceph_image *image, struct error *err);

/* ---- ceph_fence.c; `holder` is a lock name ---- */
/* Appends " ADDRESS" for each watcher on the host of the address `beside`, or with NULL for all. */
int ceph__add_watchers(const struct ceph_image *image, const char *beside, struct buf *out, struct error *err);
/* Before taking a lock: records that no client writes under it yet. */
int ceph__announce_lock(const struct ceph_image *image, const char *holder, struct error *err);
/* Records the client behind `device`, or with NULL that there is none. ABORTED if `holder` has no lock. */
int ceph__record_client(const struct ceph_image *image, const char *holder, const char *device, struct error *err);
/* After the record and before the first write. A member that is fenced later is sure to have its record read. */
int ceph__check_unfenced(const struct ceph_image *image, const char *holder, struct error *err);
/* Breaks the lock if its holder has been fenced, and sets *broken. Fails if its client may still write. */
int ceph__break_lock(const struct ceph_image *image, const json_t *lock, bool *broken, struct error *err);

/* ---- ceph_clone.c ---- */
enum ceph_origin { CEPH_ORIGIN_UNPACKED, CEPH_ORIGIN_SNAPSHOT, CEPH_ORIGIN_VOLUME };
/* Creates `to` as a clone of `from`, or as a full copy if the kernel could not map one of them otherwise. */
int ceph__clone(const struct pool *pool, const struct ceph_image *from, enum ceph_origin kind,
                const struct ceph_image *to, struct error *err);
/* Removes the RBD snapshot `name` after its clone was removed or flattened, unless other clones share it, or
 * it is the base of a backup. */
int ceph__release_snapshot(const struct ceph_image *image, const char *name, struct error *err);

/* ---- ceph_mount.c ---- */
bool ceph__is_mounted(const char *path);
/* Mounts `rootfs` in the volume's directory. `with_metadata` also restores the files beside it. */
int ceph__mount(const char *volume, const struct ceph_disk *disk, bool with_metadata, struct error *err);
/* The device stays mapped if it is also mounted elsewhere, which happens when a volume is created twice concurrently.
 */
int ceph__unmount(const struct host *host, const char *volume, const struct ceph_disk *disk, struct error *err);
int ceph__sync(const char *volume, struct error *err);
int ceph__find_mounted_device(const char *volume, struct ceph_disk *disk, struct error *err);
/* Copies the files beside `rootfs` into the volume's file system. */
int ceph__save_metadata(const char *volume, struct ceph_disk *disk, struct error *err);

/* ---- ceph_mark.c ---- */
/* Returns NOT_FOUND if the volume does not belong to this driver. The caller frees out->mount. */
int ceph__read_mark(const char *volume, struct ceph_disk *out, struct error *err);
int ceph__write_mark(const struct host *host, const char *volume, const struct ceph_disk *disk, struct error *err);
/* The same for a marker that has been read, which keeps its owner. */
int ceph__update_mark(const char *volume, const struct ceph_disk *disk, struct error *err);
void ceph__name_new(struct ceph_disk *disk); /* gives the image a new random name */
/* Renames the image immediately, and frees its data in the background. */
int ceph__remove_later(const struct pool *pool, const struct ceph_image *image, struct error *err);

/* ---- ceph_raw.c ---- */
struct ceph_image ceph__raw_of(const struct ceph_disk *disk);
bool ceph__is_raw(const struct ceph_image *image);
void ceph__name_raw(struct ceph_disk *disk); /* after the volume's own image */
/* Like ceph__read_mark(), without `mount`. NOT_FOUND also if the volume has no raw image. */
int ceph__read_raw_mark(const char *volume, struct ceph_disk *out, struct error *err);
/* Copies the name of the raw image from a volume's value in the directory, which may be NULL, or else "". */
void ceph__raw_in_entry(const char *entry, char out[CEPH_NAME_BYTES]);
/* The driver's volume_prepare_disk. Many programs create disks, so a new one is a file until the second call. */
int ceph__plan_raw(const struct pool *pool, const char *volume, struct error *err);
int ceph__complete_raw(const struct pool *pool, const char *volume, struct ceph_disk *disk, struct error *err);
/* These keep an image that a volume still has. */
int ceph__remove_raw(const struct ceph_disk *disk, struct error *err);
int ceph__remove_abandoned_raw(const struct pool *pool, const struct ceph_image *raw, json_t *entries,
                               struct error *err);

/* ---- ceph_raw_access.c ---- */
/* QEMU can write its image's header. Fails if `info`, from `rbd info`, names the objects of another image. */
int ceph__check_objects(const struct ceph_image *raw, const json_t *info, struct error *err);

/* ---- ceph_raw_file.c ---- */
struct stat;
/* Whether this member can mount raw images. Otherwise, this sets a health condition. */
bool ceph__check_helper(void);
/* The driver's tick: runs that check in the background until it has passed, on a host that has used Ceph. */
void ceph__follow_helper(struct host *host);
/* Whether the volume is mounted and has a raw image, but that is not at VOLUME_DISK. The second function repairs that.
 */
bool ceph__lacks_raw_file(const char *volume);
int ceph__mount_raw(const char *volume, struct error *err);
/* own_mount__end() for this driver. FAILED_PRECONDITION while a machine has the raw image. */
int ceph__end_mount(const char *volume, struct error *err);
/* Moves the data of `file`, which has become the stand-in, into the new image. */
int ceph__fill_raw(const struct host *host, const char *volume, int file, const struct stat *before, struct error *err);
/* Fails if a write to the file was lost. */
int ceph__flush_raw(const char *volume, struct error *err);
/* ceph__clone() for both images of the volume. */
int ceph__clone_with_raw(const struct pool *pool, const char *volume, const struct ceph_disk *from,
                         enum ceph_origin kind, const struct ceph_disk *to, struct error *err);
/* See raw_image__take(). */
int ceph__lock_raw(const char *volume, int *lock, struct error *err);

/* ---- ceph_writers.c ---- */
#define CEPH_WRITER "writer." /* prefix of a record in the directory */
#define CEPH_WRITER_MACHINE "machine"
#define CEPH_WRITER_FILE "file"
/* Selects records. NULL matches all. */
struct writer_filter {
    const char *raw, *volume, *other_than; /* names of images; the last is that of a volume too */
    const char *holder, *kind;
    bool is_fenced; /* otherwise a `holder` is this member, whose writers have exited */
};
char *ceph__writer_record(const struct ceph_disk *disk, const char *kind); /* the caller frees it */
/* Blocklist the selected clients, and remove their records. `entries` is a result of ceph__directory(). */
int ceph__evict_listed(const struct ceph_image *at, json_t *entries, const struct writer_filter *filter,
                       struct error *err);
int ceph__evict_writers(const struct ceph_image *at, const struct writer_filter *filter, struct error *err);
/* The same for this member's clients of the volume. Does nothing if that has no raw image. `host` is
 * needed only if `disk` has no owner. */
int ceph__evict_own_writers(const struct host *host, const struct ceph_disk *disk, const char *kind, struct error *err);

/* ---- ceph_unpacked.c; `path` is images/FINGERPRINT in the pool's directory ---- */
/* Sets `image` and `raw`. */
void ceph__unpacked(const struct pool *pool, const char *path, const char *file_system, struct ceph_disk *out);
int ceph__unpacked_exists(const struct pool *pool, const char *path, bool *exists, struct error *err);
int ceph__unpacked_list(const struct pool *pool, json_t *ids, struct error *err);
/* Renames the complete and unmapped images of `made`. If another member was faster, removes them instead. */
int ceph__publish(const struct pool *pool, const struct ceph_disk *made, const char *path, struct error *err);
int ceph__unpacked_remove(const struct pool *pool, const char *fingerprint, struct error *err); /* for all members */
/* when the pool is deleted */
int ceph__unpacked_remove_all(const struct ceph_image *at, struct error *err);
/* Breaks the locks of images that a fenced member was creating or removing, and removes them in the background. */
int ceph__remove_abandoned(const struct pool *pool, struct error *err);

/* ---- ceph.c ---- */
/* Discards the mounts from before this member was fenced, so that their devices are not mistaken for new ones. */
void ceph__drop_stale(const struct pool *pool);

/* ---- ceph_pool.c ---- */
struct ceph_image ceph__locate(const PoolSpec *spec); /* the pool's cluster, user and OSD pool, without an image name */
char *ceph__file_system(const PoolSpec *spec);        /* for new volumes */
int ceph__usable(char **version, struct error *err);
/* Call this before using a volume. It detects that this member was fenced, within less time than the shortest silence
 * that leads to fencing. */
int ceph__present(const struct pool *pool, struct error *err);
int ceph__update(const struct pool *pool, struct error *err);
int ceph__create(const struct pool *pool, struct pool_answer answer[POOL_ANSWER_KEYS], struct error *err);
int ceph__remove(const struct pool *pool, struct error *err);
int ceph__space(const struct pool *pool, int64_t *used, int64_t *total, struct error *err);

#endif
