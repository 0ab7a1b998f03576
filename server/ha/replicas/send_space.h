/* An update that has found no space on a replica's member. The new copy arrives beside the former one, so it needs
 * space first, even if it frees more (docs/design/space.md). Thread: the operation's; blocks. */
#ifndef COVEY_SERVER_REPLICAS_SEND_SPACE_H
#define COVEY_SERVER_REPLICAS_SEND_SPACE_H

#include "send_volumes.h"
#include "server/services/volumes/replica_rows.h"
#include "targets.h"

struct cramped_update {
    const struct instance *instance;
    const struct replica *former; /* of the root, on that member; may be NULL */
    const struct transfer *root;  /* this and the volumes have the transfers that have failed */
    const struct sent_volumes *volumes;
    struct replica_targets *targets; /* the substitute may replace that member */
    int (*send)(void *ud, uint64_t member, struct error *err);
    void *ud;
};

/* `err` has the failure, and keeps it with advice unless this helps. ABORTED if the former replica has given way,
 * so that the update must start again. */
int cramped_update_retry(const struct cramped_update *update, struct error *err);

#endif
