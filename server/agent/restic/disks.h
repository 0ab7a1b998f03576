/* The steps of a backup that let it read only the changed parts of a disk: it passes the pool's states to the helper,
 * and keeps a base for the next one (server/agent/storage/backup_bases.h). Any thread; blocks. */
#ifndef COVEY_SERVER_AGENT_RESTIC_DISKS_H
#define COVEY_SERVER_AGENT_RESTIC_DISKS_H

#include "records.h"
#include "server/agent/storage/backup_bases.h"

enum { RESTIC_DISK_ID_BYTES = 12 };

struct restic_disks {
    struct pool pool;
    struct backup_disk disk;
    json_t *view;                          /* NULL if the pool cannot keep a base */
    char id[2 * RESTIC_DISK_ID_BYTES + 1]; /* of the disk's state in this backup */
};

/* Adds to `in`, the input of `restic-backup`. `owner` is the ID of the volume, or "" if the backup stores no segments.
 * Needs restic_disks__end(). */
void restic_disks__begin(struct host *host, const struct restic_saving *saving, const char *owner, json_t *in,
                         struct restic_disks *out);
/* `saved` is the helper's output, or NULL after a failure. */
void restic_disks__end(struct restic_disks *disks, const json_t *saved);

#endif
