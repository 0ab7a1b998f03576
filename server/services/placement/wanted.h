/* What an instance asks of its host. Pure. */
#ifndef COVEY_SERVER_PLACEMENT_WANTED_H
#define COVEY_SERVER_PLACEMENT_WANTED_H

#include "server/core/base/settings.h"

struct wanted_resources { /* 0: no limit */
    int64_t cpu_cores, memory_bytes, root_disk_bytes;
};

/* From expanded settings. INVALID_ARGUMENT for a memory limit that is a part of the host's, since there is no host yet. */
int wanted_resources(const struct spec *expanded, struct wanted_resources *out, struct error *err);

#endif
