/* Two processes, so that the watchdog outlives a kill: one works, and its parent waits for it to end. What they know is in
 * memory that both share. Each puts another in the place of the one that was killed. */
#ifndef COVEY_SERVER_WATCHDOG_STAND_IN_H
#define COVEY_SERVER_WATCHDOG_STAND_IN_H

#include <signal.h>
#include <stddef.h>

/* Zeros, for both. NULL: there is no memory. */
void *stand_in_memory(size_t size);
/* Returns in the process that is to work. `again` runs in the other one after stand_in_again(), and returns if it fails. */
void stand_in_begin(void (*again)(void));
/* To be called whenever the one that works has woken up, and what it lets in by ppoll() while it sleeps: the news that it is
 * alone wakes it. */
void stand_in_check(void);
const sigset_t *stand_in_signals(void);
/* `again` is to run. Returns if it has failed in this process. */
void stand_in_again(void);

#endif
