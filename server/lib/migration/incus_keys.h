/* Instance keys that Incus has renamed. The client translates those of an instance or profile, and the receiver of a
 * migration those of its snapshots. */
#ifndef COVEY_SERVER_LIB_MIGRATION_INCUS_KEYS_H
#define COVEY_SERVER_LIB_MIGRATION_INCUS_KEYS_H

#include "proto/core/core.h"

/* Returns covey's name for a key, which is `key` itself for most. */
static inline const char *key_from_incus(const char *key)
{
    if (str_eq(key, "security.guestapi")) {
        return "security.devlxd";
    }
    return str_eq(key, "security.guestapi.images") ? "security.devlxd.images" : key;
}

#endif
