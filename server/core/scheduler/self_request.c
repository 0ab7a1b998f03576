/* See self_request.h. */
#include "self_request.h"

#include "covey/v1/operation.pb-c.h"
#include "server/core/base/daemon.h"
#include "server/core/base/routine.h"
#include <string.h>

const char *self_request_id(const char *key, struct arena *arena)
{
    char hash[65];
    sha256_hex(key, strlen(key), hash);
    return arena_printf(arena, "%.8s-%.4s-%.4s-%.4s-%.12s", hash, hash + 8, hash + 12, hash + 16, hash + 20);
}

static int wait_for_operation(struct rpc_channel *self, const Covey__V1__Operation *operation, int64_t wait_ms,
                              struct arena *arena, struct error *err)
{
    Covey__V1__WaitOperationRequest request = COVEY__V1__WAIT_OPERATION_REQUEST__INIT;
    const struct rpc_options options = {.timeout_ms = wait_ms};
    ProtobufCMessage *ended = NULL;
    request.id = operation->id;
    if (rpc_unary(self, "covey.v1.Operations", "WaitOperation", &request.base, &ended, arena, &options, err) !=
        STATUS_OK) {
        return (int)err->code;
    }
    const char *failure = ((const Covey__V1__Operation *)ended)->err;
    return str_empty(failure) ? STATUS_OK : error_set(err, STATUS_FAILED_PRECONDITION, "%s", failure);
}

int self_request_send(const struct self_request *request, struct arena *arena, struct error *err)
{
    const char *address = request->is_routine ? ROUTINE_ADDRESS : SCHEDULER_ADDRESS;
    const char *const scheduler[] = {OWN_REQUEST_KEY, "1", "covey-caller-protocol", "unix", "covey-caller-address",
                                     address,         NULL};
    static const char *const own[] = {OWN_REQUEST_KEY, "1", NULL};
    const struct rpc_options options = {.request_id =
                                            request->key != NULL ? self_request_id(request->key, arena) : NULL,
                                        .metadata = request->scheduled || request->is_routine ? scheduler : own};
    ProtobufCMessage *answer = NULL;
    struct rpc_channel *self = member_channel(the_daemon, daemon_id(the_daemon), err);
    if (self == NULL) {
        return (int)err->code;
    }
    int status = rpc_unary(self, request->service, request->method, request->request, &answer, arena, &options, err);
    if (status == STATUS_OK && request->wait_ms != 0) {
        status = wait_for_operation(self, (const Covey__V1__Operation *)answer, request->wait_ms, arena, err);
    }
    rpc_channel_unref(self);
    return status;
}
