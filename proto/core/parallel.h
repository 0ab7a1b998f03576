/* Spreads a few milliseconds of work over several cores. Any thread; blocks until the work is done. */
#ifndef COVEY_CORE_PARALLEL_H
#define COVEY_CORE_PARALLEL_H

#include <stddef.h>

enum { PARALLEL_THREADS_MAX = 4 };

/* Calls `work` with index 0 on this thread, and meanwhile with each further index below `wanted` on a new thread. Only
 * the first call is certain, because the threads are limited by PARALLEL_THREADS_MAX and by the cores that this thread
 * may use. The calls must therefore take their work from a common supply. */
void parallel_run(size_t wanted, void (*work)(void *ud, size_t index), void *ud);

#endif
