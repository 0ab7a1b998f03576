/* See own_call.h. */
#include "own_call.h"

#include "server/core/base/daemon.h"
#include "server/core/base/strictness.h"

static void start(struct rpc_call *behalf, const char *path, const ProtobufCMessage *request,
                  struct rpc_options options, own_call_done *done, void *ud)
{
    const struct method *method = registry_method_by_path(path);
    covey_assert(method != NULL && method->input == request->descriptor);
    covey_assert(method->write == (options.request_id != NULL));
    static const char *const strict[] = {STRICT_CALL_KEY, "1", NULL};
    options.on_behalf_of = behalf;
    options.metadata = method->write && call_is_strict(behalf) ? strict : NULL;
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

void own_call_start(struct rpc_call *behalf, const char *path, const ProtobufCMessage *request, int64_t timeout_ms,
                    own_call_done *done, void *ud)
{
    start(behalf, path, request, (struct rpc_options){.timeout_ms = timeout_ms}, done, ud);
}

void own_call_write(struct rpc_call *behalf, const char *path, const ProtobufCMessage *request, const char *request_id,
                    own_call_done *done, void *ud)
{
    start(behalf, path, request, (struct rpc_options){.request_id = request_id}, done, ud);
}

bool own_call_may_recover(int status)
{
    return status == STATUS_UNAVAILABLE || status == STATUS_UNKNOWN || status == STATUS_DEADLINE_EXCEEDED ||
           status == STATUS_RESOURCE_EXHAUSTED;
}
