/* The handlers of covey.internal.v1.BackendAgent. They run on worker threads and block on tools. */
#include "backend_probes.h"
#include "backends.h"
#include "conntrack.h"
#include "covey/internal/v1/backends.rpc.h"
#include "server/agent/network/firewall/firewall_checks.h"
#include "server/agent/network/overlay/overlay.h"
#include "server/agent/registry/registry.h"
#include "server/agent/registry/statuses.h"
#include "server/agent/runtime/abilities.h"
#include "server/helpers/common/socket_states.h"

#include <stdcountof.h>
#include <stdlib.h>
#include <string.h>

typedef Covey__Internal__V1__BackendAddresses Addresses;

enum { HOLD_MS_MAX = 2 * 60 * 60 * 1000 };

static bool is_listed(const Addresses *list, const char *network, const char *address)
{
    for (size_t i = 0; list != NULL && i < list->n_addresses; i++) {
        if (str_eq(list->addresses[i]->address, address) && str_eq(list->addresses[i]->network, network)) {
            return true;
        }
    }
    return false;
}

/* Drains the listed backends, or with a `hold_ms` of 0 releases them. Adds them to `out`. */
static int change_backends(struct networks *all, const Addresses *list, int64_t hold_ms, uint64_t term,
                           struct conntrack_routes *out, struct error *err)
{
    pthread_mutex_lock(&all->lock);
    struct backend_states *states = &all->backends->states;
    for (struct balancer_state *balancer = states->balancers; balancer != NULL; balancer = balancer->hh.next) {
        for (struct backend *backend = balancer->backends; backend != NULL; backend = backend->hh.next) {
            if (!is_listed(list, balancer->network, backend->address)) {
                continue;
            }
            backend->held_term = term;
            if (hold_ms > 0) {
                backend_drain(states, balancer, backend, hold_ms, time_mono_ms());
            } else {
                backend_release(states, balancer, backend, time_mono_ms());
            }
            conntrack_routes_add(out, balancer, backend);
        }
    }
    const int status = backends__apply(all, err);
    backends__wake(all);
    pthread_mutex_unlock(&all->lock);
    conntrack_forget(out, false);
    return status;
}

static int drain_backends(struct rpc_call *call, const Covey__Internal__V1__DrainBackendsRequest *request,
                          Covey__Internal__V1__DrainBackendsResponse **response, struct error *err, void *ud)
{
    const struct host *host = ud;
    struct conntrack_routes routes = {0};
    if (request->hold_ms <= 0) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "hold_ms must be positive");
    }
    const int status =
        change_backends(host->networks, request->backends,
                        request->hold_ms < HOLD_MS_MAX ? request->hold_ms : HOLD_MS_MAX, request->term, &routes, err);
    *response = arena_alloc(rpc_arena(call), sizeof **response);
    covey__internal__v1__drain_backends_response__init(*response);
    (*response)->wait_ms = conntrack_find_wait(&routes);
    free(routes.items);
    return status;
}

static int release_backends(struct rpc_call *call, const Addresses *request, Covey__V1__Empty **response,
                            struct error *err, void *ud)
{
    const struct host *host = ud;
    struct conntrack_routes routes = {0};
    const int status = change_backends(host->networks, request, 0, 0, &routes, err);
    free(routes.items);
    return status;
}

static int end_stale_drains(struct rpc_call *call, const Covey__Internal__V1__EndStaleDrainsRequest *request,
                            Covey__V1__Empty **response, struct error *err, void *ud)
{
    struct networks *all = ((const struct host *)ud)->networks;
    pthread_mutex_lock(&all->lock);
    backend_states_end_stale_drains(&all->backends->states, request->term);
    pthread_mutex_unlock(&all->lock);
    return STATUS_OK;
}

static void add_reports(const struct balancer_state *balancer, Covey__Internal__V1__ListBackendsResponse *out,
                        struct arena *arena)
{
    char *network = arena_strdup(arena, balancer->network);
    char *listen = arena_strdup(arena, balancer->listen);
    for (const struct backend *backend = balancer->backends; backend != NULL; backend = backend->hh.next) {
        Covey__Internal__V1__BackendReport *report = arena_alloc(arena, sizeof *report);
        covey__internal__v1__backend_report__init(report);
        report->network = network;
        report->listen_address = listen;
        report->endpoint = arena_strdup(arena, backend->key);
        report->status = (char *)backend_status(backend);
        out->reports = arena_grow(arena, out->reports, out->n_reports, sizeof(void *));
        out->reports[out->n_reports++] = report;
    }
}

static int list_backends(struct rpc_call *call, const Covey__Internal__V1__ListBackendsRequest *request,
                         Covey__Internal__V1__ListBackendsResponse **response, struct error *err, void *ud)
{
    struct networks *all = ((const struct host *)ud)->networks;
    const bool one = !str_empty(request->network);
    *response = arena_alloc(rpc_arena(call), sizeof **response);
    covey__internal__v1__list_backends_response__init(*response);
    pthread_mutex_lock(&all->lock);
    const struct backend_states *states = &all->backends->states;
    for (const struct balancer_state *balancer =
             one ? backend_states_find(states, request->network, request->listen_address) : states->balancers;
         balancer != NULL; balancer = one ? NULL : balancer->hh.next) {
        add_reports(balancer, *response, rpc_arena(call));
    }
    pthread_mutex_unlock(&all->lock);
    return STATUS_OK;
}

/* A machine whose guest cannot tell gets the whole time to drain and to start. */
static int read_sockets(struct host *host, const InstanceStatus *instance, const struct socket_query *query,
                        struct socket_states *out, struct error *err)
{
    if (instance->init_pid > 0) {
        return socket_states_read(instance->init_pid, query, out, err);
    }
    char *key = instances__key(instance->project, instance->name);
    const struct runtime_virtualization *machines = instances__runtime(host, key)->virtualization;
    if (machines == NULL || machines->read_sockets(host, key, query, out, ERROR_IGNORED) != STATUS_OK) {
        *out = (struct socket_states){.has_connections = true};
    }
    free(key);
    return STATUS_OK;
}

static int inspect_backend(struct rpc_call *call, const Covey__Internal__V1__InspectBackendRequest *request,
                           Covey__Internal__V1__InspectBackendResponse **response, struct error *err, void *ud)
{
    const struct socket_query query = {.address = request->address,
                                       .tcp = {request->tcp_ports, request->n_tcp_ports},
                                       .udp = {request->udp_ports, request->n_udp_ports}};
    InstanceStatus **all = NULL;
    size_t count = 0;
    *response = arena_alloc(rpc_arena(call), sizeof **response);
    covey__internal__v1__inspect_backend_response__init(*response);
    host_instances(ud, rpc_arena(call), &all, &count);
    for (size_t i = 0; i < count && request->instance != NULL; i++) {
        if (str_eq(all[i]->name, request->instance->name) && str_eq(all[i]->project, request->instance->project) &&
            (all[i]->init_pid > 0 || all[i]->pid > 0)) {
            struct socket_states found = {0};
            const int status = read_sockets(ud, all[i], &query, &found, err);
            (*response)->listens = found.listens;
            (*response)->refuses = found.refuses;
            (*response)->has_connections = found.has_connections;
            return status;
        }
    }
    return error_set(err, STATUS_NOT_FOUND, "The instance has no network namespace on this host");
}

static void add_local_backends(const struct network *network, const struct balancer_state *balancer,
                               struct arena *arena, Addresses *out)
{
    json_t *local = overlay__list_local_addresses(network->driver_state);
    for (const struct backend *backend = balancer->backends; backend != NULL; backend = backend->hh.next) {
        if (json_object_get(local, backend->address) != NULL && !is_listed(out, network->name, backend->address)) {
            Covey__Internal__V1__BackendAddress *address = arena_alloc(arena, sizeof *address);
            covey__internal__v1__backend_address__init(address);
            address->network = arena_strdup(arena, network->name);
            address->address = arena_strdup(arena, backend->address);
            out->addresses = arena_grow(arena, out->addresses, out->n_addresses, sizeof(void *));
            out->addresses[out->n_addresses++] = address;
        }
    }
    json_decref(local);
}

void host_list_local_backends(struct host *host, struct arena *arena, Addresses *out)
{
    struct networks *all = host->networks;
    pthread_mutex_lock(&all->lock);
    for (const struct balancer_state *one = all->backends->states.balancers; one != NULL; one = one->hh.next) {
        const struct network *network = NULL;
        HASH_FIND_STR(all->all, one->network, network);
        if (network != NULL && network->up && network->driver == &overlay_driver &&
            ((const struct overlay_state *)network->driver_state)->topology != NULL) {
            add_local_backends(network, one, arena, out);
        }
    }
    pthread_mutex_unlock(&all->lock);
}

void backends__bind(struct host *host)
{
    static const struct rpc_binding bindings[] = {
        RPC_METHOD(Internal_BackendAgent, DrainBackends, drain_backends),
        RPC_METHOD(Internal_BackendAgent, ReleaseBackends, release_backends),
        RPC_METHOD(Internal_BackendAgent, EndStaleDrains, end_stale_drains),
        RPC_METHOD(Internal_BackendAgent, ListBackends, list_backends),
        RPC_METHOD(Internal_BackendAgent, InspectBackend, inspect_backend),
    };
    rpc_bind("covey.internal.v1.BackendAgent", bindings, countof(bindings), host);
    address_probe__bind(host);
    firewall_checks__bind(host);
}
