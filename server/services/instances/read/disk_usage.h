/* The disk usage in the states of instances, from the sizes that their members have measured. On the leader. */
#ifndef COVEY_SERVER_SERVICES_INSTANCES_READ_DISK_USAGE_H
#define COVEY_SERVER_SERVICES_INSTANCES_READ_DISK_USAGE_H

#include "server/services/instances/instance.h"
#include "server/services/pools/sizes.h"

/* What a list must keep of an instance to show its root's usage. */
struct root_usage {
    struct wanted_size size;
    const char *device; /* the name of the root device; NULL if that is "root" */
};

/* The instance needs its settings. The texts are copied into `arena`. */
struct root_usage disk_usage_of_root(const struct instance *instance, struct arena *arena);
/* Adds the root to the state, if its size is known. It is listed as "root", and under the name of its device. */
void disk_usage_show_root(Covey__V1__InstanceState *state, const struct root_usage *root, struct arena *arena);

/* Completes the state that the instance's member has reported, with the root and the attached custom volumes. Blocks
 * for half a second while small volumes are measured. */
void disk_usage_complete(Covey__V1__InstanceState *state, const struct instance *instance,
                         const Covey__Internal__V1__InstanceSpec *spec, struct arena *arena);

#endif
