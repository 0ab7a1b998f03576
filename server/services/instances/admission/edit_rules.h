/* What an update may do to the server's records of an instance (volatile.* and image.*), and to its protection
 * (security.protection.*). Clients set and unset single keys with a full update too, so the rules tell those requests
 * from a user's file: they repeat the instance's volatile.uuid, and have the ETag that the client has just read.
 * Pure; everything lives in the arena. */
#ifndef COVEY_SERVER_SERVICES_INSTANCES_ADMISSION_EDIT_RULES_H
#define COVEY_SERVER_SERVICES_INSTANCES_ADMISSION_EDIT_RULES_H

#include "server/core/base/settings.h"

/* The key that `next` lacks, if that is its only difference from `stored`; otherwise NULL. */
const char *edit_sole_removal(const struct spec *stored, const struct spec *next);

struct edit {
    const struct settings *stored; /* the instance's own keys */
    const char *removed;           /* see edit_sole_removal() */
    bool has_etag;
    bool is_from_origin; /* the keys are those of the instance's original, which clients store after a refresh */
};
/* For a full update: gives `next` the stored records. Refuses a value that a file cannot set as meant. */
int edit_keep_records(const struct edit *edit, struct settings *next, struct arena *arena, struct error *err);

/* For devices that a refresh brings from the original: a disk keeps the custom volume that it attaches in `present`,
 * and new disks of the same volume follow it. A device that attaches none does not begin to. Returns the devices of
 * `next` that this changes. Both are expanded. */
struct device_set edit_keep_volumes(const struct device_set *present, const struct device_set *next,
                                    struct arena *arena);

/* Lists the protections that `before` has and `after` lacks, as keys with the value "true". Both are expanded. */
struct settings edit_lifted_protections(const struct settings *before, const struct settings *after,
                                        struct arena *arena);
/* Refuses a change that lifts this protection in passing. `object` names what has the key, for the advice. */
int edit_refuse_lifting(const char *key, const char *object, struct error *err);

#endif
