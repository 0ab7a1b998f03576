/* The request of a call, for rpc_policy.admit. */
#ifndef COVEY_RPC_CALL_REQUEST_H
#define COVEY_RPC_CALL_REQUEST_H

#include "rpc.h"

/* The message lives in the call's arena, and may be changed until the handler runs. A stream may have none yet. */
ProtobufCMessage *rpc_call_request(struct rpc_call *call);
/* Whether a gRPC client wrote the request. False if the gateway or a handler built it.
 * Across members, only writes keep this fact. */
bool rpc_call_is_grpc(const struct rpc_call *call);

#endif
