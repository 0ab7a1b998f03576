/* See strictness.h. */
#include "strictness.h"

#include "proto/rpc/call_request.h"
#include "view.h"

bool call_is_strict(const struct rpc_call *call)
{
    const struct caller *caller = rpc_caller(call);
    return rpc_call_is_grpc(call) || caller->restricted || str_eq(caller->protocol, VIEW_LOGIN_PROTOCOL) ||
           rpc_metadata(call, STRICT_CALL_KEY) != NULL;
}
