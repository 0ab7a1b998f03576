/* Limits of a container as values of its control group: the same table serves its start and a change while it runs. Reads what the host's control
 * groups offer, writes nothing. Thread: any. */
#ifndef COVEY_SERVER_HOST_GROUP_LIMITS_H
#define COVEY_SERVER_HOST_GROUP_LIMITS_H

#include "specs.h"

#define GROUPS_ROOT "/sys/fs/cgroup"

struct host_groups {
    const char *root; /* GROUPS_ROOT, but in tests */
    bool v2;
};

struct group_value {
    const char *file, *value; /* "memory.max", "268435456" */
    bool usual;               /* what a group without this limit has: written only to take back another one */
};
enum { GROUP_VALUES_MAX = 16 };

/* In the order in which they must be written. FAILED_PRECONDITION names a key that is set and that this host cannot apply. */
int group_limits(const struct host_groups *groups, const InstanceSpec *spec, struct arena *arena,
                 struct group_value out[GROUP_VALUES_MAX], size_t *count, struct error *err);

#endif
