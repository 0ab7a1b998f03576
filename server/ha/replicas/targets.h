/* The members that an update gives a replica of an instance. */
#ifndef COVEY_SERVER_REPLICAS_TARGETS_H
#define COVEY_SERVER_REPLICAS_TARGETS_H

#include "replicas.h"

struct replica_targets {
    size_t wanted, count;
    /* The members after these could not run the instance. They keep their replicas current until enough others have
     * one, because their data still protects the instance. */
    size_t suitable_count;
    const char *refusals[REPLICAS_MAX]; /* for each of those, "MEMBER: why"; otherwise NULL */
    const char *culprits[REPLICAS_MAX]; /* of those refusals; see struct condition */
    /* "MEMBER: why" for one that should get the update, but whose pool hangs or is unavailable; otherwise NULL. */
    const char *left_out, *left_out_culprit;
    bool avoids_broken_pool; /* some member has such a pool, whether or not it has a replica */
    bool lacks_facts;        /* a member that would get its first replica has not been asked about a device yet */
    uint64_t members[REPLICAS_MAX];
    const char *names[REPLICAS_MAX]; /* of the suitable ones */
    struct replica_substitute {
        uint64_t member;
        const char *name;
    } * substitutes; /* the further suitable members without any fault */
    size_t substitute_count;
    uint64_t busy; /* only of recipients: a target that an earlier update is still sending to, or 0 */
    struct replica_shortage shortage; /* if fewer than wanted are suitable */
};

/* Inside a transaction. */
int replica_targets_choose(struct sql *sql, const struct instance *instance, const struct online_members *online,
                           struct arena *arena, struct replica_targets *out, struct error *err);

/* Sets the members and counts of the targets that one update serves. It leaves out the busy ones, and those with an
 * entry in `failures`, which may be NULL. A frequent update (pace.h) also leaves out those with a setback, if a
 * suitable one remains. Never blocks. */
void replica_recipients_choose(const struct instance *instance, const struct replica_targets *targets, bool is_frequent,
                               const struct error *failures, struct replica_targets *out);

#endif
