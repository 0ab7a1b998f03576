/* The data that a move copies: the root volume, unless it stays in a shared pool, and the custom volumes that follow
 * the instance, each with its snapshots. Thread: the operation's. */
#ifndef COVEY_SERVER_SERVICES_INSTANCES_MOVE_CARGO_H
#define COVEY_SERVER_SERVICES_INSTANCES_MOVE_CARGO_H

#include "destination.h"
#include "replica_swap.h"
#include "server/services/transfer/transfer.h"

struct cargo {
    struct op *op;
    const struct destination *to;
    struct follower *followers;
    size_t count;
    struct volume *moved; /* the followers, and the volumes that only change their project */
    size_t moved_count;
    struct job *job; /* has claimed those */
    bool in_passes;  /* cargo_copy_in_use() has run */
    struct replica_swap swap;
};

/* Finds the volumes that follow the instance, and keeps other operations and instances away from them. Blocks. */
int cargo_lock(struct cargo *cargo, struct op *op, const struct instance *instance, const struct destination *to,
               struct error *err);
void cargo_unlock(struct cargo *cargo);

/* ---- inside writes; `now` and `there` are the instance before and after the move ---- */

/* Records the new volumes of the followers. What earlier attempts have recorded must have been given up. */
int cargo_record(struct sql *sql, struct cargo *cargo, const struct instance *now, const struct instance *there,
                 struct error *err);
/* For a live move, after cargo_record(): makes the disks of `target` name the new volumes. FAILED_PRECONDITION if a
 * disk of `source` would not have the same content there. */
int cargo_attach(struct cargo *cargo, const Covey__Internal__V1__InstanceSpec *source,
                 Covey__Internal__V1__InstanceSpec *target, struct error *err);
/* Makes the new volumes the followers' content. ABORTED if other volumes follow the instance by now. */
int cargo_switch(struct sql *sql, const struct cargo *cargo, const struct instance *now, const struct instance *there,
                 struct error *err);

/* ---- outside transactions; these block ---- */

/* Copies as much as possible while the instance runs. `root` is NULL if it is not copied. */
int cargo_copy_in_use(struct cargo *cargo, struct transfer *root, struct error *err);
/* Copies the rest, or everything, of a stopped instance. */
int cargo_copy(struct cargo *cargo, struct transfer *root, struct error *err);
/* For a live move: copies everything but the content of the disks that the machine can write. */
int cargo_copy_without_disks(struct cargo *cargo, struct transfer *root, struct error *err);
/* After the switch, and before the former volumes are removed: describes and announces the volumes. */
void cargo_finish(const struct cargo *cargo);

/* These parts of cargo_lock() and cargo_finish() also serve a move that changes only the project. */
int cargo_claim_volumes(struct op *op, const struct instance *instance, const struct volume *volumes, size_t count,
                        struct job **out, struct error *err);
void cargo_announce_volumes(struct op *op, const struct volume *volumes, size_t count);

#endif
