/* Finds the moves that balance the members' instance counts, memory and CPU load. Rules between instances take
 * precedence, including rules that are currently broken. Pure. */
#ifndef COVEY_SERVER_PLACEMENT_BALANCE_H
#define COVEY_SERVER_PLACEMENT_BALANCE_H

#include "placement.h"

enum { BALANCE_MOVES_MAX = 500 }; /* limits planning to seconds in a cluster of any size */

struct balance_member {
    struct placement_member place; /* as for a new instance; `may` covers groups and project */
    double memory, cpus;           /* in bytes and CPUs; 0 = unknown */
    double memory_used, cpus_used;
};

struct balance_instance {
    int64_t id, project;
    const char *name, *project_name;
    size_t member;   /* an index into the members */
    bool movable;    /* also requires that its member is available */
    const bool *may; /* for each member: whether it may take the instance, ignoring rules between instances */
    double memory, cpus;
    struct placement_rules rules;
};

enum balance_why { BALANCE_RULES, BALANCE_COUNT, BALANCE_MEMORY, BALANCE_CPU };

struct balance_move {
    size_t instance, from, to;
    enum balance_why why; /* the figure that improves most */
};

struct balance_limits {
    size_t moves_max; /* at most BALANCE_MOVES_MAX */
    /* Balancing ends when the members differ by less than this share, from 0 to 1, in each figure: their use of memory
     * and CPUs, and their instance count relative to the highest one. Broken rules are repaired regardless. */
    double threshold;
};

/* Plans moves one after another, at most one for each instance, and updates `members` and `instances` to the resulting
 * state. Differences that are too small to justify a restart remain. The list is in `arena`. */
size_t balance_plan(struct balance_member *members, size_t member_count, struct balance_instance *instances,
                    size_t instance_count, struct balance_limits limits, struct arena *arena,
                    struct balance_move **out);
/* Returns 0 if all members are equal, and more the more they differ. Unavailable members do not count. */
double balance_unevenness(const struct balance_member *members, size_t count);

#endif
