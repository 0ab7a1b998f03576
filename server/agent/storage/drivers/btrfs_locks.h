/* Receives streams into volumes whose files have the flags i or a of chattr (FILE_FLAGS_LOCKS). Any thread; blocks. */
#ifndef COVEY_SERVER_AGENT_STORAGE_DRIVERS_BTRFS_LOCKS_H
#define COVEY_SERVER_AGENT_STORAGE_DRIVERS_BTRFS_LOCKS_H

#include "proto/core/core.h"

/* btrfs__receive() that can also change and remove the locked files of the stream's base. They stay locked. */
int btrfs__receive_unlocking(const char *folder, int pipe, struct error *err);
/* Must follow each change that locks a file in a received snapshot. */
void btrfs__note_lock(int snapshot);

/* ---- btrfs_flags.c ---- */

struct locked_inode {
    uint64_t number, generation;
    unsigned flags;
};
struct locked_inodes {
    struct locked_inode *items; /* the caller frees them, after a failure too */
    size_t count;
};
/* Reads all metadata of the subvolume. */
int btrfs__find_locks(int snapshot, struct locked_inodes *out, struct error *err);
/* Locks or unlocks those of the inodes that the writable subvolume still has. */
int btrfs__apply_locks(int snapshot, const struct locked_inodes *inodes, bool locked, struct error *err);

#endif
