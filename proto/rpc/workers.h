/* rpc_server_destroy() waits for calls, but the handler of a cancelled call may still run on a worker afterwards. */
#ifndef COVEY_RPC_WORKERS_H
#define COVEY_RPC_WORKERS_H

/* Blocks until no worker runs a handler and none is queued. Call it after destroying the servers and before freeing
 * what their handlers use, but not from a handler. Like rpc_shutdown(), it relies on handlers to end by themselves. */
void rpc_wait_for_workers(void);

#endif
