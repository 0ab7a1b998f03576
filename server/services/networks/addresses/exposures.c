/* See exposures.h. model/networks/exposure_rules.h changes a load balancer, and balancers.c validates and stores it. */
#include "exposures.h"

#include "assigned_addresses.h"
#include "backends.h"
#include "balancers.h"
#include "covey/v1/exposure.rpc.h"
#include "failover_addresses.h"
#include "instance_ports.h"
#include "port_health.h"
#include "proto/rpc/refusal.h"
#include "server/core/base/change.h"
#include "server/core/base/project.h"
#include "server/core/base/restrictions.h"
#include "server/model/networks/exposure_rules.h"
#include "server/services/networks/delivery/rules.h"

#include <stdcountof.h>
#include <string.h>

typedef Covey__V1__Exposure Exposure;
typedef Covey__V1__NetworkLoadBalancer Balancer;

/* ---- finding exposures ---- */

/* Selects exposures. A field that is NULL, or an empty list, matches all. */
struct search {
    struct arena *arena;
    const struct caller *caller;
    const char *project, *address;
    char *const *instances;
    size_t instance_count;
    Covey__V1__ExposedPort *const *ports;
    size_t port_count;
    Exposure **found; /* those of one load balancer are adjacent */
    size_t found_count;
    bool asks_health;
    struct port_inquiry inquiry;
};

struct stored_balancer {
    int64_t network_id;
    const char *network, *network_project;
    const Balancer *balancer;
};

static int find_instance(struct sql *sql, const char *project, const char *name, int64_t *id, struct error *err)
{
    return sql_get_int(sql, id, err,
                       "SELECT coalesce(max(i.id), 0) FROM projects AS p JOIN instances AS i ON i.project_id = p.id"
                       " WHERE p.name = ?1 AND i.name = ?2",
                       "ss", project, name);
}

static bool selects_instance(const struct search *search, const char *project, const char *name)
{
    bool named = search->instance_count == 0;
    for (size_t i = 0; i < search->instance_count && !named; i++) {
        named = str_eq(search->instances[i], name);
    }
    return named && (search->project != NULL ? str_eq(search->project, project) : rpc_sees(search->caller, project));
}

static bool selects_port(const struct search *search, const Exposure *exposure)
{
    bool named = search->port_count == 0;
    for (size_t i = 0; i < search->port_count && !named; i++) {
        named = exposure_has_port(exposure, search->ports[i]);
    }
    return named;
}

static int search_backend(struct sql *sql, struct search *search, const struct stored_balancer *stored,
                          const Covey__V1__NetworkLoadBalancerBackend *backend, struct error *err)
{
    struct address_holder owner = {.network = stored->network_id, .arena = search->arena};
    int64_t id = 0;
    if (backends_find_target(sql, stored->network_project, backend->target_address, &owner, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (owner.name == NULL || !selects_instance(search, owner.project, owner.name)) {
        return STATUS_OK;
    }
    const char *assigned = "";
    if (find_instance(sql, owner.project, owner.name, &id, err) != STATUS_OK ||
        assigned_addresses_read(sql, owner.project, &assigned, search->arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    const bool shows_names = network_shows_config(search->caller, stored->network_project) ||
                             list_names(assigned, stored->balancer->listen_address);
    for (size_t i = 0; i < stored->balancer->n_ports; i++) {
        if (!exposure_port_uses(stored->balancer->ports[i], backend->name)) {
            continue;
        }
        Exposure *exposure = exposure_describe(stored->balancer, stored->balancer->ports[i], backend, search->arena);
        exposure->project = (char *)owner.project;
        exposure->instance = (char *)owner.name;
        exposure->network = (char *)stored->network;
        exposure->instance_missing = id == 0;
        if (search->asks_health) {
            const struct asked_port asked = {stored->network_id, exposure->listen_address, exposure->protocol,
                                             exposure->listen_port, backend->name};
            exposure->health = port_inquiry_add(&search->inquiry, asked, search->arena);
        }
        if (!shows_names) { /* nor can it change the backend */
            exposure->backend = exposure_show_backend(stored->balancer, backend->name, owner.name, search->arena);
        }
        if (selects_port(search, exposure)) {
            search->found = arena_grow(search->arena, search->found, search->found_count, sizeof(Exposure *));
            search->found[search->found_count++] = exposure;
        }
    }
    return STATUS_OK;
}

static int search_row(struct sql *sql, struct search *search, struct sql_stmt *row, struct error *err)
{
    const struct stored_balancer stored = {
        .network_id = sql_int(row, 0),
        .network = arena_strdup(search->arena, sql_text(row, 1)),
        .network_project = arena_strdup(search->arena, sql_text(row, 2)),
        .balancer = balancer_read(sql_text(row, 3), sql_text(row, 4), TARGETS_NAMED, search->arena, err)};
    if (stored.balancer == NULL) {
        return (int)err->code;
    }
    for (size_t i = 0; i < stored.balancer->n_backends; i++) {
        if (search_backend(sql, search, &stored, stored.balancer->backends[i], err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

/* A db_read_fn. The instances of a project are in its own networks or in those of the hosts. */
static int search_exposures(struct sql *sql, void *ud, struct error *err)
{
    struct search *search = ud;
    int64_t project = 0;
    search->found = NULL;
    search->found_count = 0;
    search->inquiry = (struct port_inquiry){0};
    if (search->project != NULL && project_id(sql, search->project, &project, err) != STATUS_OK) {
        return (int)err->code;
    }
    struct sql_stmt *rows =
        sql_query(sql,
                  "SELECT n.id, n.name, p.name, b.listen_address, b.content FROM networks_load_balancers AS b"
                  " JOIN networks AS n ON n.id = b.network_id JOIN projects AS p ON p.id = n.project_id"
                  " WHERE (?1 = 0 OR p.id IN (?1, ?2)) AND (?3 IS NULL OR b.listen_address = ?3) ORDER BY 4, 1",
                  "iis", project, (int64_t)HOST_NETWORKS_PROJECT_ID, search->address);
    while (sql_next(rows)) {
        if (search_row(sql, search, rows, err) != STATUS_OK) {
            sql_done(rows, ERROR_IGNORED);
            return (int)err->code;
        }
    }
    return sql_done(rows, err);
}

static int list_exposures(struct rpc_call *call, const Covey__V1__ListExposuresRequest *request,
                          Covey__V1__ListExposuresResponse **response, struct error *err, void *ud)
{
    struct search search = {.arena = rpc_arena(call),
                            .caller = rpc_caller(call),
                            .project = request->all_projects ? NULL : project_or_default(request->project),
                            .instances = &request->instance,
                            .instance_count = str_empty(request->instance) ? 0 : 1,
                            .asks_health = request->health};
    if (daemon_read(the_daemon, DB_LINEARIZABLE, search_exposures, &search, NULL, err) != STATUS_OK ||
        port_inquiry_answer(&search.inquiry, search.arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    Covey__V1__ListExposuresResponse *out = *response = arena_alloc(search.arena, sizeof *out);
    covey__v1__list_exposures_response__init(out);
    out->exposures = search.found;
    out->n_exposures = search.found_count;
    return STATUS_OK;
}

/* ---- shared by both changes ---- */

struct exposure_work {
    struct search search;                             /* selects what the request names */
    const Covey__V1__ExposeInstancesRequest *request; /* NULL when exposures are removed */
    struct exposure_network network;                  /* of that request */
    struct balancer_edit *edits;                      /* those that the write has made */
    size_t edit_count;
};

static int edit_balancer(struct sql *sql, struct exposure_work *work, struct balancer_edit edit, struct buf *result,
                         struct error *err)
{
    edit.caller = work->search.caller;
    edit.project = work->search.project;
    edit.arena = work->search.arena;
    if (balancers__edit(sql, &edit, result, err) != STATUS_OK) {
        return (int)err->code;
    }
    work->edits = arena_grow(edit.arena, work->edits, work->edit_count, sizeof edit);
    work->edits[work->edit_count++] = edit;
    return STATUS_OK;
}

static void emit_events(struct rpc_call *call, const void *ud, const struct buf *result)
{
    const struct exposure_work *work = ud;
    for (size_t i = 0; i < work->edit_count; i++) {
        balancers__emit_edit(call, &work->edits[i]);
    }
}

static int apply_edits(struct rpc_call *call, void *ud, const struct db_written *written, ProtobufCMessage **response,
                       struct error *err)
{
    struct exposure_work *work = ud;
    struct search *search = &work->search;
    Covey__V1__ExposureChange *out = arena_alloc(search->arena, sizeof *out);
    covey__v1__exposure_change__init(out);
    if (balancers__apply_edits(written->result, work->request != NULL, &out->released_addresses,
                               &out->n_released_addresses, search->arena, err) != STATUS_OK ||
        (work->request != NULL &&
         daemon_read(the_daemon, DB_LINEARIZABLE, search_exposures, search, NULL, err) != STATUS_OK)) {
        return (int)err->code;
    }
    out->exposures = search->found;
    out->n_exposures = search->found_count;
    *response = &out->base;
    return STATUS_OK;
}

/* ---- exposing ---- */

/* Counts the instance as a user of each of its overlays and OVN networks, whose names are the keys of `networks`. */
static int read_networks_of(struct sql *sql, const char *project, const char *name, json_t *networks, struct error *err)
{
    int64_t id = 0;
    if (find_instance(sql, project, name, &id, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (id == 0) {
        return error_because(err, CAUSE_NO_INSTANCE, STATUS_NOT_FOUND, "Instance \"%.64s\" not found", name);
    }
    struct sql_stmt *rows = sql_query(sql,
                                      "SELECT DISTINCT n.name FROM networks_addresses AS a"
                                      " JOIN networks AS n ON n.id = a.network_id WHERE a.instance_id = ?1",
                                      "i", id);
    bool has_any = false;
    while (sql_next(rows)) {
        const json_int_t users = json_integer_value(json_object_get(networks, sql_text(rows, 0)));
        json_object_set_new(networks, sql_text(rows, 0), json_integer(users + 1));
        has_any = true;
    }
    if (sql_done(rows, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (!has_any) {
        error_set(err, STATUS_FAILED_PRECONDITION, "Instance \"%s\" has no NIC in an overlay or an OVN network", name);
        return error_hint_shell(err, "on a bridge, forward the port[ with \"covey network forward\"]");
    }
    return STATUS_OK;
}

static int choose_common(json_t *networks, struct exposure_work *work, struct error *err)
{
    const char *name = NULL, *chosen = NULL;
    const json_t *users = NULL;
    json_object_foreach(networks, name, users)
    {
        if ((size_t)json_integer_value(users) < work->request->n_instances) {
            continue;
        }
        if (chosen != NULL) {
            error_invalid(err, "network", "The instances have several networks, such as %s and %s", chosen, name);
            return error_hint_shell(err, "choose one[, as with \"covey expose --network\"]");
        }
        chosen = name;
    }
    work->network.name = arena_strdup(work->search.arena, chosen);
    return chosen != NULL ? STATUS_OK
                          : error_invalid(err, "instances", "The instances have no overlay or OVN network in common");
}

static int choose_network(struct sql *sql, void *ud, struct error *err)
{
    struct exposure_work *work = ud;
    const struct search *search = &work->search;
    struct stored_network stored;
    json_t *networks = json_object();
    int status = listener_check_writer(sql, search->caller, search->project, search->address, search->arena, err);
    for (size_t i = 0; i < search->instance_count && status == STATUS_OK; i++) {
        status = read_networks_of(sql, search->project, search->instances[i], networks, err);
    }
    work->network.name = work->request->network;
    if (status == STATUS_OK && str_empty(work->network.name)) {
        status = choose_common(networks, work, err);
    }
    json_decref(networks);
    if (status != STATUS_OK || listener_load_network(sql, search->caller, search->project, work->network.name,
                                                     search->address, &stored, search->arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    work->network.project = stored.project;
    work->network.is_overlay = stored.driver->spans_cluster && !stored.driver->logical;
    return STATUS_OK;
}

static int probe_address(const struct exposure_work *work, struct error *err)
{
    Covey__V1__NetworkLoadBalancer__ConfigEntry key = COVEY__V1__NETWORK_LOAD_BALANCER__CONFIG_ENTRY__INIT;
    const Covey__V1__NetworkLoadBalancer__ConfigEntry *config[] = {&key};
    const struct search *search = &work->search;
    const struct failover_listener listener = {search->address, config, work->network.is_overlay ? 1 : 0, 0};
    key.key = (char *)FAILOVER_KEY;
    key.value = (char *)"true";
    return failover_address_probe(search->caller, search->project, work->network.name, &listener, search->arena, err);
}

static int add_exposures(Balancer *balancer, void *ud, struct error *err)
{
    const struct exposure_work *work = ud;
    Covey__V1__ExposureChange added = COVEY__V1__EXPOSURE_CHANGE__INIT;
    return exposure_add(balancer, work->request, &work->network, &added, work->search.arena, err);
}

static int expose_write(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    struct exposure_work *work = ud;
    const struct balancer_edit edit = {
        .network = work->network.name, .address = work->search.address, .change = add_exposures, .ud = work};
    work->edits = NULL;
    work->edit_count = 0;
    return edit_balancer(sql, work, edit, result, err);
}

static int expose_instances(struct rpc_call *call, const Covey__V1__ExposeInstancesRequest *request,
                            Covey__V1__ExposureChange **response, struct error *err, void *ud)
{
    static const struct change_kind kind = {
        .step = "expose", .write = expose_write, .tell = emit_events, .then = apply_edits, .then_blocks = true};
    struct exposure_work work = {
        .request = request,
        .search = {.arena = rpc_arena(call),
                   .caller = rpc_caller(call),
                   .project = project_or_default(request->project),
                   .address = listen_address_canonical(request->listen_address, rpc_arena(call)),
                   .instances = request->instances,
                   .instance_count = request->n_instances,
                   .ports = request->ports,
                   .port_count = request->n_ports}};
    if (exposure_check_request(request, err) != STATUS_OK ||
        daemon_read(the_daemon, DB_LINEARIZABLE, choose_network, &work, NULL, err) != STATUS_OK ||
        probe_address(&work, err) != STATUS_OK) {
        return (int)err->code;
    }
    return change_start(call, &kind, &work, sizeof work, err);
}

/* ---- withdrawing ---- */

static int refuse_unmatched(const struct search *search, const char *subject, struct error *err)
{
    error_set(err, STATUS_NOT_FOUND, "%s is not exposed%s%.64s", subject, search->address != NULL ? " at " : "",
              search->address != NULL ? search->address : "");
    return error_hint_shell(err, "\"covey expose list\" shows what is");
}

/* If the request names instances, the port may well be exposed, but to other ones. */
static int refuse_unmatched_port(const struct search *search, int port, struct error *err)
{
    if (search->instance_count == 0) {
        return refuse_unmatched(search, arena_printf(search->arena, "Port %d", port), err);
    }
    error_set(err, STATUS_NOT_FOUND, "Port %d%s%.64s does not lead to %.64s", port,
              search->address != NULL ? " of " : "", search->address != NULL ? search->address : "",
              search->instance_count == 1 ? search->instances[0] : "any of these instances");
    return error_hint_shell(err, "\"covey expose list\" shows the exposed ports");
}

/* A misspelled name or port must not look like a success. */
static int check_all_matched(const struct search *search, struct error *err)
{
    for (size_t i = 0; i < search->port_count; i++) {
        size_t at = 0;
        while (at < search->found_count && !exposure_has_port(search->found[at], search->ports[i])) {
            at++;
        }
        if (at == search->found_count) {
            return refuse_unmatched_port(search, search->ports[i]->listen_port, err);
        }
    }
    for (size_t i = 0; i < search->instance_count; i++) {
        size_t at = 0;
        while (at < search->found_count && !str_eq(search->found[at]->instance, search->instances[i])) {
            at++;
        }
        if (at == search->found_count) {
            return refuse_unmatched(search, arena_printf(search->arena, "Instance \"%.64s\"", search->instances[i]),
                                    err);
        }
    }
    return search->found_count > 0
               ? STATUS_OK
               : error_set(err, STATUS_NOT_FOUND, "No instance of the project is exposed at %.64s", search->address);
}

struct removal {
    Exposure *const *exposures; /* of one load balancer */
    size_t count;
};

static int remove_exposures(Balancer *balancer, void *ud, struct error *err)
{
    const struct removal *removal = ud;
    for (size_t i = 0; i < removal->count; i++) {
        exposure_remove(balancer, removal->exposures[i]);
    }
    return STATUS_OK;
}

static int unexpose_write(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    struct exposure_work *work = ud;
    struct search *search = &work->search;
    work->edits = NULL;
    work->edit_count = 0;
    if (search_exposures(sql, search, err) != STATUS_OK || check_all_matched(search, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t at = 0; at < search->found_count;) {
        const Exposure *first = search->found[at];
        struct removal removal = {.exposures = &search->found[at]};
        while (at < search->found_count && str_eq(search->found[at]->listen_address, first->listen_address) &&
               str_eq(search->found[at]->network, first->network)) {
            removal.count++;
            at++;
        }
        const struct balancer_edit edit = {
            .network = first->network, .address = first->listen_address, .change = remove_exposures, .ud = &removal};
        if (edit_balancer(sql, work, edit, result, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

static int unexpose_instances(struct rpc_call *call, const Covey__V1__UnexposeInstancesRequest *request,
                              Covey__V1__ExposureChange **response, struct error *err, void *ud)
{
    static const struct change_kind kind = {
        .step = "unexpose", .write = unexpose_write, .tell = emit_events, .then = apply_edits, .then_blocks = true};
    struct exposure_work work = {.search = {.arena = rpc_arena(call),
                                            .caller = rpc_caller(call),
                                            .project = project_or_default(request->project),
                                            .instances = request->instances,
                                            .instance_count = request->n_instances,
                                            .ports = request->ports,
                                            .port_count = request->n_ports}};
    if (!str_empty(request->listen_address)) {
        work.search.address = listen_address_canonical(request->listen_address, rpc_arena(call));
    } else if (request->n_instances == 0) {
        return error_invalid(err, "instances", "An instance or a listen address is required");
    }
    if (request->n_instances > BALANCER_BACKENDS_MAX) {
        return error_invalid(err, "instances", "A request can have at most %d instances", BALANCER_BACKENDS_MAX);
    }
    if (exposure_check_ports(request->ports, request->n_ports, err) != STATUS_OK) {
        return (int)err->code;
    }
    return change_start(call, &kind, &work, sizeof work, err);
}

void exposures_bind(void)
{
    static const struct rpc_binding bindings[] = {
        RPC_METHOD(Api_Exposures, ListExposures, list_exposures),
        RPC_METHOD(Api_Exposures, ListInstancePorts, instance_ports__list),
        RPC_METHOD(Api_Exposures, ExposeInstances, expose_instances),
        RPC_METHOD(Api_Exposures, UnexposeInstances, unexpose_instances),
    };
    rpc_bind("covey.v1.Exposures", bindings, countof(bindings), NULL);
}
