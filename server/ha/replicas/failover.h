/* Failover: the instances of a dead member, or those whose data a member has lost, start on other members. */
#ifndef COVEY_SERVER_REPLICAS_FAILOVER_H
#define COVEY_SERVER_REPLICAS_FAILOVER_H

#include "change_volumes.h"
#include "replicas.h"
#include "salvage.h"
#include "server/ha/evacuation/steps.h"
#include "server/model/sql_values.h"
#include "server/services/instances/move/move.h"

/* The stored metadata of a failover or promotion from a member that is online. That member keeps its lease. */
#define SOURCE_ONLINE_METADATA "{\"source_online\":true}"
/* cluster.healing_threshold as it applies; 0 if healing is off. */
int64_t healing_threshold_ms(void);

/* ---- failover_request.c ---- */
Internal_Replicas_TakeOver take_over;
/* The `secure` hook: before a dead member is removed, its instances fail over to their replicas. */
int replicas_secure(struct daemon *daemon, uint64_t member, bool force, struct error *err);
/* Asks the member, because its Attach stream still looks alive for a moment after its death. Blocks. */
bool failover_member_answers(uint64_t member, struct arena *arena);
void failover_register(void);
struct failover_due { /* a member's instances that are to fail over */
    struct arena *arena;
    uint64_t member;
    bool gone; /* the member is removed for good */
    struct instance_name *list;
    int64_t *ids;
    size_t count;
};
int failover_read_due(struct sql *sql, void *ud, struct error *err);
struct failover_switch;
/* After the write: emits events about the new member and the copies that stay behind. */
void failover_emit_events(const struct failover_switch *over, const struct instance *now,
                          const struct caller *requestor);

/* ---- failover.c ---- */
/* The operation of a failover. */
int failover_run(struct op *op, struct error *err);
/* In an operation, after the leases of wanted->from have ended unless it `is_online`: locks wanted->instance, switches
 * it to a replica and starts it. `arena`, `operation` and `online` need not be set. May be repeated. */
int failover_promote(struct op *op, const struct failover_switch *wanted, struct error *err);
/* Makes the member forget an instance that has failed to start. Fails unless the member confirms that it is stopped. */
int failover_release(const struct instance *instance, const Covey__Internal__V1__InstanceSpec *spec,
                     struct arena *arena, struct error *err);
/* In the write that creates a failover: gives the member the failover mark, and releases the instances that an
 * interrupted evacuation or restore has marked as staying there. */
int failover_prepare(struct sql *sql, uint64_t member, struct error *err);

/* ---- shared.c: shared pools; the member's leases have ended ---- */
/* Counts the member's instances and custom volumes in them. */
int shared_count(struct sql *sql, uint64_t member, bool gone, int64_t *count, struct error *err);
/* Lists those instances by project and name. */
int shared_list(struct sql *sql, uint64_t member, bool gone, struct arena *arena, int64_t **ids, size_t *count,
                struct error *err);
/* Gives the leader an instance for which no member is suitable, so that it is not deleted with its member. */
int shared_keep(int64_t instance, struct error *err);
/* The transaction that gives an instance in a shared pool to `heir`. */
int shared_reassign(struct sql *sql, int64_t instance, uint64_t heir, struct error *err);
/* Closes the pools to the member and adopts its custom volumes. */
int shared_fence(uint64_t member, bool gone, struct arena *arena, struct error *err);

/* ---- live_source.c: the instance's member is online ---- */
/* Inside a transaction: whether the switch would take the instance. Reads the fields of `over` up to `online`. */
int live_source_is_due(struct sql *sql, const struct failover_switch *over, bool *is_due, struct error *err);
/* Has the member kill the instance. Without a promotion, it first asks again whether the data is lost. Leaves the
 * instance alone, and *is_fenced false, if it is not to fail over after all. */
int live_source_stop(struct held *held, const struct failover_switch *model, bool *is_fenced, struct error *err);

/* ---- reclaim.c ---- */
void reclaim_register(void);

/* ---- failover_switch.c ---- */
struct failover_switch {
    struct arena *arena;
    int64_t instance;
    uint64_t from;                /* the lost member */
    bool gone;                    /* it is removed for good */
    bool is_online;               /* it is in service, and only its copy of the instance is given up */
    uint64_t target;              /* the member whose replica an administrator promotes, or 0 */
    bool as_is;                   /* see SALVAGE_AS_IS */
    const char *operation;        /* the failover that will start the instance; NULL if none runs */
    struct online_members online; /* the candidates */

    struct instance *was;    /* The write sets the rest: the instance before the switch, */
    uint64_t member;         /* its new member, */
    const char *left_behind; /* see struct replica_assessment, */
    struct sentences flaws;  /* see struct replica_choice, */
    const char *report;      /* the text of the warning, */
    const char *left;        /* and the name of the instance that keeps the lost member's copy. */
    struct changed_volumes volumes;
    bool done; /* false if the instance no longer needed a failover */
};
/* A db_write_fn that switches the instance to a replica. FAILED_PRECONDITION if no member with a replica is suitable.
 */
int failover_switch_write(struct sql *sql, void *ud, struct buf *result, struct error *err);
/* The same after a failed start: switches to the newest replica that has not been tried. Does nothing if there is none,
 * or if the present copy may have run or been changed. The read only sets `member`, to 0 in those cases. */
int failover_next_write(struct sql *sql, void *ud, struct buf *result, struct error *err);
int failover_next_read(struct sql *sql, void *ud, struct error *err);
/* The condition on `instances i` for a dead member's instances that have replicas elsewhere. ?1 is the member, and ?2
 * whether it is gone for good. If it is not, instances that an evacuation has left there stay. */
#define TO_BE_TAKEN                                                                                                    \
    " i.node_id = ?1 AND i.phase = " SQL_PHASE_CREATED                                                                 \
    " AND EXISTS (SELECT 1 FROM instances_replicas r WHERE r.instance_id = i.id"                                       \
    " AND r.snapshot_id = 0 AND r.node_id <> ?1) AND (?2 OR NOT EXISTS (SELECT 1 FROM instances_config c"              \
    " WHERE c.instance_id = i.id AND c.key = '" EVACUATION_ORIGIN "' AND c.value = (SELECT name FROM nodes"            \
    " WHERE id = ?1)))"

#endif
