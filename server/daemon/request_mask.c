/* See request_mask.h. */
#include "request_mask.h"

#include "proto/rpc/call_request.h"
#include "server/core/base/mask.h"

int request_mask_apply(struct rpc_call *call, struct error *err)
{
    ProtobufCMessage *request = rpc_call_method(call)->write ? rpc_call_request(call) : NULL;
    if (request == NULL) {
        return STATUS_OK;
    }
    if (!rpc_call_is_grpc(call)) {
        mask_drop_keys(request);
        return STATUS_OK;
    }
    return mask_apply(request, rpc_arena(call), err);
}
