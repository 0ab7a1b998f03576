/* Facts about a volume that need the metadata of all its files, but no contents. `path` is the volume's directory. Any
 * thread; blocks on the disk. */
#ifndef COVEY_SERVER_AGENT_STORAGE_VOLUME_SCAN_H
#define COVEY_SERVER_AGENT_STORAGE_VOLUME_SCAN_H

#include "pools.h"

/* Estimates the bytes that a copy takes in the same pool, if that pool cannot clone. */
int64_t volume_scan__copy_bytes(const struct pool *pool, const char *path);
/* Whether the pool has space for copies of this size, and for a share of `growth_percent` more. A volume of a fixed
 * size cannot grow. */
bool volume_scan__fits(const struct pool *pool, int64_t bytes, int growth_percent);
/* Whether every file was last changed before volumes__make() finished the volume. False if that is unknown. */
bool volume_scan__is_unchanged(const char *path);
/* The same for a baseline, and also for the files beside `rootfs` that a mirror has. */
bool volume_scan__predates(const char *path, struct unchanged_baseline baseline);

#endif
