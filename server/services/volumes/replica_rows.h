/* The rows of replicas: copies of an instance's root volume or snapshots on other members. server/ha/replicas creates
 * and uses them. These functions run inside transactions, and allocate in the given arena. */
#ifndef COVEY_SERVER_VOLUMES_REPLICA_ROWS_H
#define COVEY_SERVER_VOLUMES_REPLICA_ROWS_H

#include "server/services/transfer/copies.h"

/* Of a root volume's replica. Stored, so the numbers never change. */
enum replica_state {
    REPLICA_GOOD = 0,
    REPLICA_OUTDATED = 1, /* usable, but to be updated at once */
    REPLICA_DAMAGED = 2,  /* it or one of its custom volumes differs from the source, so neither is a base for a copy */
    REPLICA_HELD = 3,     /* usable; its source may be damaged, so only a user's decision replaces it */
};

struct replica {
    int64_t id, instance, snapshot, pool_id, taken_ns; /* snapshot 0: the instance itself */
    uint64_t member;
    enum replica_state state;
    const char *volume, *location; /* location: the member's name */
    const char *consistency;       /* of a root (server/model/backups/consistency.h); NULL counts as "" */

    const char *lineage; /* of a root (lineages.h); it alone says which of two copies has more writes */

    /* Of a root. `taken_ns` orders a replica among stops and content changes, and ties it to its parts, so it grows
     * even if the clock is set back. `ahead_ns` is its lead over the clock of that moment. */
    int64_t ahead_ns;
    int64_t rest_mark;       /* see server/services/instances/policy/rest_mark.h */
    const char *fingerprint; /* of its source (server/ha/replicas/idle.h); NULL counts as "" */
    const char *empty_parts; /* " ROW " for each custom volume that is empty, " 0 " for the root; NULL counts as "" */
};
/* The time at which the clock stood when the replica was taken. */
static inline int64_t replica_date_ns(const struct replica *replica)
{
    return replica->taken_ns - replica->ahead_ns;
}

struct replica_filter { /* 0 = all */
    int64_t id, instance;
    uint64_t member;
};

/* Newest first, then by member. Empty until all members have the table. */
int replicas_load(struct sql *sql, const struct replica_filter *filter, struct arena *arena, struct replica **out,
                  size_t *count, struct error *err);
/* Deletes the rows, and marks the volumes for copies_remove() with the instance's UUID. The replicas' parts
 * (replica_parts.h) go too, unless the filter names one row: its successor may inherit them.
 *
 * Every replacement of a replica passes here. With a member or a row in the filter, the result is FAILED_PRECONDITION
 * if the instance does not descend from that replica. Only a user's decision drops all replicas of an instance. */
int replicas_drop(struct sql *sql, const struct replica_filter *filter, struct error *err);
/* Only that check, for work that ends with such a replacement. */
int replicas_check_replaceable(struct sql *sql, const struct replica_filter *filter, struct error *err);
/* Without that check, drops one damaged copy: of the root, a custom volume or a snapshot. */
int replicas_drop_copy(struct sql *sql, int64_t instance, const char *volume, struct error *err);
/* The same for all of a member's replicas that have their root or another part in this pool. */
int replicas_drop_in_pool(struct sql *sql, int64_t pool, uint64_t member, struct error *err);
/* DAMAGED replaces every other state, HELD every state but DAMAGED, and OUTDATED only GOOD. */
int replicas_mark(struct sql *sql, const struct replica_filter *filter, enum replica_state state, struct error *err);
/* Makes the replica with this root volume DAMAGED, and records that the volume does not exist. */
int replica_mark_missing(struct sql *sql, const char *volume, struct error *err);
bool replica_is_missing(const struct replica *replica);
/* Whether this root's replica may have writes that a copy with this lineage lacks. */
bool replica_exceeds(const struct replica *root, const char *lineage);
/* The instance's data still equals the copy with this lineage, so the replicas that were taken from it do too. */
int replicas_rewind(struct sql *sql, int64_t instance, const char *lineage, struct error *err);
/* Makes the instance's held replicas OUTDATED, so that the next sweep updates them. */
int replicas_release(struct sql *sql, int64_t instance, struct error *err);
/* Returns the error for work that would replace this held replica. */
int replica_refuse_held(const struct replica *held, struct error *err);
/* Replicas whose instance or snapshot no longer exists, and snapshots in another pool than their root's replica. */
int replicas_orphans(struct sql *sql, int64_t *count, struct error *err);
int replicas_drop_orphans(struct sql *sql, struct error *err);

/* A host knows a replica by this prefix and its volume ID. No instance has such a name. */
#define REPLICA_NAME_PREFIX "replica-"

#endif
