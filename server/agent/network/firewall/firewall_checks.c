/* See firewall_checks.h. */
#include "firewall_checks.h"

#include "covey/internal/v1/firewall.rpc.h"
#include "server/agent/network/overlay/overlay.h"
#include "server/model/syntax.h"

#include <stdcountof.h>
#include <time.h>

enum { LOCK_WAIT_S = 2, PEERS_MAX = 4096 };

/* ---- the networks of this host ---- */

static struct bridge_needs needs_of_family(const struct network *network, bool ipv6)
{
    struct bridge_needs needs = {.neighbors = bridged_frames_are_filtered(ipv6)};
    if (!network__subnet(network, ipv6 ? "ipv6" : "ipv4", &needs.gateway)) {
        /* Only on a bridge without any address must the instances use this family. */
        return (struct bridge_needs){.neighbors = needs.neighbors && !ipv6 && !bridge__has_subnet(network)};
    }
    needs.dns = true;
    needs.dhcp = ipv6 ? network__bool(network, "ipv6.dhcp") && network__bool(network, "ipv6.dhcp.stateful")
                      : network__bool(network, "ipv4.dhcp");
    needs.outgoing = network__bool(network, ipv6 ? "ipv6.routing" : "ipv4.routing");
    return needs;
}

static void add_tunnel(const struct network *network, struct firewall_needs *needs, struct arena *arena)
{
    const struct overlay_state *state = network->driver_state;
    if (state->topology == NULL) {
        return;
    }
    const char **peers = arena_alloc(arena, (state->topology->n_members + 1) * sizeof *peers);
    for (size_t i = 0; i < state->topology->n_members; i++) {
        if (overlay__is_peer(state, state->topology->members[i])) {
            peers[needs->peer_count++] = arena_strdup(arena, state->topology->members[i]->tunnel_address);
        }
    }
    if (needs->peer_count > 0) {
        needs->peers = peers;
        needs->address = arena_strdup(arena, state->own->tunnel_address);
        needs->tunnel_port = (int)overlay__number(network, "overlay.port");
        needs->encrypted = network__bool(network, "overlay.encryption");
    }
}

int networks_list_firewall_needs(struct host *host, struct firewall_needs **out, size_t *count, struct arena *arena,
                                 struct error *err)
{
    struct networks *all = host->networks;
    struct timespec until;
    *out = NULL;
    *count = 0;
    clock_gettime(CLOCK_REALTIME, &until);
    until.tv_sec += LOCK_WAIT_S;
    if (pthread_mutex_timedlock(&all->lock, &until) != 0) {
        return error_set(err, STATUS_UNAVAILABLE, "A network is being changed");
    }
    for (const struct network *network = all->all; network != NULL; network = network->hh.next) {
        if (!network->up || network->driver->plan_firewall == NULL) {
            continue;
        }
        struct firewall_needs needs = {.bridge = arena_strdup(arena, network->name),
                                       .families = {needs_of_family(network, false), needs_of_family(network, true)}};
        if (network->driver == &overlay_driver) {
            add_tunnel(network, &needs, arena);
        }
        *out = arena_grow(arena, *out, *count, sizeof needs);
        (*out)[(*count)++] = needs;
    }
    pthread_mutex_unlock(&all->lock);
    return STATUS_OK;
}

/* ---- the questions of `covey cluster form` ---- */

static int check_request(const Covey__Internal__V1__InspectFirewallRequest *request, struct error *err)
{
    if (request->member_port > UINT16_MAX || request->tunnel_port > UINT16_MAX || request->session_port > UINT16_MAX ||
        request->discovery_port > UINT16_MAX) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "A port must be at most %d", UINT16_MAX);
    }
    if (!str_empty(request->address) && !ip_valid(request->address)) {
        return error_invalid(err, "address", "The address must be an IP address");
    }
    if (request->n_peers > PEERS_MAX) {
        return error_invalid(err, "peers", "There must be at most %d peers", PEERS_MAX);
    }
    if (!str_empty(request->bridge) && !plain_interface_name_valid(request->bridge)) {
        return error_invalid(err, "bridge", "The bridge must have the name of a network");
    }
    return STATUS_OK;
}

/* A network that this host has already needs only what its configuration says. */
static int describe_bridge(struct host *host, const char *name, struct firewall_needs *needs, struct arena *arena,
                           struct error *err)
{
    struct firewall_needs *existing = NULL;
    size_t count = 0;
    if (networks_list_firewall_needs(host, &existing, &count, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    needs->bridge = name;
    for (size_t i = 0; i < 2; i++) {
        struct bridge_needs *family = &needs->families[i];
        *family = (struct bridge_needs){
            .dhcp = i == 0, .dns = true, .outgoing = true, .neighbors = bridged_frames_are_filtered(i == 1)};
        for (size_t k = 0; k < count; k++) {
            *family = str_eq(existing[k].bridge, name) ? existing[k].families[i] : *family;
        }
        family->published = family->outgoing;
    }
    return STATUS_OK;
}

static int inspect_firewall(struct rpc_call *call, const Covey__Internal__V1__InspectFirewallRequest *request,
                            Covey__Internal__V1__InspectFirewallResponse **response, struct error *err, void *ud)
{
    struct arena *arena = rpc_arena(call);
    struct firewall_survey survey = {0};
    struct firewall_advice advice;
    struct firewall_needs needs = {.address = request->address,
                                   .peers = (const char *const *)request->peers,
                                   .peer_count = request->n_peers,
                                   .member_port = (int)request->member_port,
                                   .tunnel_port = (int)request->tunnel_port,
                                   .encrypted = request->encrypted,
                                   .session_port = (int)request->session_port,
                                   .discovery_port = (int)request->discovery_port,
                                   .ceph = request->ceph};
    if (check_request(request, err) != STATUS_OK ||
        (!str_empty(request->bridge) && describe_bridge(ud, request->bridge, &needs, arena, err) != STATUS_OK) ||
        firewall_survey_read(&survey, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    *response = arena_alloc(arena, sizeof **response);
    covey__internal__v1__inspect_firewall_response__init(*response);
    if (firewall_advise(&survey, &needs, &advice, arena)) {
        (*response)->cause = (char *)advice.cause;
        (*response)->fix = (char *)advice.fix;
    }
    return STATUS_OK;
}

void firewall_checks__bind(struct host *host)
{
    static const struct rpc_binding bindings[] = {
        RPC_METHOD(Internal_FirewallAgent, InspectFirewall, inspect_firewall)};
    rpc_bind("covey.internal.v1.FirewallAgent", bindings, countof(bindings), host);
}
