/* The `source` of a pool on two mirrored disks, "mirror=/dev/A,/dev/B", which is also Incus's form. Pure. */
#ifndef COVEY_SERVER_MODEL_STORAGE_MIRROR_SOURCE_H
#define COVEY_SERVER_MODEL_STORAGE_MIRROR_SOURCE_H

#include "proto/core/core.h"

enum { MIRROR_DISKS = 2, MIRROR_PATH_BYTES = 1024 };
#define MIRROR_PREFIX "mirror="

struct mirror_source {
    char disks[MIRROR_DISKS][MIRROR_PATH_BYTES];
};

/* `source` may be NULL. */
bool source_is_mirror(const char *source);
bool driver_takes_mirror(const char *driver);
/* For a source that source_is_mirror(). */
int mirror_source_parse(const char *source, struct mirror_source *out, struct error *err);
/* Refuses a malformed mirror, and layouts of disks that the driver cannot create. Accepts all other sources. */
int mirror_source_check(const char *driver, const char *source, struct error *err);

#endif
