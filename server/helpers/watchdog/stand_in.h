/* The watchdog is two processes, so that it survives a kill: a worker, and its parent, which waits for it. Their state
 * is in shared memory. Each replaces the other if that is killed. */
#ifndef COVEY_SERVER_WATCHDOG_STAND_IN_H
#define COVEY_SERVER_WATCHDOG_STAND_IN_H

#include <signal.h>
#include <stddef.h>

/* Returns zeroed memory that both share, or NULL. */
void *stand_in_memory(size_t size);
/* Returns in the worker. `again` runs in the parent after stand_in_again(), and returns only on failure. */
void stand_in_begin(void (*again)(void));
/* The worker calls this whenever it wakes up. It must sleep in ppoll() with signals unblocked, so that its parent's
 * death wakes it. */
void stand_in_check(void);
const sigset_t *stand_in_signals(void);
/* Makes `again` run. Returns if that has failed in this process. */
void stand_in_again(void);

#endif
