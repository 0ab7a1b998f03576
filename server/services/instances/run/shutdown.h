/* Stops this member's instances in step with other hosts. */
#ifndef COVEY_SERVER_INSTANCES_RUN_SHUTDOWN_H
#define COVEY_SERVER_INSTANCES_RUN_SHUTDOWN_H

#include "server/core/base/daemon.h"

/* Like instances_stop_all() without patience. Calls `await_turn` before the instances of each boot.stop.priority, when
 * those with a higher one have stopped. Blocks. */
void instances_stop_in_turns(struct daemon *daemon, void (*await_turn)(int64_t priority));

#endif
