/* The member's part of a strict disk quota (docs/design/quotas.md): measures volumes, and keeps their content within
 * their sizes. Any thread; blocks on the disk. */
#ifndef COVEY_SERVER_AGENT_STORAGE_VOLUME_QUOTA_H
#define COVEY_SERVER_AGENT_STORAGE_VOLUME_QUOTA_H

#include "volumes.h"

/* Sets *bytes to all that the volume holds now, or to -1 if its pool cannot tell. */
int volume_quota__measure(const struct pool *pool, const char *path, bool has_disk, int64_t *bytes, struct error *err);
/* Adds a snapshot that has just arrived to *total, and fails once the snapshots alone exceed the whole quota. */
int volume_quota__add_snapshot(struct host *host, const VolumeSpec *snapshot, int64_t *total, struct error *err);

/* Returns the limit under which content of `bytes` can arrive, or 0 for none. */
int64_t volume_quota__arrival_limit(int64_t bytes, bool is_update);
/* For the unfinished `folder` of a plan. The first limits what arriving data can write. The second ends that limit, and
 * refuses content that exceeds the plan's size. Both do nothing for other plans. */
int volume_quota__begin_arrival(const struct volume_plan *plan, const char *folder, bool is_clone, struct error *err);
int volume_quota__end_arrival(const struct volume_plan *plan, const char *folder, struct error *err);
/* Extends the volume's limit to its nested volumes, unless `quota` is 0. */
int volume_quota__confine(const struct pool *pool, const char *path, int64_t quota, struct error *err);

#endif
