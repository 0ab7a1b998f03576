/* Runs the steps of a request for all instances, INSTANCE_BULK_PARALLEL at a time, each on a branch of the operation. A
 * step that only waits, for a busy instance or for a guest, soon gives its place to the next one. On the leader. */
#ifndef COVEY_SERVER_SERVICES_INSTANCES_RUN_BULK_H
#define COVEY_SERVER_SERVICES_INSTANCES_RUN_BULK_H

#include "server/services/instances/instance.h"

struct bulk_turn;

typedef int bulk_step(struct op *branch, struct bulk_turn *turn, const struct instance *instance, const void *ud,
                      struct error *err);

/* Fails with the first failure and their number. A cancellation starts no further step. On the operation's worker. */
int bulk_run(struct op *op, const struct instance *instances, size_t count, bulk_step *step, const void *ud,
             struct error *err);
/* Around a wait that costs no host any work. `turn` may be NULL. */
void bulk_begin_wait(struct bulk_turn *turn);
void bulk_end_wait(struct bulk_turn *turn);

#endif
