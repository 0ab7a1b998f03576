/* A pause for a handler that keeps its call without a thread. */
#ifndef COVEY_RPC_LATER_H
#define COVEY_RPC_LATER_H

#include <stdint.h>

/* Runs `run` once on a worker thread, after the delay. Never blocks. Use it only while holding a server call, because
 * nothing may be scheduled after rpc_shutdown(). */
void rpc_run_later(int64_t delay_ms, void (*run)(void *ud), void *ud);

#endif
