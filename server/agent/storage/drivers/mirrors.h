/* Pools on two mirrored disks. Any thread; every function may block on the disks. */
#ifndef COVEY_SERVER_AGENT_STORAGE_DRIVERS_MIRRORS_H
#define COVEY_SERVER_AGENT_STORAGE_DRIVERS_MIRRORS_H

#include "drivers.h"
#include "server/model/storage/mirror_source.h"

/* Parses the source, and checks that it names two different block devices of this host. */
int mirror_find_disks(const char *source, struct mirror_source *out, struct error *err);

/* ---- btrfs_mirror.c ---- */

/* Formats the disks, which must be empty, unless an earlier attempt has made them this pool's mirror. */
int btrfs_mirror_format(const char *pool, const struct mirror_source *mirror, struct error *err);
/* Mounts the btrfs with this UUID at the pool's directory, from those of its disks that are present and up to date.
 * Returns NOT_FOUND if there is none. */
int btrfs_mount_disks(const struct pool *pool, const char *uuid, const char *options, struct error *err);

enum { FILE_SYSTEM_ID_SIZE = 37 };
/* Fills `uuid` for an open directory of a btrfs, and returns the highest ID of its devices. Returns 0 with errno after
 * a failure. */
uint64_t btrfs_identify(int directory, char uuid[FILE_SYSTEM_ID_SIZE]);
/* Whether the mounted file system has opened its device `id`, whose path BTRFS_IOC_DEV_INFO has returned. */
bool btrfs_uses_device(int directory, uint64_t id, const char *path);

/* The space of a btrfs on two mirrored disks, for one copy of the data. */
struct btrfs_mirror_space {
    int64_t disk_bytes;        /* of the smallest disk that is present */
    int64_t unallocated_bytes; /* the least that such a disk has outside its chunks */
    int64_t used_bytes, available_bytes;
    bool is_degraded; /* a disk is missing, or some data has one copy */
};
/* Takes an open directory. Returns false for any other file system. Reads no disk. */
bool btrfs_mirror_read_space(int directory, struct btrfs_mirror_space *out);
/* The `space` of the btrfs driver. */
int btrfs_measure_space(const struct pool *pool, int64_t *used, int64_t *total, struct error *err);

#endif
