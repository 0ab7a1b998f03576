/* See own_call.h. */
#include "own_call.h"

#include "server/core/base/daemon.h"

void own_call_start(struct rpc_call *behalf, const char *path, const ProtobufCMessage *request, int64_t timeout_ms,
                    own_call_done *done, void *ud)
{
    const struct method *method = registry_method_by_path(path);
    covey_assert(method != NULL && method->input == request->descriptor);
    const struct rpc_options options = {
        .timeout_ms = timeout_ms, .request_id = method->write ? rpc_request_id(behalf) : NULL, .on_behalf_of = behalf};
    struct error err = ERROR_INIT;
    struct rpc_channel *channel = member_channel(the_daemon, daemon_id(the_daemon), &err);
    if (channel == NULL) {
        done((int)err.code, NULL, &err, ud);
        return;
    }
    rpc_call_ref(behalf); /* `done` may release the caller's reference at once */
    rpc_unary_async(channel, method, request, &options, done, ud);
    rpc_call_unref(behalf);
    rpc_channel_unref(channel);
}

bool own_call_may_recover(int status)
{
    return status == STATUS_UNAVAILABLE || status == STATUS_UNKNOWN || status == STATUS_DEADLINE_EXCEEDED ||
           status == STATUS_RESOURCE_EXHAUSTED;
}
