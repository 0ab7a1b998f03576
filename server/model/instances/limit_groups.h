/* The keys that a running instance gets together, because they depend on each other. A host applies each group on its
 * own, so that one which fails does not hold up the others. Pure functions. */
#ifndef COVEY_SERVER_MODEL_LIMIT_GROUPS_H
#define COVEY_SERVER_MODEL_LIMIT_GROUPS_H

enum limit_group {
    LIMITS_MODULES,
    LIMITS_PROCESSES,
    LIMITS_MEMORY,
    LIMITS_CPUS,
    LIMITS_CPU_TIME,
    LIMITS_DISK,
    LIMITS_HUGE_PAGES,
    LIMITS_FREEZE,
    LIMIT_GROUPS, /* also stands for no group */
};

enum limit_group limit_group_of(const char *key);
/* Returns a key that belongs to the group. Members name the group by it. */
const char *limit_group_name(enum limit_group group);

#endif
