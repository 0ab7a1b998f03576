/* See limit_groups.h. */
#include "limit_groups.h"

#include "proto/core/core.h"

static const struct {
    const char *name;
    const char *prefix; /* of its further keys, or NULL */
} groups[LIMIT_GROUPS] = {
    [LIMITS_MODULES] = {"linux.kernel_modules", NULL},
    [LIMITS_PROCESSES] = {"limits.processes", NULL},
    [LIMITS_MEMORY] = {"limits.memory", "limits.memory."},
    [LIMITS_CPUS] = {"limits.cpu", NULL},
    [LIMITS_CPU_TIME] = {"limits.cpu.allowance", "limits.cpu.priority"},
    [LIMITS_DISK] = {"limits.disk.priority", NULL},
    [LIMITS_HUGE_PAGES] = {"limits.hugepages", "limits.hugepages."},
    [LIMITS_FREEZE] = {"agent.freeze", "image.os"},
};

enum limit_group limit_group_of(const char *key)
{
    for (enum limit_group group = 0; group < LIMIT_GROUPS; group++) {
        if (str_eq(key, groups[group].name) ||
            (groups[group].prefix != NULL && str_prefix(key, groups[group].prefix))) {
            return group;
        }
    }
    return LIMIT_GROUPS;
}

const char *limit_group_name(enum limit_group group)
{
    covey_assert(group < LIMIT_GROUPS);
    return groups[group].name;
}
