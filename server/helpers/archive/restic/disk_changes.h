/* Finds the segments in which two states of a disk may differ, from the pool's own records. A state is described in
 * JSON, as server/agent/storage/backup_bases.h returns it. Blocks, but reads only the changed data at most. */
#ifndef COVEY_HELPERS_ARCHIVE_DISK_CHANGES_H
#define COVEY_HELPERS_ARCHIVE_DISK_CHANGES_H

#include "restic.h"

struct disk_changes {
    bool *differs; /* for each segment */
    size_t count;
    uint64_t bytes; /* ZFS also reports all that follows the end of a file */
};

/* Marks the segments that have one of these bytes. */
void disk_changes__mark(struct disk_changes *changes, uint64_t offset, uint64_t length);
/* Marks at least the segments that differ within the size of the smaller state. Returns false if the pool cannot tell,
 * and if the command is cancelled. Either state may be NULL. */
bool disk_changes__find(struct restic_session *session, const json_t *older, const json_t *newer,
                        struct disk_changes *changes);

#endif
