/* The replicas in a move. If the destination has one, the new volumes start from it, and it stays usable until the
 * switch, which takes over its snapshots and drops the rest. The switch keeps the former volumes as a replica on the
 * source, if the instance would otherwise have fewer than it had or should have. For other moves, these functions do
 * nothing. Thread: the operation's. */
#ifndef COVEY_SERVER_SERVICES_INSTANCES_MOVE_REPLICA_SWAP_H
#define COVEY_SERVER_SERVICES_INSTANCES_MOVE_REPLICA_SWAP_H

#include "server/cluster/agents.h"
#include "server/services/instances/instance.h"
#include "server/services/transfer/transfer.h"
#include "server/services/volumes/replica_parts.h"

struct volume;

struct replica_swap { /* starts zeroed; its memory belongs to the operation's arena */
    struct op *op;
    int64_t instance;
    int64_t rest_mark;       /* before the copy */
    bool replaces;           /* the destination has a replica */
    bool exact;              /* see replica_exact.h */
    bool is_only_replica;    /* no other member could supply the last contents of an emptied volume */
    const char *empty_parts; /* of the replica */
    struct replica_parts parts;
    struct swapped_volume *volumes; /* the root first */
    size_t count;                   /* 0 if the source keeps no replica */
};

/* Inside the first write, before each transfer is recorded: the root, and then each custom volume with its row.
 * FAILED_PRECONDITION if the target's replica is held, or has writes that the instance lacks. */
int replica_swap_plan_root(struct sql *sql, struct replica_swap *swap, const struct instance *now,
                           const struct instance *there, struct transfer *root, struct error *err);
void replica_swap_plan_volume(struct replica_swap *swap, const struct volume *volume, struct transfer *transfer);
/* Before the first pass: a snapshot whose copy differs is sent instead of taken over. Fails if the move would replace
 * the last contents of a volume, or if a disk has gone back to a state that is older than a replica. Blocks. */
int replica_swap_check_snapshots(const struct replica_swap *swap, struct error *err);
/* After the last pass: makes the source forget the instance, as the removal of its root would. Blocks. */
void replica_swap_release_source(const struct replica_swap *swap);
/* At the end of the write that switches. ABORTED if a snapshot that the move takes over was dropped meanwhile. */
int replica_swap_switch(struct sql *sql, const struct replica_swap *swap, struct error *err);
/* NOT_FOUND or DATA_LOSS if the volume has lost its files. A container's root directory without any entry counts as
 * such a loss unless `may_be_bare`. Blocks. */
int replica_check_files(struct agent_route route, const Covey__Internal__V1__VolumeSpec *volume, bool may_be_bare,
                        struct error *err);
/* DATA_LOSS, with advice, if the instance's root has lost its files, so that it must not replace a replica. Blocks. */
int replica_check_source(struct op *op, uint64_t member, const Covey__Internal__V1__VolumeSpec *root, bool may_be_bare,
                         struct error *err);
/* After the switch: completes volumes that have arrived as deltas, which may take longer than a start may. Blocks. */
void replica_swap_merge(const struct replica_swap *swap);
/* After the switch: removes the source's links by name. Blocks. */
void replica_swap_finish(const struct replica_swap *swap);

#endif
