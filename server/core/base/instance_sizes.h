/* Converts an instance type into limits. Pure. */
#ifndef COVEY_SERVER_BASE_INSTANCE_SIZES_H
#define COVEY_SERVER_BASE_INSTANCE_SIZES_H

#include "server/model/instances/instance_sizes.h"
#include "settings.h"

/* Sets the limits.* keys for the size that instance_type_size() finds. An empty type sets nothing. */
int instance_type_limits(const char *type, const char *own, struct settings *limits, struct arena *arena,
                         struct error *err);

#endif
