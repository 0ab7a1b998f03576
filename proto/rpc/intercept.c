/* See intercept.h. */
#include "intercept.h"

#include "rpc_private.h"

struct rpc_intercepted {
    struct binding binding;
};

const struct rpc_intercepted *rpc_intercept(const struct method *method, rpc_handler interceptor, void *ud)
{
    struct binding *binding = (struct binding *)rpc__binding(method); /* no other thread reads it yet */
    covey_assert(!method->client_streaming && !method->server_streaming);
    covey_assert(binding->handler != NULL || binding->adapter != NULL);
    struct rpc_intercepted *replaced = xmalloc(sizeof *replaced);
    replaced->binding = *binding;
    *binding = (struct binding){.handler = interceptor, .ud = ud, .brief = binding->brief, .bound = true};
    return replaced;
}

int rpc_run_intercepted(const struct rpc_intercepted *handler, struct rpc_call *call, const ProtobufCMessage *request,
                        ProtobufCMessage **response, struct error *err)
{
    const struct binding *binding = &handler->binding;
    if (binding->adapter != NULL) {
        return binding->adapter(binding->typed, call, request, response, err, binding->ud);
    }
    return binding->handler(call, request, response, err, binding->ud);
}
