/* See ovn_drain.h. No host can reach the inside of an OVN network, so an instance's own member looks at its sockets. */
#include "ovn_drain.h"

#include "backends.h"
#include "covey/internal/v1/backends.call.h"
#include "covey/internal/v1/backends.rpc.h"
#include "server/cluster/members.h"
#include "server/core/base/background_task.h"
#include "server/core/base/cluster_calls.h"
#include "server/services/networks/delivery/catch_up.h"
#include "server/services/networks/delivery/drain.h"
#include "server/services/ovn/ovn.h"
#include "server/services/ovn/withdrawals.h"
#include "targets.h"

#include <stdcountof.h>
#include <unistd.h>

enum {
    POLL_MS = 200,        /* between two looks at an instance's sockets */
    IDLE_MS = 1000,       /* between two looks at withdrawn backends that do not run */
    LISTEN_MS = 60000,    /* then a running backend is used in any case: it may pass its ports on without a socket */
    INHERITED_MS = 30000, /* for which a former leader's draining lasts, unless a stop renews or ends it */
    CODE_RUNNING = 103,
};

typedef Covey__Internal__V1__DrainInstancesRequest DrainRequest;
typedef Covey__Internal__V1__InspectBackendResponse Inspection;

/* ---- on the leader: an instance's sockets ---- */

static void add_port(uint32_t **ports, size_t *count, int port, struct arena *arena)
{
    *ports = arena_grow(arena, *ports, *count, sizeof **ports);
    (*ports)[(*count)++] = (uint32_t)port;
}

/* Without `all_ports`, the first port of each list stands for all. Returns NULL if the member cannot tell. */
static const Inspection *inspect(const struct backend_uses *uses, const struct backend_use *use, bool all_ports)
{
    Covey__Internal__V1__BackendInstance instance = COVEY__INTERNAL__V1__BACKEND_INSTANCE__INIT;
    Covey__Internal__V1__InspectBackendRequest request = COVEY__INTERNAL__V1__INSPECT_BACKEND_REQUEST__INIT;
    Inspection *response = NULL;
    instance.project = (char *)uses->project;
    instance.name = (char *)uses->name;
    request.instance = &instance;
    request.address = (char *)use->address;
    const struct balancer_endpoints endpoints = balancer_list_endpoints(use->placed.balancer, all_ports, uses->arena);
    for (size_t i = 0; i < endpoints.count; i++) {
        const struct balancer_endpoint *endpoint = &endpoints.items[i];
        if (str_eq(endpoint->address, use->address) && str_eq(endpoint->listen->protocol, "udp")) {
            add_port(&request.udp_ports, &request.n_udp_ports, endpoint->port, uses->arena);
        } else if (str_eq(endpoint->address, use->address)) {
            add_port(&request.tcp_ports, &request.n_tcp_ports, endpoint->port, uses->arena);
        }
    }
    const int status = backend_agent_inspect_backend(to_agent(uses->member, uses->arena, BACKEND_CALL_MS), &request,
                                                     &response, ERROR_IGNORED);
    return status == STATUS_OK ? response : NULL;
}

/* ---- on the leader: giving backends back ---- */

static bool listens(const struct ovn_withdrawal *entry, struct arena *arena)
{
    struct backend_uses uses = {.instance = entry->instance, .arena = arena};
    if (backends__read_uses(&uses, ERROR_IGNORED) != STATUS_OK) {
        return false;
    }
    for (size_t i = 0; i < uses.count; i++) {
        const struct backend_use *use = &uses.items[i];
        if (use->placed.network_id != entry->network || !str_eq(use->address, entry->address)) {
            continue;
        }
        const Inspection *found = inspect(&uses, use, false);
        if (found == NULL || !found->listens) {
            return false;
        }
    }
    return true;
}

struct owner {
    const struct ovn_withdrawal *entry;
    struct arena *arena;
    uint64_t member; /* 0 if the instance has been deleted, or has lost the address */
    int64_t instance;
    const char *project, *name;
};

static int read_owner(struct sql *sql, void *ud, struct error *err)
{
    struct owner *owner = ud;
    struct sql_stmt *row =
        sql_query(sql,
                  "SELECT i.node_id, p.name, i.name, i.id FROM instances AS i JOIN projects AS p ON p.id = i.project_id"
                  " CROSS JOIN networks_addresses AS a ON a.instance_id = i.id"
                  " WHERE i.id = coalesce(nullif(?1, 0), (SELECT a.instance_id FROM networks_addresses AS a"
                  " WHERE a.network_id = ?2 AND ?3 IN (a.ipv6, " SQL_NIC_IPV4 ")))"
                  " AND +a.network_id = ?2 AND ?3 IN (a.ipv6, " SQL_NIC_IPV4 ")",
                  "iis", owner->entry->instance, owner->entry->network, owner->entry->address);
    if (sql_next(row)) {
        owner->member = (uint64_t)sql_int(row, 0);
        owner->project = arena_strdup(owner->arena, sql_text(row, 1));
        owner->name = arena_strdup(owner->arena, sql_text(row, 2));
        owner->instance = sql_int(row, 3);
    }
    return sql_done(row, err);
}

/* Returns the time until the next look. */
static int64_t watch_backend(struct ovn_withdrawal entry, struct arena *arena)
{
    struct owner owner = {.entry = &entry, .arena = arena};
    const bool expired = time_mono_ms() >= entry.until_ms;
    if ((entry.state == OVN_BACKEND_DRAINING && !expired) ||
        daemon_read(the_daemon, DB_LOCAL, read_owner, &owner, NULL, ERROR_IGNORED) != STATUS_OK) {
        return IDLE_MS;
    }
    if (owner.member != 0 && entry.instance == 0) {
        entry.instance = owner.instance;
        entry.until_ms = time_mono_ms() + (entry.state == OVN_BACKEND_DRAINING ? INHERITED_MS : LISTEN_MS);
    } else if (owner.member != 0 &&
               (entry.state == OVN_BACKEND_DRAINING ||
                instance_status(the_daemon, owner.member, owner.project, owner.name, NULL) != CODE_RUNNING)) {
        entry.state = OVN_BACKEND_AWAITED;
        entry.until_ms = time_mono_ms() + LISTEN_MS;
    } else if (owner.member == 0 || expired || listens(&entry, arena)) {
        entry.state = OVN_BACKEND_IN_USE;
    } else {
        return POLL_MS;
    }
    ovn_withdrawal_set(&entry);
    return IDLE_MS;
}

static int64_t watch_backends(void *ud)
{
    struct arena arena;
    size_t count = 0;
    int64_t pause_ms = IDLE_MS;
    arena_init(&arena);
    const struct ovn_withdrawal *entries = ovn_withdrawals_list(&arena, &count);
    for (size_t i = 0; i < count && background_pause(0); i++) {
        const int64_t own_ms = watch_backend(entries[i], &arena);
        pause_ms = own_ms < pause_ms ? own_ms : pause_ms;
    }
    arena_clear(&arena);
    return count > 0 ? pause_ms : BACKGROUND_DONE;
}

static void request_watching(void)
{
    static struct background_task watcher = {.name = "ovn-backends", .run = watch_backends};
    background_task_request(&watcher);
}

/* ---- on the leader: one step ---- */

/* Returns whether OVN has to follow. */
static bool withdraw(const struct backend_uses *uses, int64_t hold_ms)
{
    bool changed = false;
    for (size_t i = 0; i < uses->count; i++) {
        const struct backend_use *use = &uses->items[i];
        struct ovn_withdrawal entry = {.network = use->placed.network_id,
                                       .instance = uses->instance,
                                       .state = hold_ms > 0 ? OVN_BACKEND_DRAINING : OVN_BACKEND_AWAITED,
                                       .until_ms = time_mono_ms() + (hold_ms > 0 ? hold_ms : LISTEN_MS)};
        snprintf(entry.address, sizeof entry.address, "%s", use->address);
        changed = (use->placed.is_ovn && ovn_withdrawal_set(&entry)) || changed;
    }
    return changed;
}

static void await_ovn(const struct backend_uses *all, size_t count)
{
    struct error err = ERROR_INIT;
    int status = STATUS_OK;
    for (size_t i = 0; i < count; i++) {
        for (size_t k = 0; k < all[i].count && status == STATUS_OK; k++) {
            const struct placed_balancer *placed = &all[i].items[k].placed;
            status = placed->is_ovn ? ovn_wait_briefly(placed->network_id, &err) : STATUS_OK;
        }
    }
    if (status != STATUS_OK || ovn_await_hosts(&err) != STATUS_OK) {
        log_warn("network.drain", "error=\"%s\"", err.text);
    }
}

/* Raises *wait_ms to the drain.timeout of each load balancer whose ports still have a connection. */
static void find_wait(const struct backend_uses *uses, int64_t *wait_ms)
{
    for (size_t i = 0; i < uses->count; i++) {
        const struct backend_use *use = &uses->items[i];
        const int64_t drain_ms = balancer_read_settings(use->placed.balancer).drain_ms;
        const Inspection *found = use->placed.is_ovn && drain_ms > *wait_ms ? inspect(uses, use, true) : NULL;
        if (found != NULL && found->has_connections) {
            *wait_ms = drain_ms;
        }
    }
}

static int take_step(const DrainRequest *request, int64_t *wait_ms, struct arena *arena, struct error *err)
{
    struct backend_uses *all = arena_alloc(arena, (request->n_instances + 1) * sizeof *all);
    bool changed = false;
    for (size_t i = 0; i < request->n_instances; i++) {
        all[i] = (struct backend_uses){
            .project = request->instances[i]->project, .name = request->instances[i]->name, .arena = arena};
        if (backends__read_uses(&all[i], err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    for (size_t i = 0; i < request->n_instances; i++) {
        changed = withdraw(&all[i], request->hold_ms) || changed;
    }
    request_watching();
    if (changed && request->patient) {
        await_ovn(all, request->n_instances);
    }
    for (size_t i = 0; i < request->n_instances && request->patient; i++) {
        find_wait(&all[i], wait_ms);
    }
    return STATUS_OK;
}

static int drain_instances(struct rpc_call *call, const DrainRequest *request,
                           Covey__Internal__V1__DrainBackendsResponse **response, struct error *err, void *ud)
{
    *response = arena_alloc(rpc_arena(call), sizeof **response);
    covey__internal__v1__drain_backends_response__init(*response);
    return take_step(request, &(*response)->wait_ms, rpc_arena(call), err);
}

void ovn_drain_bind(void)
{
    static const struct rpc_binding bindings[] = {RPC_METHOD(Internal_OvnBackends, DrainInstances, drain_instances)};
    rpc_bind("covey.internal.v1.OvnBackends", bindings, countof(bindings), NULL);
    ovn_withdrawals_watch(request_watching);
}

/* ---- on any member ---- */

void ovn_drain_init(struct ovn_drain *drain, struct arena *arena)
{
    *drain = (struct ovn_drain){.arena = arena, .request = COVEY__INTERNAL__V1__DRAIN_INSTANCES_REQUEST__INIT};
}

void ovn_drain_add(struct ovn_drain *drain, const char *project, const char *name)
{
    DrainRequest *request = &drain->request;
    Covey__Internal__V1__BackendInstance *instance = arena_alloc(drain->arena, sizeof *instance);
    covey__internal__v1__backend_instance__init(instance);
    instance->project = (char *)project;
    instance->name = (char *)name;
    request->instances = arena_grow(drain->arena, request->instances, request->n_instances, sizeof(void *));
    request->instances[request->n_instances++] = instance;
}

/* Returns for how long, from the beginning, the open connections may be awaited. */
static int64_t request_step(struct ovn_drain *drain)
{
    struct arena arena;
    struct error err = ERROR_INIT;
    ProtobufCMessage *answer = NULL;
    int64_t wait_ms = 0;
    if (drain->request.n_instances == 0 || drain->failed) {
        return 0;
    }
    arena_init(&arena);
    const struct rpc_options options = {.timeout_ms = drain->request.patient ? ASK_MS : BACKEND_CALL_MS};
    const int status = daemon_leads(the_daemon)
                           ? take_step(&drain->request, &wait_ms, &arena, &err)
                           : call_own_dispatcher(&options, "covey.internal.v1.OvnBackends", "DrainInstances",
                                                 &drain->request.base, &answer, &arena, &err);
    if (status != STATUS_OK) {
        log_warn("network.drain", "error=\"%s\"", err.text);
        drain->failed = true;
    } else if (answer != NULL) {
        wait_ms = ((const Covey__Internal__V1__DrainBackendsResponse *)answer)->wait_ms;
    }
    arena_clear(&arena);
    return wait_ms;
}

void ovn_drain_begin(struct ovn_drain *drain, int64_t hold_ms, bool patient)
{
    drain->request.hold_ms = hold_ms;
    drain->request.patient = patient;
    int64_t wait_ms = request_step(drain);
    for (const int64_t begun_ms = time_mono_ms(); time_mono_ms() - begun_ms < wait_ms; wait_ms = request_step(drain)) {
        if (patient && drain->is_needless != NULL && drain->is_needless(drain->ud)) {
            return;
        }
        usleep(POLL_MS * 1000);
    }
}

void ovn_drain_release(struct ovn_drain *drain)
{
    drain->request.hold_ms = 0;
    drain->request.patient = false;
    request_step(drain);
}
