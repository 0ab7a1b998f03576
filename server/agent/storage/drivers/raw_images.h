/* Disks that are raw RBD images of their own, which QEMU opens with librbd. docs/design/machines-on-ceph.md has the
 * design. All other code finds such a disk at VOLUME_DISK, like any other. `volume` is the directory of a mounted
 * volume of any driver. Any thread; all functions but the first may block on the network. */
#ifndef COVEY_SERVER_AGENT_STORAGE_DRIVERS_RAW_IMAGES_H
#define COVEY_SERVER_AGENT_STORAGE_DRIVERS_RAW_IMAGES_H

#include "drivers.h"

/* After the fingerprint in the path of an unpacked image with such a disk. */
#define RAW_IMAGE_UNPACKED_SUFFIX ".raw"

/* ---- volumes ---- */

bool raw_image__exists(const char *volume);
/* Whether this member gives new disks of the pool raw images. */
bool raw_image__is_wanted(const struct pool *pool);
/* Whether the pool has a volume of this kind and ID with a raw image, on any member. */
int raw_image__find(const struct pool *pool, size_t kind, const char *id, bool *found, struct error *err);
/* For an unfinished volume: moves its disk into a new raw image. */
int raw_image__create(const struct pool *pool, const char *volume, struct error *err);
/* The same if the driver would do that when the volume is complete. Clones then share the image's data. */
int raw_image__create_early(const struct pool *pool, const char *volume, struct error *err);
/* Instead, for a live move: its empty disk becomes the raw image of the volume `id`, which is of the same kind. The
 * image is deleted with the last volume that has it. */
int raw_image__share(const struct pool *pool, const char *volume, const char *id, struct error *err);
/* Whether the volume `id`, of the same kind and on any member, has the same raw image. */
int raw_image__is_shared(const char *volume, const char *id, bool *shared, struct error *err);

/* ---- machines; in the order of use ---- */

/* Whether QEMU's module for librbd is installed. */
bool raw_image__has_qemu_module(void);
/* Blocklists the machines that have had the image, so that none of their writes can arrive later. With `arrives`, the
 * source of a live move is spared. *lock is the locked stand-in (server/helpers/machine/raw_image.h), which must stay
 * open while the machine has the image; it is -1 after a failure. */
int raw_image__take(const char *volume, bool arrives, int *lock, struct error *err);

struct raw_image_access {
    const char *pool, *image;
    const char *user, *key; /* these allow only this image, and reading its ancestors */
    struct raw_image_monitor {
        const char *host;
        int port;
    } * monitors;
    size_t monitor_count;
    int first_osd_port, last_osd_port;
};
/* The result is in `arena`. */
int raw_image__grant(const char *volume, struct arena *arena, struct raw_image_access *out, struct error *err);
/* After the machine has opened the image, and before its first write: records its client for fencing. */
int raw_image__record_machine(const char *volume, struct error *err);

#endif
