/* The steps that move an instance's volumes, snapshots, logs and row to another member or pool. Only
 * ../relocation calls them, with the instance locked. They block, and do nothing if the member and the pool are already
 * right. */
#ifndef COVEY_SERVER_SERVICES_INSTANCES_MOVE_MOVE_H
#define COVEY_SERVER_SERVICES_INSTANCES_MOVE_MOVE_H

#include "server/services/instances/instance.h"

struct destination;
struct move;

/* Locks the volumes that follow the instance, and records the new ones. Borrows its arguments. *out lives in the
 * operation's arena, and is NULL after a failure. */
int move_begin(struct op *op, const struct instance *instance, const struct destination *to, struct move **out,
               struct error *err);
int move_copy_in_use(struct move *move, struct error *err);
/* The instance must be stopped from here on. */
int move_copy_rest(struct move *move, struct error *err);
/* After a success, the former copy is removed as soon as its member can be reached. */
int move_switch(struct move *move, struct error *err);
/* Gives up the new volumes of a move that has not switched. */
void move_discard(const struct move *move);
/* Unlocks the volumes. Takes NULL. */
void move_end(struct move *move);
/* All steps for a destination that is `live`. */
int move_live(struct op *op, const struct instance *instance, const struct destination *to, struct error *err);

/* Inside the write that puts the instance on `member`: if that is where it was evacuated from, removes that mark. */
int instance_came_home(struct sql *sql, int64_t instance, uint64_t member, struct error *err);

/* Waits until an offline member can no longer run instances, and closes the shared pools to it. It must do so as a part
 * of `op`: a second operation might never get a worker while all workers wait for theirs. */
typedef int (*member_fence_fn)(struct op *op, uint64_t member /* 0 only lifts the bar */, struct error *err);
/* Sets the function that a requested move uses before it takes a root volume from an offline member. */
void instance_moves_fenced_by(member_fence_fn fence);

#endif
