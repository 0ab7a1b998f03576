/* Failover: the instances of a dead member start on other members. */
#ifndef COVEY_SERVER_REPLICAS_TAKEOVER_H
#define COVEY_SERVER_REPLICAS_TAKEOVER_H

#include "replicas.h"
#include "server/ha/evacuation/steps.h"
#include "server/services/instances/move.h"

/* ---- takeover.c ---- */
Internal_Replicas_TakeOver take_over;
/* struct noun, secure: before a dead member is removed, its instances go on where they have replicas. */
int replicas_secure(struct daemon *daemon, uint64_t member, bool force, struct error *err);
void takeover_register(void);
struct takeover_due { /* a member's instances that are to be taken over */
    struct arena *arena;
    uint64_t member;
    bool gone; /* for good */
    struct instance_name *list;
    int64_t *ids;
    size_t count;
};
int takeover_read_due(struct sql *sql, void *ud, struct error *err);
struct change_over;
/* After the write: a warning and an event say where the instance is, and what is left of it where it was. */
void takeover_tell(const struct change_over *over, const struct instance *now, const struct caller *requestor);

/* Where it is, else on other members with the same files. */
int takeover_start(struct transfer *transfer, struct held *held, struct error *err);

/* ---- shared.c: pools that all members see; the member runs nothing by a lease any more ---- */
/* What the member has there: instances and custom volumes. */
int shared_count(struct sql *sql, uint64_t member, bool gone, int64_t *count, struct error *err);
/* It is shut out of them, others have its custom volumes, and with `instances` those go on elsewhere. */
int shared_take(struct transfer *transfer, bool gone, bool instances, struct error *err);
/* Only closes the pools to the member and adopts its custom volumes. */
int shared_fence(uint64_t member, struct arena *arena, struct error *err);
/* The same for good while no operation runs: rows change, and members start what ran when they serve. */
int shared_take_blocked(uint64_t member, struct arena *arena, struct error *err);

/* ---- blocked.c ---- */
/* The same while an upgrade blocks the cluster: the instances change over, and are started when their members serve. */
int takeover_blocked(const Covey__Internal__V1__TakeOverRequest *request, struct arena *arena, struct error *err);

/* ---- change_over.c ---- */
struct change_over {
    struct arena *arena;
    int64_t instance;
    uint64_t from;                /* the member that is lost, … */
    bool gone;                    /* … for good */
    const char *operation;        /* that takes it over, and starts it; NULL: none runs */
    struct online_members online; /* who may take it */

    struct instance *was; /* by the write: what it was on the former member, … */
    uint64_t member;      /* … where it is now, … */
    int64_t taken_ns;     /* … what it has, … */
    const char *left;     /* … and the instance that has what the former member holds */
    bool done;            /* false: it was not to be taken any more */
};
/* A write: from then on the instance is the replica. FAILED_PRECONDITION when no member with a replica may take it. */
int change_over_write(struct sql *sql, void *ud, struct buf *result, struct error *err);
/* A dead member's instances that are to be elsewhere: others have replicas. Ends a query on `instances i`; ?1 is the member,
 * ?2 whether it is gone for good: else what an evacuation has left there stays. */
#define TO_BE_TAKEN                                                                                                    \
    " i.node_id = ?1 AND i.phase = 0 AND EXISTS (SELECT 1 FROM instances_replicas r WHERE r.instance_id = i.id"        \
    " AND r.snapshot_id = 0 AND r.node_id <> ?1) AND (?2 OR NOT EXISTS (SELECT 1 FROM instances_config c"              \
    " WHERE c.instance_id = i.id AND c.key = '" EVACUATION_ORIGIN "' AND c.value = (SELECT name FROM nodes"            \
    " WHERE id = ?1)))"

#endif
