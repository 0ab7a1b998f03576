/* The quota and the records of the state that a member saves while it shuts down. The member asks the leader if there
 * is one, and otherwise checks its own copy of the database. The leader then finds the state after its return. */
#ifndef COVEY_SERVER_SERVICES_INSTANCES_MACHINES_SHUTDOWN_STATE_H
#define COVEY_SERVER_SERVICES_INSTANCES_MACHINES_SHUTDOWN_STATE_H

#include "proto/core/core.h"
#include <stdatomic.h>

/* Of one shutdown. The caller sets `arena`, and leaves the rest zero. */
struct shutdown_states {
    struct arena *arena;
    atomic_bool without_leader; /* a call has failed, so the shutdown waits for no other */
    struct unreserved_state *unreserved;
};

/* Before the first stop, for one machine after another: whether its state fits into the quota. Logs a refusal. Blocks
 * for a few seconds at most. */
bool shutdown_state_admit(struct shutdown_states *all, const char *project, const char *name, const char *run);
/* Reports the result of an admitted stop. Any thread; blocks likewise. */
void shutdown_state_report(struct shutdown_states *all, const char *project, const char *name, const char *run,
                           bool saved);

/* Binds the leader's side. */
void shutdown_state_bind(void);

#endif
