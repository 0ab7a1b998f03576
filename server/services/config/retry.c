/* See retry.h. */
#include "retry.h"

#include "covey/internal/v1/control.pb-c.h"
#include "server/core/base/cluster_calls.h"

int config_accept_retry(struct rpc_call *call, struct error *err)
{
    /* The leader looks up the request ID before it compares ETags, so a write that cannot match succeeds only as a
     * repetition. */
    Covey__Internal__V1__SetConfigRequest request = COVEY__INTERNAL__V1__SET_CONFIG_REQUEST__INIT;
    request.if_match = "never";
    const struct rpc_options options = {.request_id = rpc_request_id(call), .on_behalf_of = call};
    ProtobufCMessage *response = NULL;
    struct error lookup = ERROR_INIT;
    const int status = call_own_dispatcher(&options, "covey.internal.v1.Control", "SetConfig", &request.base, &response,
                                           rpc_arena(call), &lookup);
    if (status == STATUS_OK) {
        *err = (struct error)ERROR_INIT;
        return STATUS_OK;
    }
    if (status != STATUS_ABORTED) {
        *err = lookup;
    }
    return (int)err->code;
}
