/* A pool that clones file by file writes all inodes of each clone. A replica update needs new clones of nearly the same
 * volumes each time, so the volume that it has replaced is kept as a spare, and the next clone only updates that. Any
 * volume is a correct start for a clone, so this affects only speed and wear.
 *
 * A spare has the name of an unfinished volume, which the next start removes. It keeps the data that the last update
 * has replaced, and is dropped with its successor, after two hours, or when its pool is almost full. Any thread. */
#ifndef COVEY_SERVER_AGENT_STORAGE_SPARES_H
#define COVEY_SERVER_AGENT_STORAGE_SPARES_H

#include "server/agent/system/specs.h"

struct spares *spares__create(void);
void spares__destroy(struct spares *spares);

/* The snapshot at `path` is being taken of the volume at `origin`. */
void spares__note_snapshot(struct host *host, const char *path, const char *origin);
/* The volume at `path` will be removed in favor of `successor`. It then becomes the spare for the next clone of that
 * snapshot's origin, or else of the successor itself. */
void spares__expect(struct host *host, const char *path, const char *successor);

/* For volumes.c. After the first has returned true, the volume is renamed to `spare`, and the second is called. */
bool spares__is_expected(struct host *host, const char *path);
void spares__add(struct host *host, const char *path, const char *spare);
/* Renames the spare for a clone of `original` to `to`, if there is one. */
void spares__take(struct host *host, const char *original, const char *to);

void spares__tick(struct host *host);

#endif
