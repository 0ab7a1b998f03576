/* The handlers of covey.internal.v1.Agent that concern only virtual machines. They run on worker threads. */
#include "machine_service.h"

#include "covey/internal/v1/agent.rpc.h"
#include "server/agent/qemu/cpu_model.h"

static int describe_host(struct rpc_call *call, const Covey__V1__Empty *request,
                         Covey__Internal__V1__MachineHost **response, struct error *err, void *ud)
{
    Covey__Internal__V1__MachineHost *out = arena_alloc(rpc_arena(call), sizeof *out);
    struct machine_model model = {"", ""};
    covey__internal__v1__machine_host__init(out);
    if (machine_cpu__describe_host(rpc_arena(call), &model, &out->stamp, err) != STATUS_OK) {
        return (int)err->code;
    }
    out->cpu = (char *)model.cpu;
    out->versions = (char *)model.versions;
    *response = out;
    return STATUS_OK;
}

void machine_service__bind(struct host *host)
{
    static const struct rpc_binding bindings[] = {
        RPC_METHOD(Internal_Agent, DescribeMachineHost, describe_host),
    };
    rpc_bind("covey.internal.v1.Agent", bindings, sizeof bindings / sizeof *bindings, host);
}
