/* Lets common code run in place of a method's handler, and call that handler as often as it needs. An interceptor sees
 * every call that runs on this member, including those of rpc_here(). */
#ifndef COVEY_RPC_INTERCEPT_H
#define COVEY_RPC_INTERCEPT_H

#include "rpc.h"

struct rpc_intercepted; /* the replaced handler; lives as long as the process */

/* Replaces the handler of a unary method. Call it after rpc_bind() and before listening. */
const struct rpc_intercepted *rpc_intercept(const struct method *method, rpc_handler interceptor, void *ud);
/* Runs the replaced handler with this request. After RPC_LATER, the call may already have been freed. */
int rpc_run_intercepted(const struct rpc_intercepted *handler, struct rpc_call *call, const ProtobufCMessage *request,
                        ProtobufCMessage **response, struct error *err);

#endif
