/* The handlers that change the devices of a running container. They run on the agent's worker threads and may block. */
#include "covey/internal/v1/agent.rpc.h"
#include "devices.h"
#include "nic_claims.h"
#include "proto/rpc/rpc.h"
#include "server/agent/registry/registry.h"

static int follow_devices(struct rpc_call *call, const InstanceSpec *request,
                          Covey__Internal__V1__InstanceKeys **response, struct error *err, void *ud)
{
    AUTO(host_job_end) struct host_job *job = NULL;
    struct host *host = ud;
    if (instances__check_spec(request, err) != STATUS_OK ||
        (instances__alive(instances__status(host, request, NULL)) && host->config.before_start != NULL &&
         host->config.before_start(host->config.ud, request, err) != STATUS_OK)) {
        return (int)err->code;
    }
    if (host_job_begin_if_known(host, (struct host_job_request){.spec = request, .call = call}, &job, err) !=
        STATUS_OK) {
        return (int)err->code;
    }
    return job != NULL ? devices__apply(job, request, rpc_arena(call), response, err) : STATUS_OK;
}

static int follow_disks(struct rpc_call *call, const InstanceSpec *request, Covey__V1__Empty **response,
                        struct error *err, void *ud)
{
    Covey__Internal__V1__InstanceKeys *keys = NULL; /* this older method returns no keys */
    return follow_devices(call, request, &keys, err, ud);
}

void devices__bind(struct host *host)
{
    static const struct rpc_binding bindings[] = {
        RPC_METHOD(Internal_Agent, FollowDevices, follow_devices),
        RPC_METHOD(Internal_Agent, FollowDisks, follow_disks),
    };
    interfaces__register_nics(nic_claims__list);
    rpc_bind("covey.internal.v1.Agent", bindings, sizeof bindings / sizeof *bindings, host);
}
