/* Binds covey.internal.v1.Agent. Each subdirectory binds its own methods; the handlers here span several of them. They
 * run on the agent's worker threads and may block. */
#include "covey/internal/v1/agent.rpc.h"
#include "host.h"
#include "server/agent/application/application.h"
#include "server/agent/devices/devices.h"
#include "server/agent/disks/disk_service.h"
#include "server/agent/images/images.h"
#include "server/agent/instance/instance.h"
#include "server/agent/instance/machine_service.h"
#include "server/agent/network/networks.h"
#include "server/agent/storage/pools.h"
#include "server/agent/storage/storage.h"
#include "server/agent/system/load.h"
#include "server/agent/transfer/transfers.h"
#include "unknown.h"
#include <stdcountof.h>

static int remove_unknown(struct rpc_call *call, const Covey__Internal__V1__RemoveUnknownRequest *request,
                          Covey__V1__Empty **response, struct error *err, void *ud)
{
    return unknown__remove(ud, request, err);
}

static int get_host_state(struct rpc_call *call, const Covey__Internal__V1__HostStateRequest *request,
                          Covey__V1__MemberState **response, struct error *err, void *ud)
{
    struct arena *arena = rpc_arena(call);
    Covey__V1__MemberState *out = arena_alloc(arena, sizeof(*out));
    covey__v1__member_state__init(out);
    out->sysinfo = arena_alloc(arena, sizeof(*out->sysinfo));
    host__load(out->sysinfo, arena);
    out->storage_pools = arena_alloc(arena, (request->n_pools + 1) * sizeof(void *));
    for (size_t i = 0; i < request->n_pools; i++) {
        Covey__V1__MemberState__StoragePoolsEntry *entry = arena_alloc(arena, sizeof(*entry));
        covey__v1__member_state__storage_pools_entry__init(entry);
        entry->key = request->pools[i]->name;
        if (pools__resources(ud, request->pools[i], arena, &entry->value, err))
            return err->code;
        out->storage_pools[out->n_storage_pools++] = entry;
    }
    *response = out;
    return STATUS_OK;
}

void host_bind(struct host *host)
{
    static const struct rpc_binding bindings[] = {
        RPC_METHOD(Internal_Agent, RemoveUnknown, remove_unknown),
        RPC_METHOD(Internal_Agent, GetHostState, get_host_state),
    };
    rpc_bind("covey.internal.v1.Agent", bindings, countof(bindings), host);
    transfers__bind(host);
    instances__bind(host);
    machine_service__bind(host);
    devices__bind(host);
    networks__bind(host);
    images__bind(host);
    application__bind(host);
    storage__bind(host);
    disk_service__bind(host);
}
