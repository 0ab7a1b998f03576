/* Chooses the replica for a failover. An administrator can get more from the replicas than an automatic failover takes.
 * Inside transactions; everything lives in the given arena. */
#ifndef COVEY_SERVER_REPLICAS_SALVAGE_H
#define COVEY_SERVER_REPLICAS_SALVAGE_H

#include "followers.h"
#include "lost_host.h"
#include "usability.h"

enum salvage_level {
    SALVAGE_NONE,     /* a usable replica */
    SALVAGE_COMPLETE, /* a sound one with all volumes, although some no longer follow, or its host lacks a device */
    SALVAGE_AS_IS,    /* one that lacks volumes, differs from its source, or is in the instance's former pool */
};

struct replica_wish {
    const struct instance *instance;
    const struct online_members *online;
    uint64_t member; /* whose replica is wanted, or 0 */
    enum salvage_level level_max;
    const uint64_t *failed; /* members on which the instance has failed to start; only with SALVAGE_NONE */
    size_t failed_count;
};

struct replica_choice {
    struct replica_assessment assessment;
    const struct replica_status *chosen; /* NULL if no replica qualifies; the rest is then not set */
    enum salvage_level level;            /* the lowest at which one does */
    struct followers volumes;            /* that fail over too */
    struct instance next;                /* the instance with the pool and devices that it gets */
    struct sentences flaws;              /* what that level accepts */
};
int replica_choice_make(struct sql *sql, const struct replica_wish *wish, struct arena *arena,
                        struct replica_choice *out, struct error *err);
/* Adds the other instances that lose a volume if the chosen replica takes over. */
int replica_choice_sharers(struct sql *sql, const struct replica_choice *choice, struct sharers *out,
                           struct arena *arena, struct error *err);

struct removal_risk {
    bool needs_promotion; /* the replica has flaws, and the instance or another user of its volumes may be running */
};
/* For a forced removal. Without fencing, that takes a usable replica (removal_check.h), but salvages none. */
int replica_choice_risk(struct sql *sql, const struct replica_choice *choice, struct removal_risk *out,
                        struct arena *arena, struct error *err);

/* Lists the local volumes that follow the instance or that it attaches. Those that a replica has can be salvaged. */
int salvage_list_volumes(struct sql *sql, const struct instance *instance, struct arena *arena, struct followers *out,
                         struct error *err);

#endif
