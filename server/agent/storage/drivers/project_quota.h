/* Limits directories with the file system's project quotas (ext4 with the feature `project` and mounted with
 * `prjquota`, or XFS with `pquota`). A directory gets a project ID when it is created, and its content inherits it. Any
 * thread. */
#ifndef COVEY_STORAGE_PROJECT_QUOTA_H
#define COVEY_STORAGE_PROJECT_QUOTA_H

#include "proto/core/error.h"
#include <stdint.h>

/* Gives the directory and its existing files a new project ID. Does nothing if the file system has no project quotas.
 */
int project_quota_begin(const char *path, struct error *err);
/* Whether the file system counts the usage of projects, and whether it also applies their limits. */
bool project_quota_is_on(const char *path);
bool project_quota_is_enforced(const char *path);
/* project_quota_begin() for an empty directory on a file system with project quotas that only this daemon uses. */
int project_quota_begin_own(const char *path, struct error *err);
/* 0 means no limit. Returns UNIMPLEMENTED if the file system has no project quotas. */
int project_quota_set(const char *path, int64_t bytes, struct error *err);
int64_t project_quota_used(const char *path); /* bytes, or -1 if unknown */
int64_t project_quota_size(const char *path); /* the limit in bytes, or 0 */

#endif
