/* The encryption keys of a backup target. A list has them separated by commas, and may be NULL or "". Pure. */
#ifndef COVEY_SERVER_MODEL_ENCRYPTION_KEYS_H
#define COVEY_SERVER_MODEL_ENCRYPTION_KEYS_H

#include "proto/core/core.h"

#define ENCRYPTION_NONE "none"                      /* as encryption_key: new backups are not encrypted */
#define RETIRED_KEYS_PREFIX "backups.retired_keys." /* of a server key; the target's name follows */

/* Returns the list in a value of encryption_key, or "". */
const char *encryption_keys_of(const char *value);
/* Returns the keys of `list` that `others` lacks, in their order. */
const char *encryption_keys_without(const char *list, const char *others, struct arena *arena);
/* Returns `first`, followed by the other keys of `second`. */
const char *encryption_keys_join(const char *first, const char *second, struct arena *arena);

#endif
