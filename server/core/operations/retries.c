/* Finds the operation that an earlier attempt of a request has created, and decides what its caller may see of it. */
#include "operations_private.h"

#include "proto/core/cleanup.h"
#include "proto/rpc/roles.h"
#include "server/core/base/request_key.h"

const char *op__request_key(struct rpc_call *call, const struct op_kind *kind)
{
    char caller[REQUEST_DIGEST_BYTES];
    request_caller_id(call, caller);
    return kind->class != OP_TOKEN ? arena_printf(rpc_arena(call), "%s/%s", rpc_request_id(call), caller) : NULL;
}

/* Reads hide tokens from restricted clients, and everything from untrusted ones. The client that has requested such an
 * operation still gets the response that it has missed. */
static bool may_see_again_locked(const struct op *op, const struct caller *caller)
{
    if (op__visible_locked(op, caller)) {
        return true;
    }
    return str_eq(op->requestor.username, caller->username) &&
           (caller->class == CALLER_NONE || rpc_role_in(caller, op->project) >= RPC_ROLE_OPERATOR);
}

int op__replay_locked(const struct op *op, struct rpc_call *call, Covey__V1__Operation **out, struct error *err)
{
    if (!may_see_again_locked(op, rpc_caller(call))) {
        return op__not_found(err);
    }
    *out = op__shown_to(rpc_caller(call), op__render_locked(op, rpc_arena(call)), op->project, rpc_arena(call));
    return STATUS_OK;
}
