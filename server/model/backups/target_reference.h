/* The values of the keys that name a backup target: backups.target and backups.database.target. No target's name has
 * an "@", so the two special forms never lead to one. Pure. */
#ifndef COVEY_SERVER_MODEL_BACKUPS_TARGET_REFERENCE_H
#define COVEY_SERVER_MODEL_BACKUPS_TARGET_REFERENCE_H

#include "proto/core/core.h"

#define TARGET_KEY "backups.target"
#define TARGET_DATABASE_KEY "backups.database.target"

#define TARGET_MEMBER "@member"          /* the backups stay on the member */
#define TARGET_REMOVED_SUFFIX "@removed" /* follows the name of a target that was removed */

bool target_reference_is_removed(const char *value);
/* Accepts a name, with or without the suffix. */
int target_reference_check(const char *value, struct error *err);
/* Also accepts TARGET_MEMBER. */
int target_reference_check_or_member(const char *value, struct error *err);

#endif
