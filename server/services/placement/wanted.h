/* The resources that an instance requests from its host. Pure. */
#ifndef COVEY_SERVER_PLACEMENT_WANTED_H
#define COVEY_SERVER_PLACEMENT_WANTED_H

#include "server/core/base/settings.h"
#include "server/model/instances/instance_type.h"

struct wanted_resources { /* 0: no limit */
    int64_t cpu_cores, memory_bytes, root_disk_bytes;
};

/* Reads expanded settings, and the defaults of a virtual machine. A memory limit in percent is INVALID_ARGUMENT,
 * because no host has been chosen yet. */
int wanted_resources(enum instance_type type, const struct spec *expanded, struct wanted_resources *out,
                     struct error *err);

#endif
