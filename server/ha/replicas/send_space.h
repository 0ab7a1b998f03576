/* Members without space for an update. The new copy arrives beside the former one, so it needs space first, even if it
 * frees more (docs/design/space.md). All functions block. */
#ifndef COVEY_SERVER_REPLICAS_SEND_SPACE_H
#define COVEY_SERVER_REPLICAS_SEND_SPACE_H

#include "sending.h"

/* Before the snapshot: a recipient on which the update is known not to fit is replaced by a substitute among the
 * targets, or else gets its failure. Returns whether there was such a recipient. */
bool send_space_plan(struct sending *in);
/* After all transfers, for a target whose failure is a lack of space. That failure gets advice. It becomes ABORTED
 * instead if another attempt can succeed, because a substitute exists or the former replica has given way. */
void send_space_relieve(struct sending *in, size_t target);

struct cramped_update {
    const struct sending *in;
    const struct replica *former; /* of the root, on that member; may be NULL */
    const struct transfer *root;  /* this and the volumes have the transfers that have failed */
    const struct sent_volumes *volumes;
    int (*fetch)(void *ud, struct error *err);
    void *ud;
};
/* On the member's branch. `err` has the failure, and keeps it unless the pool's reserve helps. Records a lack of space
 * (setbacks.h). */
int cramped_update_retry(const struct cramped_update *update, struct error *err);

#endif
