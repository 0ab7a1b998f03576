/* Abandons the part of an update that waits for a hung pool on a replica's member, so that the update ends.
 * See docs/design/dead-pools.md. Thread: the operation's, or one of its branches. */
#ifndef COVEY_SERVER_REPLICAS_HUNG_TARGETS_H
#define COVEY_SERVER_REPLICAS_HUNG_TARGETS_H

#include "send_volumes.h"
#include "server/services/transfer/route_guard.h"
#include "targets.h"

struct hung_targets {
    /* The caller sets these, and leaves the rest zero. */
    const struct instance *instance;
    const struct sent_volumes *volumes;
    struct replica_targets *targets; /* an abandoned member sets its `left_out` */

    struct route_guard guard;
    uint64_t watched; /* the member of the last call */
    int64_t next_probe_ms;
    int64_t silent_pool, silent_since_ms; /* its pool whose test write is overdue, or 0 */
    uint64_t abandoned[REPLICAS_MAX];
    size_t abandoned_count;
};

/* In between, this thread's calls to a member (server/services/transfer/route.h) fail once its pool hangs. */
void hung_targets_watch(struct hung_targets *watch);
void hung_targets_unwatch(void);
bool hung_targets_contain(const struct hung_targets *watch, uint64_t member);
/* Takes over what a branch has found out about its member, with its own copy of `watch`. */
void hung_targets_adopt(struct hung_targets *watch, const struct hung_targets *branch, uint64_t member);

/* Like copies_remove_later(), but it spares the members that are left out or busy. The reconciler tries those. */
void hung_targets_remove_copies(const struct hung_targets *watch);

#endif
