/* Limits for folders by the file system's project quotas (ext4 with `project` mounted `prjquota`, xfs with `pquota`). A folder gets a project id when it is made,
 * and everything in it inherits that. Any thread. */
#ifndef COVEY_SERVER_HOST_PROJECT_QUOTA_H
#define COVEY_SERVER_HOST_PROJECT_QUOTA_H

#include "proto/core/error.h"
#include <stdint.h>

/* Gives the folder an id of its own, if quotas are there: nothing is done else. Files that are in it already get it, too. */
int project_quota_begin(const char *path, struct error *err);
/* 0 = no limit. UNIMPLEMENTED: the file system has no project quotas. */
int project_quota_set(const char *path, int64_t bytes, struct error *err);
int64_t project_quota_used(const char *path); /* bytes; -1 = not known */

#endif
