/* Moves an instance to another member or pool. */
#ifndef COVEY_SERVER_SERVICES_INSTANCES_MOVE_MOVE_H
#define COVEY_SERVER_SERVICES_INSTANCES_MOVE_MOVE_H

#include "server/services/instances/instance.h"

struct destination;

/* Moves the root volume, the snapshots, the logs and the row to the member `target`, within an operation on the leader.
 * The caller has locked the instance (instance_enter) and stopped it. After a success, `instance` is stale and must be
 * loaded again.
 *
 * The call may be repeated with the same target, also by a new leader; a finished move is a success. Whichever member
 * dies, the member that the row names has the complete volume. After a success, the former copy is removed as soon as
 * its member can be reached. After a failure, the instance is unchanged and can be started on its old member. */
int instance_move(struct op *op, const struct instance *instance, uint64_t target, struct error *err);
/* The same for any destination (destination.h), and also for a running instance, cold or live. Moves nothing if
 * the member and the pool are already right. */
int instance_move_to(struct op *op, const struct instance *instance, const struct destination *to, struct error *err);
/* Inside the write that puts the instance on `member`: if that is where it was evacuated from, removes that mark. */
int instance_came_home(struct sql *sql, int64_t instance, uint64_t member, struct error *err);

/* Waits until an offline member can no longer run instances, and closes the shared pools to it. It must do so as a part
 * of `op`: a second operation might never get a worker while all workers wait for theirs. */
typedef int (*member_fence_fn)(struct op *op, uint64_t member /* 0 only lifts the bar */, struct error *err);
/* Sets the function that a requested move uses before it takes a root volume from an offline member. */
void instance_moves_fenced_by(member_fence_fn fence);

#endif
