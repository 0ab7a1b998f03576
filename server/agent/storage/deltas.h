/* A delta is a new volume that consists of the recorded changes to a sibling, its base. It replaces a replica in a pool
 * that can neither clone nor hold a second copy. The base stays untouched until the leader has switched to the new
 * volume, which shows when its files are needed or the base is deleted. The changes are then merged into the base,
 * which takes the delta's place. A delta reserves the space for its merge. An interrupted merge continues at the next
 * use, and a failed one is a condition. Any thread; blocks on the disk. */
#ifndef COVEY_SERVER_AGENT_STORAGE_DELTAS_H
#define COVEY_SERVER_AGENT_STORAGE_DELTAS_H

#include "volumes.h"

/* Whether the volume that replaces `base`, which is mounted, must be a delta. */
bool deltas__are_needed(struct host *host, const PoolSpec *spec, const char *base);
bool deltas__is_delta(const char *path);
/* Returns the directory for the segments of a delta. The caller frees it. */
char *deltas__segment_directory(const char *path);

/* For volumes__make(): creates `folder` as a delta without changes. `limit` is that of the merged volume, or 0. */
int deltas__begin(const struct volume_plan *plan, const char *folder, int64_t limit, struct error *err);
/* Permits the merge, once all changes are recorded. ABORTED if the base was deleted meanwhile. Does nothing for
 * other volumes. */
int deltas__complete(const char *path, struct error *err);
/* At startup, for each volume: an earlier merge may have failed, or have given up the reserved space. */
void deltas__report_unmerged(const char *pool, const char *path);
/* For volumes__find(). */
int deltas__merge(const struct pool *pool, const char *path, struct error *err);
/* Call this before deleting a volume: merges its complete delta, and gives up unfinished ones. UNAVAILABLE while it has
 * several complete ones, of which the leader is going to delete all but one. */
int deltas__release_base(const struct pool *pool, const char *base, struct error *err);

#endif
