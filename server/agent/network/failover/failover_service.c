/* The agent's handlers for failover addresses. They run on worker threads and may block. */
#include "failover_private.h"

#include "covey/internal/v1/agent.rpc.h"
#include "proto/rpc/rpc.h"
#include "server/agent/network/network_private.h"

#include <errno.h>
#include <stdcountof.h>

static char *hwaddr_text(const uint8_t hwaddr[MAC_BYTES], struct arena *arena)
{
    return arena_printf(arena, "%02x:%02x:%02x:%02x:%02x:%02x", hwaddr[0], hwaddr[1], hwaddr[2], hwaddr[3], hwaddr[4],
                        hwaddr[5]);
}

static int probe_address(struct rpc_call *call, const Covey__Internal__V1__ProbeLinkAddressRequest *request,
                         Covey__Internal__V1__ProbeLinkAddressResponse **response, struct error *err, void *ud)
{
    struct ifaddrs *interfaces = NULL;
    struct subnet address;
    struct failover_link link;
    uint8_t hwaddr[MAC_BYTES];
    bool answered = false;
    if (packet_address_parse(request->address, &address) != 0) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "Invalid address \"%.64s\"", request->address);
    }
    if (getifaddrs(&interfaces) != 0) {
        return error_errno(err, errno, "Failed to list the network interfaces");
    }
    failover_link_find(interfaces, &address, &link);
    freeifaddrs(interfaces);
    Covey__Internal__V1__ProbeLinkAddressResponse *out = *response = arena_alloc(rpc_arena(call), sizeof *out);
    covey__internal__v1__probe_link_address_response__init(out);
    out->on_link = link.has_carrier;
    out->own = link.has_address || link.is_hosts_own;
    if (out->on_link && !out->own && failover_link_probe(&link, &address, &answered, hwaddr, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (answered) {
        out->hwaddr = hwaddr_text(hwaddr, rpc_arena(call));
    }
    return STATUS_OK;
}

static Covey__Internal__V1__FailoverReport *describe(const struct failover_address *address, struct arena *arena)
{
    const struct election *election = &address->election;
    const struct error *failure = address->failure.code != STATUS_OK ? &address->failure : &failover.failure;
    Covey__Internal__V1__FailoverReport *report = arena_alloc(arena, sizeof *report);
    covey__internal__v1__failover_report__init(report);
    report->address = arena_strdup(arena, address->text);
    report->holds = election->holds;
    report->stands_by = address->socket >= 0 && !election->holds && election->priority != PRIORITY_RESIGNING;
    report->holder = election_is_answered(election) ? election->holder : 0;
    if (election_hears_foreign_host(election)) {
        report->foreign_hwaddr = hwaddr_text(address->answerer, arena);
    }
    if (failure->code != STATUS_OK) {
        report->error = arena_strdup(arena, failure->text);
    }
    return report;
}

static int report_addresses(struct rpc_call *call, const Covey__V1__Empty *request,
                            Covey__Internal__V1__FailoverReports **response, struct error *err, void *ud)
{
    Covey__Internal__V1__FailoverReports *out = *response = arena_alloc(rpc_arena(call), sizeof *out);
    covey__internal__v1__failover_reports__init(out);
    pthread_mutex_lock(&failover.lock);
    out->reports = arena_alloc(rpc_arena(call), (failover.count + 1) * sizeof(void *));
    for (size_t i = 0; i < failover.count; i++) {
        out->reports[out->n_reports++] = describe(&failover.addresses[i], rpc_arena(call));
    }
    pthread_mutex_unlock(&failover.lock);
    return STATUS_OK;
}

static int drain_addresses(struct rpc_call *call, const Covey__V1__Empty *request, Covey__V1__Empty **response,
                           struct error *err, void *ud)
{
    failover__drain(true);
    return STATUS_OK;
}

void failover__bind(void)
{
    static const struct rpc_binding bindings[] = {
        RPC_METHOD(Internal_Agent, ProbeLinkAddress, probe_address),
        RPC_METHOD(Internal_Agent, ReportFailoverAddresses, report_addresses),
        RPC_METHOD(Internal_Agent, DrainFailoverAddresses, drain_addresses),
    };
    rpc_bind("covey.internal.v1.Agent", bindings, countof(bindings), NULL);
}
