/* The base of a backup is the state of a disk that the backup has read. The pool keeps it, so that the next backup can
 * ask for the changes (docs/design/backups.md). A machine or block volume has at most one, for all targets. Losing it
 * only costs time. Any thread; blocks on the disk or the network.
 *
 * A state is described in JSON, for server/helpers/archive/restic/disk_changes.h. Its "kind" is one of these:
 *
 *   "extents"  "volume", a directory; with "mark", a file in there that must have the state's "id"
 *   "zfs"      "snapshot", and the "inode" and "born_ns" of the disk
 *   "rbd"      "cluster", "user", "image" and its "snapshot"; with "clone", an image that must have no data of its own
 *
 * A base also has the "id" that it was kept with. */
#ifndef COVEY_SERVER_AGENT_STORAGE_BACKUP_BASES_H
#define COVEY_SERVER_AGENT_STORAGE_BACKUP_BASES_H

#include "pools.h"

/* The disk that a backup reads. */
struct backup_disk {
    const struct pool *pool;
    const char *owner; /* the ID of the machine's root volume, or of the block volume */
    const char *view;  /* the directory of its temporary snapshot, or of the volume itself if the pool has none */
};

/* Each of these returns a new reference, or NULL if the pool cannot compare that state. */
json_t *backup_bases__describe_view(const struct backup_disk *disk);
/* `view` is the result of the first function, and may be NULL. */
json_t *backup_bases__describe_base(const struct backup_disk *disk, const json_t *view);
json_t *backup_bases__describe_snapshot(const struct backup_disk *disk, const json_t *view, const char *snapshot);

/* Replaces the base by the view. */
int backup_bases__keep(const struct backup_disk *disk, const json_t *view, const char *id, struct error *err);
/* Removes the bases that no backup has used for long, or all if the pool is almost full. Does that at most hourly, or
 * each minute in a full pool. */
void backup_bases__tidy(struct host *host, const PoolSpec *spec, bool is_full);

#endif
