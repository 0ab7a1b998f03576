/* Instance types: names for sizes, as the request's `instance_type` says them. Pure. */
#ifndef COVEY_SERVER_BASE_INSTANCE_TYPES_H
#define COVEY_SERVER_BASE_INSTANCE_TYPES_H

#include "settings.h"

enum { INSTANCE_TYPES_BYTES_MAX = 64 * 1024 };

/* "c2-m4" is two CPUs and 4 GiB, "c0.5" half a CPU: the limits.* that this means. "" means none. Other names are looked for
 * in `own` (the key instances.types), then among the best known types of clouds. INVALID_ARGUMENT for unknown ones. */
int instance_type_limits(const char *type, const char *own, struct settings *limits, struct arena *arena,
                         struct error *err);
/* "NAME=SIZE CLOUD:NAME=SIZE …"; err->text is the bare reason. */
int instance_types_check(const char *list, struct error *err);

#endif
