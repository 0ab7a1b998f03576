/* Finds the segments in which two states of a disk may differ, from the pool's own records. A state is described in
 * JSON, as server/agent/storage/backup_bases.h returns it. Blocks, but reads only the changed data at most. */
#ifndef COVEY_HELPERS_ARCHIVE_DISK_CHANGES_H
#define COVEY_HELPERS_ARCHIVE_DISK_CHANGES_H

#include "restic.h"

struct segment_range {
    size_t first, end;
};

struct disk_changes {
    uint64_t bytes; /* ZFS also reports all that follows the end of a file */
    struct segment_range *ranges;
    size_t count, capacity;
    bool is_unsorted;
};

/* Marks the segments that have one of these bytes. */
void disk_changes__mark(struct disk_changes *changes, uint64_t offset, uint64_t length);
/* Marks what `other` has marked. */
void disk_changes__add(struct disk_changes *changes, const struct disk_changes *other);
/* Returns the first marked segments from `index` on. Without any, both ends are SIZE_MAX. NULL has marked all. */
struct segment_range disk_changes__next(struct disk_changes *changes, size_t index);
void disk_changes__free(struct disk_changes *changes);
/* Marks at least the segments that differ within the size of the smaller state. Returns false if the pool cannot tell,
 * and if the command is cancelled. Either state may be NULL. */
bool disk_changes__find(struct restic_session *session, const json_t *older, const json_t *newer,
                        struct disk_changes *changes);

#endif
