/* What the files of the ceph driver share: pools (ceph_pool.c), images (ceph_image.c), volumes (ceph.c) and their
 * marks (ceph_mark.c), and images that no member has (ceph_unpacked.c).
 *
 * All members see a pool's images. Which image is which volume stands in the pool's directory: the metadata of an image of that name, by the volumes'
 * places (`containers/ID`). A member maps an image while it has the volume, and holds a lock on it for that time.
 *
 * A member that is dead for sure is shut out: the directory says that its name in locks is gone, so others break them when they need an image, after what it has
 * mapped cannot write any more. When it comes back it takes another name, and what it has mounted under the former one is nothing.
 *
 * An unpacked image is nobody's: it has no entry there, no device and no lock. Its name tells what it is, and all members clone it. Who needs it first unpacks
 * it under a name that means nothing, and gives it its own when it is whole: of two members at once, or one that dies meanwhile, nothing but a whole one is
 * ever found. */
#ifndef COVEY_SERVER_HOST_CEPH_H
#define COVEY_SERVER_HOST_CEPH_H

#include "disks.h"

#define CEPH_DIRECTORY "covey-volumes"
#define CEPH_GONE "gone."     /* of a name in locks, in the directory */
#define CEPH_MADE "covey-"    /* prefix of all that we make */
#define CEPH_FORMER "zombie_" /* prefix of images that are kept for their clones only */
#define CEPH_UNPACKED                                                                                                  \
    "covey-image-" /* and of unpacked images; the fingerprint's first 40 digits and the file system follow */

enum { CEPH_NAME_BYTES = 64 };

struct ceph_image {
    char cluster[CEPH_NAME_BYTES], user[CEPH_NAME_BYTES], pool[CEPH_NAME_BYTES], name[CEPH_NAME_BYTES];
    char path[2 * CEPH_NAME_BYTES]; /* POOL/NAME */
};

struct ceph_disk {
    struct ceph_image image;
    struct own_mount mount;      /* device NULL: it is not known yet */
    char owner[CEPH_NAME_BYTES]; /* what this member was called when it was mounted; "" = unknown */
};

/* ---- ceph_image.c ---- */
/* Runs `rbd` or `ceph` for the image's cluster. */
int ceph__run(const struct ceph_image *at, const char *program, struct buf *out, struct error *err,
              const char *const argv[]);
#define RBD(at, out, err, ...) ceph__run(at, "rbd", out, err, (const char *const[]){__VA_ARGS__, NULL})
#define CEPH(at, out, err, ...) ceph__run(at, "ceph", out, err, (const char *const[]){__VA_ARGS__, NULL})
/* The same for one that answers in JSON; NULL after an error. The caller's. */
json_t *ceph__ask(const struct ceph_image *at, const char *program, struct error *err, const char *const argv[]);
#define ASK(at, program, err, ...)                                                                                     \
    ceph__ask(at, program, err, (const char *const[]){__VA_ARGS__, "--format", "json", NULL})

void ceph__name(struct ceph_image *image, const char *name); /* another image of the same pool */
int ceph__exists(const struct ceph_image *image, bool *exists, struct error *err);

json_t *ceph__directory(const struct ceph_image *at, struct error *err); /* the caller's */
/* value NULL: the entry goes. */
int ceph__directory_set(const struct ceph_image *at, const char *key, const char *value, struct error *err);
/* Which entry names the image; NULL: it is no volume. */
const char *ceph__volume_of(json_t *entries, const struct ceph_image *image);

/* What this host calls itself in locks and directories. */
int ceph__host(const struct host *host, char id[CEPH_NAME_BYTES], struct error *err);
/* It was found to be gone: another one. */
int ceph__rename_host(const struct host *host, const char *gone, struct error *err);
/* Whether the lock is of a member that is gone; then it is broken. */
int ceph__break_lock(const struct ceph_image *image, const json_t *lock, bool *broken, struct error *err);
/* The image has a device here, and no other member gets one. FAILED_PRECONDITION when another one has it. `fresh`: nobody has had it yet. */
int ceph__map(const struct host *host, const struct ceph_image *image, bool fresh, char **device, struct error *err);
/* device NULL: it is looked for; there may be none. owner: what this host was called when it was mapped; "" = as now. */
int ceph__unmap(const struct host *host, const struct ceph_image *image, const char *device, const char *owner,
                struct error *err);
/* One that has clones is kept for these, and goes with the last one. */
int ceph__remove_image(const struct ceph_image *image, struct error *err);

/* Copies the data that a clone shares with its ancestors, so that it has none. */
int ceph__flatten(const struct ceph_image *image, struct error *err);

/* ---- ceph_clone.c ---- */
enum ceph_origin { CEPH_ORIGIN_UNPACKED, CEPH_ORIGIN_SNAPSHOT, CEPH_ORIGIN_VOLUME };
/* Creates `to` as a clone of `from`, or as a full copy if the kernel could not map one of them otherwise. */
int ceph__clone(const struct pool *pool, const struct ceph_image *from, enum ceph_origin kind,
                const struct ceph_image *to, struct error *err);
/* Removes the RBD snapshot `name` after its clone was removed or flattened, unless other clones share it. */
int ceph__release_snapshot(const struct ceph_image *image, const char *name, struct error *err);

/* ---- ceph_mark.c ---- */
/* NOT_FOUND: no volume of this driver. The caller frees out->mount. */
int ceph__read_mark(const char *volume, struct ceph_disk *out, struct error *err);
int ceph__write_mark(const struct host *host, const char *volume, const struct ceph_disk *disk, struct error *err);
void ceph__name_new(struct ceph_disk *disk); /* a name that no image has had */
/* Nobody finds it by its name any more when this returns; its bytes are freed in the background. */
int ceph__remove_later(const struct pool *pool, const struct ceph_image *image, struct error *err);

/* ---- ceph_unpacked.c; path: images/FINGERPRINT in the pool ---- */
struct ceph_image ceph__unpacked(const struct pool *pool, const char *path, const char *file_system);
int ceph__unpacked_there(const struct pool *pool, const char *path, bool *there, struct error *err);
/* `made` is whole, and nobody has it: it becomes the one at `path`, unless another member was faster. */
int ceph__publish(const struct ceph_image *made, const struct ceph_image *as, struct error *err);
int ceph__unpacked_remove(const struct pool *pool, const char *fingerprint, struct error *err); /* for all members */
int ceph__unpacked_remove_all(const struct ceph_image *at, struct error *err);                  /* the pool goes */
/* What was half made or half removed when a member died that is gone: its locks are broken, and it is removed in the background. */
int ceph__remove_left(const struct pool *pool, struct error *err);

/* ---- ceph.c ---- */
/* What is here of the time before this member was shut out goes: its devices must not be taken for those that come. */
void ceph__drop_stale(const struct pool *pool);

/* ---- ceph_pool.c ---- */
struct ceph_image ceph__place(const PoolSpec *spec); /* its cluster, user and pool; no name */
char *ceph__file_system(const PoolSpec *spec);       /* of new volumes */
int ceph__usable(char **version, struct error *err);
/* To be called before a volume is used: whether this member was shut out shows within a moment that is shorter than any silence for which members are. */
int ceph__present(const struct pool *pool, struct error *err);
int ceph__update(const struct pool *pool, struct error *err);
int ceph__create(const struct pool *pool, struct pool_answer answer[POOL_ANSWER_KEYS], struct error *err);
int ceph__remove(const struct pool *pool, struct error *err);
int ceph__space(const struct pool *pool, int64_t *used, int64_t *total, struct error *err);

#endif
