/* Calls the leader from any member, and finds the member that holds an object. Thread: any that may block. */
#include "cluster_calls.h"

#include "proto/core/cleanup.h"
#include <string.h>

enum { HOLDERS_MAX = 8 };

static struct {
    const char *service;
    holder_find find;
} holders[HOLDERS_MAX];
static size_t holder_count;

int call_own_dispatcher(const struct rpc_options *options, const char *service, const char *method,
                        const ProtobufCMessage *request, ProtobufCMessage **response, struct arena *arena,
                        struct error *err)
{
    struct rpc_channel *channel = member_channel(the_daemon, daemon_id(the_daemon), err);
    if (channel == NULL) {
        return (int)err->code;
    }
    int status = rpc_unary(channel, service, method, request, response, arena, options, err);
    rpc_channel_unref(channel);
    return status;
}

int ask_cluster(const struct rpc_call *behalf, const char *service, const char *method, const ProtobufCMessage *request,
                ProtobufCMessage **response, struct arena *arena, struct error *err)
{
    const struct rpc_options options = {.timeout_ms = ASK_MS, .on_behalf_of = behalf};
    return call_own_dispatcher(&options, service, method, request, response, arena, err);
}

int cluster_notify(const struct rpc_call *behalf, const char *service, const char *method,
                   const ProtobufCMessage *request, struct error *err)
{
    const struct rpc_options options = {.timeout_ms = ASK_MS, .on_behalf_of = behalf, .outlives = true};
    ProtobufCMessage *response = NULL;
    AUTO(arena_clear) struct arena arena;
    arena_init(&arena);
    return call_own_dispatcher(&options, service, method, request, &response, &arena, err);
}

void holder_register(const char *service, holder_find find)
{
    covey_assert(holder_count < HOLDERS_MAX);
    holders[holder_count].service = service;
    holders[holder_count++].find = find;
}

int holder_of(struct rpc_call *call, const ProtobufCMessage *request, uint64_t *member, struct error *err)
{
    const char *service = rpc_call_method(call)->service;
    for (size_t i = 0; i < holder_count; i++) {
        if (strcmp(holders[i].service, service) == 0) {
            return holders[i].find(call, request, member, err);
        }
    }
    return error_set(err, STATUS_INTERNAL, "No holder lookup is registered for %s", service);
}
