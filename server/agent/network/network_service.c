/* The handlers for managed networks. They run on the agent's worker threads and may block. */
#include "covey/internal/v1/agent.rpc.h"
#include "covey/internal/v1/interfaces.rpc.h"
#include "covey/internal/v1/network_rules.rpc.h"
#include "host_subnets.h"
#include "interface_users.h"
#include "network_private.h"
#include "server/agent/network/backends/backend_probes.h"
#include "server/agent/network/lan/lans.h"
#include "server/agent/network/ovn/ovn_private.h"
#include <stdcountof.h>

static int apply_network(struct rpc_call *call, const NetworkSpec *request, Covey__V1__Empty **response,
                         struct error *err, void *ud)
{
    const int status = networks__apply(ud, request, err);
    networks__changed(ud);
    return status;
}

static int check_new_network(struct rpc_call *call, const NetworkSpec *request, Covey__V1__Empty **response,
                             struct error *err, void *ud)
{
    return interfaces__check_new_network(ud, request, rpc_arena(call), err);
}

static int remove_network(struct rpc_call *call, const NetworkSpec *request, Covey__V1__Empty **response,
                          struct error *err, void *ud)
{
    const int status = networks__remove(ud, request, err);
    networks__changed(ud);
    return status;
}

static int set_network_rules(struct rpc_call *call, const Covey__Internal__V1__NetworkRules *request,
                             Covey__V1__Empty **response, struct error *err, void *ud)
{
    Covey__Internal__V1__NetworkRulesChange change = COVEY__INTERNAL__V1__NETWORK_RULES_CHANGE__INIT;
    change.rules = (Covey__Internal__V1__NetworkRules *)request;
    return networks__change_rules(ud, &change, true, err);
}

static int change_network_rules(struct rpc_call *call, const Covey__Internal__V1__NetworkRulesChange *request,
                                Covey__V1__Empty **response, struct error *err, void *ud)
{
    return networks__change_rules(ud, request, false, err);
}

static int get_network_leases(struct rpc_call *call, const NetworkSpec *request,
                              Covey__V1__ListNetworkLeasesResponse **response, struct error *err, void *ud)
{
    return networks__leases(ud, request, rpc_arena(call), response, err);
}

static int add_unmanaged_subnets(struct host *host, Covey__Internal__V1__HostNetworks *out, struct arena *arena,
                                 struct error *err)
{
    struct host_subnet *subnets = NULL;
    size_t count = 0;
    if (host_subnets_list(host, &subnets, &count, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    out->unmanaged = arena_alloc(arena, (count + 1) * sizeof(void *));
    for (size_t i = 0; i < count; i++) {
        if (subnets[i].is_managed) {
            continue;
        }
        Covey__Internal__V1__InterfaceSubnet *one = arena_alloc(arena, sizeof *one);
        covey__internal__v1__interface_subnet__init(one);
        one->interface = (char *)subnets[i].interface;
        one->subnet = arena_alloc(arena, SUBNET_TEXT_MAX);
        subnet_text(&subnets[i].subnet, true, one->subnet);
        out->unmanaged[out->n_unmanaged++] = one;
    }
    return STATUS_OK;
}

static int list_host_networks(struct rpc_call *call, const Covey__Internal__V1__ListHostNetworksRequest *request,
                              Covey__Internal__V1__HostNetworks **response, struct error *err, void *ud)
{
    Covey__Internal__V1__HostNetworks *out = arena_alloc(rpc_arena(call), sizeof(*out));
    covey__internal__v1__host_networks__init(out);
    networks__list(ud, rpc_arena(call), out);
    *response = out;
    if (!request->subnets) {
        return STATUS_OK;
    }
    if (interfaces__subnets(rpc_arena(call), &out->subnets, &out->n_subnets, err) != STATUS_OK) {
        return (int)err->code;
    }
    return add_unmanaged_subnets(ud, out, rpc_arena(call), err);
}

void networks__bind(struct host *host)
{
    static const struct rpc_binding bindings[] = {
        RPC_METHOD(Internal_Agent, ApplyNetwork, apply_network),
        RPC_METHOD(Internal_Agent, RemoveNetwork, remove_network),
        RPC_METHOD(Internal_Agent, SetNetworkRules, set_network_rules),
        RPC_METHOD(Internal_Agent, GetNetworkLeases, get_network_leases),
        RPC_METHOD(Internal_Agent, ListHostNetworks, list_host_networks),
    };
    rpc_bind("covey.internal.v1.Agent", bindings, countof(bindings), host);
    static const struct rpc_binding rules[] = {
        RPC_METHOD(Internal_RulesAgent, ChangeNetworkRules, change_network_rules)};
    rpc_bind("covey.internal.v1.RulesAgent", rules, countof(rules), host);
    static const struct rpc_binding interfaces[] = {
        RPC_METHOD(Internal_InterfaceAgent, CheckNewNetwork, check_new_network)};
    rpc_bind("covey.internal.v1.InterfaceAgent", interfaces, countof(interfaces), host);
    backends__bind(host);
    overlay__bind(host);
    lans__bind(host);
    ovn__bind(host);
    failover__bind();
}
