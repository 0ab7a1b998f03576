/* Instance types: names for sizes, as given in the `instance_type` of a request. Pure. */
#ifndef COVEY_SERVER_MODEL_INSTANCE_SIZES_H
#define COVEY_SERVER_MODEL_INSTANCE_SIZES_H

#include "proto/core/core.h"

enum { INSTANCE_TYPES_BYTES_MAX = 64 * 1024 };

struct instance_size {
    float cpus, memory_gib; /* 0 means no limit */
};

/* "c2-m4" is two CPUs and 4 GiB, and "c0.5" is half a CPU. Other names are looked up in `own` (the key
 * instances.types), and then among common types of public clouds. INVALID_ARGUMENT for an unknown type. */
int instance_type_size(const char *type, const char *own, struct instance_size *out, struct arena *arena,
                       struct error *err);
/* Validates "NAME=SIZE CLOUD:NAME=SIZE ...". The error has only the reason. */
int instance_types_check(const char *list, struct error *err);

#endif
