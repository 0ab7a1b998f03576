/* The call whose handler runs on the calling thread, for code far below the handler that must name its caller. */
#ifndef COVEY_RPC_SERVED_CALL_H
#define COVEY_RPC_SERVED_CALL_H

#include "rpc.h"

/* NULL on any other thread. Valid until the handler answers the call or passes it to another thread. */
const struct rpc_call *rpc_served_call(void);

#endif
