/* Reads a volume that may be in use so that it shows one instant: from a temporary copy, or in place while its writers
 * are paused. Each function calls `use` with a directory that is valid during the call, and only for reading. Any
 * thread; blocks on the disk. */
#ifndef COVEY_SERVER_AGENT_TRANSFER_STABLE_READ_H
#define COVEY_SERVER_AGENT_TRANSFER_STABLE_READ_H

#include "server/agent/system/specs.h"
#include "server/model/unchanged.h"

struct opened_volume;

/* Whether a running instance on this member can write to the volume, which may be of any kind. */
bool stable_read__is_in_use(const struct opened_volume *volume);

/* Uses a temporary copy if the pool clones or the volume is in use. Fails with UNAVAILABLE if an instance may have
 * changed the files meanwhile. */
int volumes__still(struct host *host, const VolumeSpec *spec, int (*use)(void *ud, const char *path, struct error *err),
                   void *ud, struct error *err);
/* For a transfer: the same, but a container's root is read in place while it is frozen. A machine is paused for the
 * whole read only if its pool has no space for a copy. */
int volumes__read_stable(struct host *host, const VolumeSpec *spec,
                         int (*use)(void *ud, const char *path, struct error *err), void *ud, struct error *err);

struct backup_read {
    bool without_freeze;       /* the writers of a file system volume must not be paused */
    bool accepts_inconsistent; /* they are not paused for the whole read */
    bool is_paused;            /* the caller has paused all writers, so the volume is read in place */

    /* The result. */
    const char *consistency; /* see server/model/backups/consistency.h */
    bool in_use;
    bool in_place;                      /* the directory is the volume's own, and not a snapshot or a copy */
    bool shares_inodes;                 /* a snapshot in the pool has the inodes and times of its volume */
    struct unchanged_baseline baseline; /* of the requested volume, from before any temporary copy */
};
/* Like volumes__still(), but reports an inconsistent read instead of failing. An existing directory on NFS is always
 * read while it is in use, because other computers can write to it too. */
int stable_read__for_backup(struct host *host, const VolumeSpec *spec, struct backup_read *backup,
                            int (*use)(void *ud, const char *path, struct error *err), void *ud, struct error *err);

#endif
