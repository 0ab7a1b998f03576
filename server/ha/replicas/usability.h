/* Decides whether an instance could start from its replicas. Failover, its forecast, repairs, `cluster wait`, the
 * doctor, the metrics and the API all use this. Inside transactions; everything lives in the given arena. */
#ifndef COVEY_SERVER_REPLICAS_USABILITY_H
#define COVEY_SERVER_REPLICAS_USABILITY_H

#include "server/services/instances/instance.h"
#include "server/services/placement/turn.h"
#include "server/services/volumes/replica_parts.h"
#include "server/services/volumes/replica_rows.h"

#define FAILOVER_SUSPENDED_TEXT                                                                                        \
    "A planned shutdown has suspended its failover, because no usable replica has its last changes."

struct replica_status {
    const struct replica *replica; /* of the root volume */
    const char *problem;           /* "MEMBER: why the instance could not start there"; NULL if it could */
    bool needs_update;             /* it should not wait for the schedule; it may still be usable */
    bool faulty;                   /* the problem lies in its data or its pool */
    bool has_stop;                 /* it was taken after the instance's last stop, and the instance has not run since */
    bool lacks_change;             /* covey has changed the files since (server/services/volumes/content_change.h) */
    bool in_future;                /* the clock was ahead when it was taken */
    int64_t date_ns;               /* when it was taken; with `in_future`, the earliest possible time */
    bool final;                    /* it was taken after a planned shutdown had stopped the instance */
    bool lossless;                 /* it is `final`, or the instance has neither run nor been changed since */
    size_t missing_snapshots;      /* of the instance and its volumes; they would stay with the lost copy */
};

struct replica_assessment {
    struct replica_status *items; /* on other members, newest first */
    size_t count, usable;
    int64_t newest_usable_ns; /* its `date_ns`; 0 if none is usable */
    int64_t changed_ns;       /* of the last content change, or 0 */
    const char *problems;     /* of all unusable replicas; NULL if there is no such replica */
    bool suspended;           /* the instance waits for its member, because a failover would lose data needlessly */
    const char *suspension;   /* then, the reason as a sentence */
    const char *left_behind;  /* a sentence about attached local volumes that no replica has, after a space; or "" */

    struct replica *rows; /* including those of snapshots */
    size_t row_count;
    struct replica_parts parts;
    struct placement_query place; /* only loaded if there are items */
};

/* `online` has the members that may take the instance. `assumed` is NULL, except in a forecast. */
int replicas_assess(struct sql *sql, const struct instance *instance, const struct online_members *online,
                    const struct placement_assumptions *assumed, struct arena *arena, struct replica_assessment *out,
                    struct error *err);
/* The same if exactly these volumes fail over, and neither damage nor a missing device counts (salvage.h). */
struct followers;
int replicas_assess_salvage(struct sql *sql, const struct instance *instance, const struct online_members *online,
                            const struct followers *volumes, struct arena *arena, struct replica_assessment *out,
                            struct error *err);
/* NULL if the member has no replica. */
const struct replica_status *replica_status_on(const struct replica_assessment *assessment, uint64_t member);
/* Returns the name of a member that answers and has a sound replica, but is evacuated; or NULL. */
const char *replicas_find_evacuated(const struct replica_assessment *assessment);
/* Whether they have the same writes, and were last known to be current at the same moment. */
bool replicas_are_equal(const struct replica *one, const struct replica *other);
/* Returns the usable replica on `member`, or with 0 the newest usable one; NULL if there is none. Placement decides
 * between equally new ones, and `place` then holds the decision. */
const struct replica_status *replica_choose(struct replica_assessment *assessment, uint64_t member);

#endif
