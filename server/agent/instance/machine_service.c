/* The handlers of the agent that concern only virtual machines. They run on worker threads. */
#include "machine_service.h"

#include "covey/internal/v1/agent.rpc.h"
#include "covey/internal/v1/saved_state.rpc.h"
#include "saved_state.h"
#include "server/agent/runtime/abilities.h"
#include "server/model/instances/instance_type.h"
#include "server/model/machines/machine_cpu.h"
#include <stdcountof.h>

static int describe_host(struct rpc_call *call, const Covey__V1__Empty *request,
                         Covey__Internal__V1__MachineHost **response, struct error *err, void *ud)
{
    Covey__Internal__V1__MachineHost *out = arena_alloc(rpc_arena(call), sizeof *out);
    struct machine_model model = {"", ""};
    covey__internal__v1__machine_host__init(out);
    const struct runtime *runtime = runtime_find(ud, instance_type_name(INSTANCE_TYPE_MACHINE), err);
    if (runtime == NULL ||
        runtime->virtualization->describe_host(rpc_arena(call), &model, &out->stamp, err) != STATUS_OK) {
        return (int)err->code;
    }
    out->cpu = (char *)model.cpu;
    out->versions = (char *)model.versions;
    *response = out;
    return STATUS_OK;
}

static int find_saved_state(struct rpc_call *call, const Covey__Internal__V1__FindSavedStateRequest *request,
                            Covey__Internal__V1__FindSavedStateResponse **response, struct error *err, void *ud)
{
    bool found = false;
    if (saved_state__find(ud, request->spec, request->run, &found, err) != STATUS_OK) {
        return (int)err->code;
    }
    *response = arena_alloc(rpc_arena(call), sizeof **response);
    covey__internal__v1__find_saved_state_response__init(*response);
    (*response)->found = found;
    return STATUS_OK;
}

static int discard_saved_state(struct rpc_call *call, const VolumeSpec *request, Covey__V1__Empty **response,
                               struct error *err, void *ud)
{
    return saved_state__discard(ud, request, err);
}

void machine_service__bind(struct host *host)
{
    static const struct rpc_binding bindings[] = {
        RPC_METHOD(Internal_Agent, DescribeMachineHost, describe_host),
    };
    static const struct rpc_binding state[] = {
        RPC_METHOD(Internal_SavedStateAgent, FindSavedState, find_saved_state),
        RPC_METHOD(Internal_SavedStateAgent, DiscardSavedState, discard_saved_state),
    };
    rpc_bind("covey.internal.v1.Agent", bindings, countof(bindings), host);
    rpc_bind("covey.internal.v1.SavedStateAgent", state, countof(state), host);
}
