/*
 * Which moves would even out the members: by the number of their instances, by memory and by CPU load. Rules between
 * instances come first, also those that are broken where they are. Pure.
 */
#ifndef COVEY_SERVER_PLACEMENT_BALANCE_H
#define COVEY_SERVER_PLACEMENT_BALANCE_H

#include "placement.h"

enum { BALANCE_MOVES_MAX = 500 }; /* of one plan: so it is made in seconds, whatever the cluster's size */

struct balance_member {
    struct placement_member place; /* as for a new instance; groups and project are judged by `may` */
    double memory, cpus;           /* bytes, processors; 0 = unknown */
    double memory_used, cpus_used;
};

struct balance_instance {
    int64_t id, project;
    const char *name, *project_name;
    size_t member;   /* index */
    bool movable;    /* and its member is there */
    const bool *may; /* for each member: whether it might take the instance, rules between instances left aside */
    double memory, cpus;
    struct placement_rules rules;
};

enum balance_why { BALANCE_RULES, BALANCE_COUNT, BALANCE_MEMORY, BALANCE_CPU };

struct balance_move {
    size_t instance, from, to;
    enum balance_why why; /* what gains most by it */
};

/*
 * Plans moves one after another, each for an instance that has not moved yet, and brings members and instances to the
 * state after them. Differences too small to be worth a restart are left. The list is in `arena`.
 */
size_t balance_plan(struct balance_member *members, size_t member_count, struct balance_instance *instances,
                    size_t instance_count, struct arena *arena, struct balance_move **out);
/* How uneven the members are; 0 = all are alike. Those that are not there do not count. */
double balance_unevenness(const struct balance_member *members, size_t count);

#endif
