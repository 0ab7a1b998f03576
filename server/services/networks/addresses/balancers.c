/* covey.v1.NetworkLoadBalancers. All handlers run on the leader. */
#include "balancers.h"

#include "address_users.h"
#include "assigned_addresses.h"
#include "backend_health.h"
#include "backends.h"
#include "covey/v1/network_load_balancer.rpc.h"
#include "exposures.h"
#include "external_subnets.h"
#include "failover_addresses.h"
#include "listener_addresses.h"
#include "ovn_drain.h"
#include "proto/core/hint.h"
#include "proto/core/url.h"
#include "proxy_ports.h"
#include "server/core/base/change.h"
#include "server/core/base/etag.h"
#include "server/core/base/list_window.h"
#include "server/core/base/mask.h"
#include "server/core/base/project.h"
#include "server/core/base/stored_names.h"
#include "server/core/events/events.h"
#include "server/model/networks/exposure_rules.h"
#include "server/model/networks/named_targets.h"
#include "server/services/networks/delivery/rules.h"
#include "server/services/networks/read/ovn_wait.h"
#include "server/services/ovn/ovn.h"
#include "targets.h"

#include <stdcountof.h>
#include <stdlib.h>
#include <string.h>

typedef Covey__V1__NetworkLoadBalancer Balancer;

struct balancer_work {
    struct arena *arena;
    const struct caller *caller;
    const char *project, *network_name;
    const char *address;        /* canonical; NULL for a list */
    struct list_window *window; /* of a list; otherwise NULL */
    const Covey__V1__CreateNetworkLoadBalancerRequest *creation;
    const Covey__V1__UpdateNetworkLoadBalancerRequest *update;
    struct stored_network network;
    struct listener_view view;
    struct balancer_list found;
    struct placed_balancer placed;
    bool *is_foreign; /* for each backend of `placed`, if the client sees only those of its own instances */
};

static struct balancer_work work_for(struct rpc_call *call, const char *project, const char *network,
                                     const char *address)
{
    return (struct balancer_work){.arena = rpc_arena(call),
                                  .caller = rpc_caller(call),
                                  .project = project_or_default(project),
                                  .network_name = network,
                                  .address =
                                      address != NULL ? listen_address_canonical(address, rpc_arena(call)) : NULL};
}

/* ---- rows ---- */

static char *content_of(const Balancer *balancer, struct arena *arena)
{
    return rules_content(&balancer->base, (const char *const[]){"description", "config", "backends", "ports", NULL},
                         arena);
}

static const struct listener_view whole_view = {.shows_all = true, .shows_names = true};

/* Loads the load balancer with this address, or all in the window if the address is NULL. */
static int load_rows(struct sql *sql, int64_t network_id, const char *address, struct list_window *window,
                     const struct listener_view *view, struct balancer_list *out, struct arena *arena,
                     struct error *err)
{
    *out = (struct balancer_list){0};
    struct sql_stmt *rows = sql_query(sql,
                                      "SELECT listen_address, content FROM networks_load_balancers"
                                      " WHERE network_id = ?1 AND (?2 IS NULL OR listen_address = ?2)"
                                      " AND listen_address >= ?3 ORDER BY 1",
                                      "iss", network_id, address, list_window_from(window, LIST_START));
    while (sql_next(rows)) {
        if (!listener_view_shows(view, sql_text(rows, 0))) {
            continue;
        }
        if (!list_window_take(window, LIST_KEY(sql_text(rows, 0)))) {
            break;
        }
        const enum target_form form = listener_view_form(view, sql_text(rows, 0));
        Balancer *balancer = balancer_read(sql_text(rows, 0), sql_text(rows, 1), form, arena, err);
        if (balancer == NULL) {
            sql_done(rows, ERROR_IGNORED);
            return (int)err->code;
        }
        out->items = arena_grow(arena, out->items, out->count, sizeof(Balancer *));
        out->items[out->count++] = balancer;
    }
    return sql_done(rows, err);
}

int balancers_load(struct sql *sql, int64_t network_id, struct balancer_list *out, struct arena *arena,
                   struct error *err)
{
    return load_rows(sql, network_id, NULL, NULL, &whole_view, out, arena, err);
}

/* A network without a subnet of a family contains no target of it. */
static int check_against(Balancer *balancer, const struct settings *config, struct arena *arena, struct error *err)
{
    const char *ipv4 = settings_get(config, "ipv4.address");
    const char *ipv6 = settings_get(config, "ipv6.address");
    return balancer_check(balancer, ipv4 != NULL ? ipv4 : "none", ipv6 != NULL ? ipv6 : "none", arena, err);
}

/* A network cannot move to a subnet that lacks the backends of its load balancers. */
static int check_network(struct sql *sql, const struct network_change *change, struct arena *arena, struct error *err)
{
    struct balancer_list balancers = {0};
    if (change->before != NULL && balancers_load(sql, change->id, &balancers, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < balancers.count; i++) {
        if (check_against(balancers.items[i], change->after, arena, err) != STATUS_OK) {
            return error_prefix(err, "Network load balancer for \"%s\"", balancers.items[i]->listen_address);
        }
    }
    return STATUS_OK;
}

/* ---- reading ---- */

/* Fills work->found from work->network and work->view. */
static int find_balancers(struct sql *sql, struct balancer_work *work, struct error *err)
{
    if (!work->network.driver->spans_cluster) {
        error_set(err, STATUS_FAILED_PRECONDITION, "Network driver \"%s\" does not support load balancers",
                  network_type_name(work->network.row.type_id));
        return error_hint(err, "use an overlay (bridge.mode=overlay) or an OVN network");
    }
    if (load_rows(sql, work->network.row.id, work->address, work->window, &work->view, &work->found, work->arena,
                  err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < work->found.count; i++) {
        Balancer *balancer = work->found.items[i];
        balancer->etag = etag_make(work->arena, &balancer->base, "backends,config,description,ports");
    }
    return STATUS_OK;
}

static int check_found(const struct balancer_work *work, struct error *err)
{
    return work->found.count > 0
               ? STATUS_OK
               : error_because(err, CAUSE_NO_LOAD_BALANCER, STATUS_NOT_FOUND, "Network load balancer not found");
}

/* `covey expose` names a backend after its instance. Only for reading: such names must never be stored. */
static int hide_backends(struct sql *sql, const struct balancer_work *work, Balancer *shown, struct error *err)
{
    struct balancer_list named;
    if (load_rows(sql, work->network.row.id, shown->listen_address, NULL, &whole_view, &named, work->arena, err) !=
        STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; named.count > 0 && i < shown->n_backends; i++) {
        const char *target = named.items[0]->backends[i]->target_address, *slash = strchr(target, '/');
        const char *project =
            slash != NULL ? arena_strndup(work->arena, target, (size_t)(slash - target)) : work->network.project;
        const char *instance = slash != NULL ? slash + 1 : target;
        const bool is_seen = target_is_name(target) && rpc_sees(work->caller, project);
        exposure_hide_backend(shown, i, is_seen ? instance : NULL, work->arena);
    }
    return STATUS_OK;
}

static int load_for_reading(struct sql *sql, struct balancer_work *work, struct error *err)
{
    if (network_load_visible(sql, work->project, work->network_name, &work->network, work->arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    return listener_view_load(sql, work->caller, work->project, &work->network, &work->view, work->arena, err);
}

static int find_shown(struct sql *sql, struct balancer_work *work, struct error *err)
{
    int status = find_balancers(sql, work, err);
    for (size_t i = 0; status == STATUS_OK && i < work->found.count; i++) {
        if (listener_view_form(&work->view, work->found.items[i]->listen_address) != TARGETS_NAMED) {
            status = hide_backends(sql, work, work->found.items[i], err);
        }
    }
    return status;
}

static int read_balancers(struct sql *sql, void *ud, struct error *err)
{
    return load_for_reading(sql, ud, err) == STATUS_OK ? find_shown(sql, ud, err) : (int)err->code;
}

static char *path_of(const struct balancer_work *work, const char *address)
{
    return url_format(work->arena, "/1.0/networks/%s/load-balancers/%s", work->network_name, address);
}

static int list_balancers(struct rpc_call *call, const Covey__V1__ListNetworkLoadBalancersRequest *request,
                          Covey__V1__ListNetworkLoadBalancersResponse **response, struct error *err, void *ud)
{
    struct balancer_work work = work_for(call, request->project, request->network, NULL);
    work.window = list_window_of(call);
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_balancers, &work, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    Covey__V1__ListNetworkLoadBalancersResponse *out = *response = arena_alloc(work.arena, sizeof *out);
    covey__v1__list_network_load_balancers_response__init(out);
    if (request->recursion != 0) {
        out->load_balancers = work.found.items;
        out->n_load_balancers = work.found.count;
    }
    out->urls = arena_alloc(work.arena, (work.found.count + 1) * sizeof *out->urls);
    for (size_t i = 0; i < work.found.count; i++) {
        out->urls[out->n_urls++] = path_of(&work, work.found.items[i]->listen_address);
    }
    return STATUS_OK;
}

static int get_balancer(struct rpc_call *call, const Covey__V1__GetNetworkLoadBalancerRequest *request,
                        Balancer **response, struct error *err, void *ud)
{
    struct balancer_work work = work_for(call, request->project, request->network, request->listen_address);
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_balancers, &work, NULL, err) != STATUS_OK ||
        check_found(&work, err) != STATUS_OK) {
        return (int)err->code;
    }
    *response = work.found.items[0];
    return STATUS_OK;
}

/* An administrator's load balancer can lead to a tenant's instances, whose health the tenant may know. Without such a
 * backend, the load balancer is not found. */
static int find_foreign_backends(struct sql *sql, struct balancer_work *work, struct error *err)
{
    struct balancer_list named;
    if (load_rows(sql, work->network.row.id, work->address, NULL, &whole_view, &named, work->arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    const size_t count = named.count > 0 ? named.items[0]->n_backends : 0;
    work->is_foreign = arena_alloc(work->arena, (count + 1) * sizeof *work->is_foreign);
    for (size_t i = 0; i < count; i++) {
        struct address_holder owner = {.network = work->network.row.id, .arena = work->arena};
        if (backends_find_target(sql, work->network.project, named.items[0]->backends[i]->target_address, &owner,
                                 err) != STATUS_OK) {
            return (int)err->code;
        }
        work->is_foreign[i] = owner.name == NULL || !rpc_sees(work->caller, owner.project);
        work->view.shows_all |= !work->is_foreign[i];
    }
    return STATUS_OK;
}

static int read_placed(struct sql *sql, void *ud, struct error *err)
{
    struct balancer_work *work = ud;
    if (load_for_reading(sql, work, err) != STATUS_OK ||
        (!listener_view_shows(&work->view, work->address) && find_foreign_backends(sql, work, err) != STATUS_OK) ||
        find_shown(sql, work, err) != STATUS_OK || check_found(work, err) != STATUS_OK) {
        return (int)err->code;
    }
    return placed_balancer_load(sql, work->network.row.id, work->address, &work->placed, work->arena, err);
}

static int get_state(struct rpc_call *call, const Covey__V1__GetNetworkLoadBalancerRequest *request,
                     Covey__V1__NetworkLoadBalancerState **response, struct error *err, void *ud)
{
    struct balancer_work work = work_for(call, request->project, request->network, request->listen_address);
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_placed, &work, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    const Balancer *shown = work.found.items[0];
    for (size_t i = 0; i < shown->n_backends; i++) { /* both were read from one row */
        work.placed.balancer->backends[i]->name = shown->backends[i]->name;
    }
    if (backend_health_describe(&work.placed, response, work.arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    Covey__V1__NetworkLoadBalancerState *state = *response;
    state->n_backend_health = 0;
    for (size_t i = 0; i < shown->n_backends; i++) {
        if (work.is_foreign == NULL || !work.is_foreign[i]) {
            state->backend_health[state->n_backend_health++] = state->backend_health[i];
        }
    }
    return STATUS_OK;
}

/* ---- writing ---- */

static int begin_write(struct sql *sql, struct balancer_work *work, struct buf *result, struct error *err)
{
    work->view = whole_view;
    if (listener_load_network(sql, work->caller, work->project, work->network_name, work->address, &work->network,
                              work->arena, err) != STATUS_OK ||
        find_balancers(sql, work, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (!work->network.driver->logical) {
        return STATUS_OK;
    }
    ovn_network_changed(work->network.row.id);
    network_remember_id(result, work->network.row.id);
    return STATUS_OK;
}

static int apply_change(struct rpc_call *call, void *ud, const struct db_written *written, ProtobufCMessage **response,
                        struct error *err)
{
    const struct balancer_work *work = ud;
    return network_remembered_id(written->result) != 0 ? network_wait_after_commit(call, ud, written, response, err)
                                                       : rules_send_forwards(work->network_name, work->address, err);
}

static int apply_deletion(struct rpc_call *call, void *ud, const struct db_written *written,
                          ProtobufCMessage **response, struct error *err)
{
    return network_remembered_id(written->result) != 0 ? network_settle_after_deletion(call, ud, written, response, err)
                                                       : apply_change(call, ud, written, response, err);
}

/* Inserts or updates the row of a valid load balancer. */
static int store_row(struct sql *sql, const struct balancer_work *work, const Balancer *balancer, struct error *err)
{
    const struct failover_listener listener = {work->address, balancer->config, balancer->n_config, 0};
    if (failover_address_check(sql, &work->network, &listener, work->arena, err) != STATUS_OK ||
        sql_exec(sql, err,
                 "INSERT INTO networks_load_balancers (network_id, listen_address, content) VALUES (?1, ?2, ?3)"
                 " ON CONFLICT (network_id, listen_address) DO UPDATE SET content = excluded.content",
                 "iss", work->network.row.id, work->address, content_of(balancer, work->arena)) != STATUS_OK) {
        return (int)err->code;
    }
    return targets_bind(sql, &work->network, work->address, err);
}

/* The checks of a request's keys that precede the transaction. */
static int check_requested_keys(const struct balancer_work *work, const void *config, size_t count, struct error *err)
{
    const struct failover_listener listener = {work->address, config, count, 0};
    if (settings_check_count(count, 0, err) != STATUS_OK) {
        return (int)err->code;
    }
    return failover_address_probe(work->caller, work->project, work->network_name, &listener, work->arena, err);
}

static void emit_event(struct rpc_call *call, const char *action, const struct balancer_work *work)
{
    const char *source = project_url(work->arena, path_of(work, work->address), work->network.project);
    events_lifecycle(action, source, work->network.project, rpc_caller(call), NULL, NULL);
}

/* Keys with an empty value are removed. */
static void set_config(Balancer *balancer, struct settings config, void *entries, size_t count, struct arena *arena)
{
    struct settings changes = {0};
    changes_from_map(&changes, entries, count, arena);
    changes_apply(&config, &changes, arena);
    balancer->config = settings_to_map(&config, &covey__v1__network_load_balancer__config_entry__descriptor,
                                       &balancer->n_config, arena);
}

static int check_listen_address(struct sql *sql, const struct balancer_work *work, struct error *err)
{
    struct subnet address;
    int64_t count = 0;
    if (work->found.count > 0) {
        return error_set(err, STATUS_ALREADY_EXISTS, "A load balancer for that listen address already exists");
    }
    if (network_check_share(sql, work->network.project_id,
                            "SELECT count(*) FROM networks AS n JOIN networks_load_balancers ON network_id = n.id"
                            " WHERE project_id = ?1",
                            "load balancers", err) != STATUS_OK ||
        sql_get_int(sql, &count, err, "SELECT count(*) FROM networks_load_balancers", "") != STATUS_OK) {
        return (int)err->code;
    }
    if (count >= BALANCERS_MAX) {
        return error_set(err, STATUS_RESOURCE_EXHAUSTED, "The cluster already has the maximum of %d load balancers",
                         BALANCERS_MAX);
    }
    const int parsed = packet_address_parse(work->address, &address);
    covey_assert(parsed == 0); /* balancer_check() has passed */
    if (work->network.driver->logical) {
        return ovn_check_listen_address(sql, &work->network, &address, work->arena, err);
    }
    bool taken = false;
    if (address_has_listener(sql, work->network.row.id, &address, &taken, err) != STATUS_OK) {
        return (int)err->code;
    }
    return taken ? error_invalid(err, "listen_address", "Listen address \"%s\" is used by a forward", work->address)
                 : external_check_forward(sql, &work->network, &address, work->arena, err);
}

static int check_new_probes(struct sql *sql, const struct balancer_work *work, const Balancer *balancer,
                            struct error *err)
{
    struct subnet address;
    if (!balancer_read_settings(balancer).checks_health || packet_address_parse(work->address, &address) != 0) {
        return STATUS_OK;
    }
    return address_check_probe(sql, &work->network, &address, err);
}

static int insert_row(struct sql *sql, const struct balancer_work *work, Balancer *balancer, struct error *err)
{
    if (check_against(balancer, &work->network.config, work->arena, err) != STATUS_OK ||
        listener_addresses_check_balancer(&work->network.config, NULL, balancer, err) != STATUS_OK ||
        check_listen_address(sql, work, err) != STATUS_OK || check_new_probes(sql, work, balancer, err) != STATUS_OK ||
        proxy_ports_check_balancer(sql, NULL, balancer, err) != STATUS_OK) {
        return (int)err->code;
    }
    return store_row(sql, work, balancer, err);
}

static int create_write(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    struct balancer_work *work = ud;
    const Covey__V1__CreateNetworkLoadBalancerRequest *request = work->creation;
    Balancer balancer = COVEY__V1__NETWORK_LOAD_BALANCER__INIT;
    balancer.listen_address = arena_strdup(work->arena, work->address);
    balancer.description = request->description;
    balancer.backends = request->backends;
    balancer.n_backends = request->n_backends;
    balancer.ports = request->ports;
    balancer.n_ports = request->n_ports;
    set_config(&balancer, (struct settings){0}, request->config, request->n_config, work->arena);
    if (begin_write(sql, work, result, err) != STATUS_OK) {
        return (int)err->code;
    }
    return insert_row(sql, work, &balancer, err);
}

static void emit_created(struct rpc_call *call, const void *work, const struct buf *result)
{
    emit_event(call, "network-load-balancer-created", work);
}

static int create_balancer(struct rpc_call *call, const Covey__V1__CreateNetworkLoadBalancerRequest *request,
                           Covey__V1__Empty **response, struct error *err, void *ud)
{
    static const struct change_kind kind = {
        .step = "create", .write = create_write, .tell = emit_created, .then = apply_change, .then_blocks = true};
    struct balancer_work work = work_for(call, request->project, request->network, request->listen_address);
    work.creation = request;
    if (check_requested_keys(&work, request->config, request->n_config, err) != STATUS_OK) {
        return (int)err->code;
    }
    return change_start(call, &kind, &work, sizeof work, err);
}

static void apply_update(Balancer *balancer, const Covey__V1__UpdateNetworkLoadBalancerRequest *request,
                         struct arena *arena)
{
    struct settings kept = {0};
    if (request->update_mask != NULL) {
        settings_from_map(&kept, balancer->config, balancer->n_config, arena);
    }
    set_config(balancer, kept, request->config, request->n_config, arena);
    if (mask_has(request->update_mask, "description")) {
        balancer->description = request->description;
    }
    if (mask_has(request->update_mask, "backends")) {
        balancer->backends = request->backends;
        balancer->n_backends = request->n_backends;
    }
    if (mask_has(request->update_mask, "ports")) {
        balancer->ports = request->ports;
        balancer->n_ports = request->n_ports;
    }
}

static int update_row(struct sql *sql, const struct balancer_work *work, const Balancer *before, Balancer *balancer,
                      struct error *err)
{
    if (settings_check_count(balancer->n_config, 0, err) != STATUS_OK ||
        check_against(balancer, &work->network.config, work->arena, err) != STATUS_OK ||
        listener_addresses_check_balancer(&work->network.config, before, balancer, err) != STATUS_OK ||
        (!balancer_read_settings(before).checks_health && check_new_probes(sql, work, balancer, err) != STATUS_OK) ||
        proxy_ports_check_balancer(sql, before, balancer, err) != STATUS_OK) {
        return (int)err->code;
    }
    return store_row(sql, work, balancer, err);
}

static int update_write(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    struct balancer_work *work = ud;
    if (begin_write(sql, work, result, err) != STATUS_OK || check_found(work, err) != STATUS_OK ||
        etag_check(work->update->if_match, work->found.items[0]->etag, err) != STATUS_OK) {
        return (int)err->code;
    }
    Balancer *balancer = work->found.items[0];
    const Balancer before = *balancer;
    apply_update(balancer, work->update, work->arena);
    return update_row(sql, work, &before, balancer, err);
}

static void emit_updated(struct rpc_call *call, const void *work, const struct buf *result)
{
    emit_event(call, "network-load-balancer-updated", work);
}

static int update_balancer(struct rpc_call *call, const Covey__V1__UpdateNetworkLoadBalancerRequest *request,
                           Covey__V1__Empty **response, struct error *err, void *ud)
{
    static const struct change_kind kind = {
        .step = "update", .write = update_write, .tell = emit_updated, .then = apply_change, .then_blocks = true};
    struct balancer_work work = work_for(call, request->project, request->network, request->listen_address);
    work.update = request;
    if (check_requested_keys(&work, request->config, request->n_config, err) != STATUS_OK) {
        return (int)err->code;
    }
    return change_start(call, &kind, &work, sizeof work, err);
}

static int delete_row(struct sql *sql, const struct balancer_work *work, struct error *err)
{
    if (check_found(work, err) != STATUS_OK) {
        return (int)err->code;
    }
    return sql_exec(sql, err, "DELETE FROM networks_load_balancers WHERE network_id = ?1 AND listen_address = ?2", "is",
                    work->network.row.id, work->address);
}

static int delete_write(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    struct balancer_work *work = ud;
    if (begin_write(sql, work, result, err) != STATUS_OK) {
        return (int)err->code;
    }
    return delete_row(sql, work, err);
}

static void emit_deleted(struct rpc_call *call, const void *work, const struct buf *result)
{
    emit_event(call, "network-load-balancer-deleted", work);
}

static int delete_balancer(struct rpc_call *call, const Covey__V1__DeleteNetworkLoadBalancerRequest *request,
                           Covey__V1__Empty **response, struct error *err, void *ud)
{
    static const struct change_kind kind = {
        .step = "delete", .write = delete_write, .tell = emit_deleted, .then = apply_deletion, .then_blocks = true};
    const struct balancer_work work = work_for(call, request->project, request->network, request->listen_address);
    return change_start(call, &kind, &work, sizeof work, err);
}

/* ---- edits ---- */

/* The note in the result is a line "DELETED OVN_NETWORK_ID ADDRESS NETWORK". The ID of an overlay is given as 0. */
int balancers__edit(struct sql *sql, struct balancer_edit *edit, struct buf *result, struct error *err)
{
    struct balancer_work work = {.arena = edit->arena,
                                 .caller = edit->caller,
                                 .project = edit->project,
                                 .network_name = edit->network,
                                 .address = edit->address};
    struct buf remembered = {0};
    const int status = begin_write(sql, &work, &remembered, err);
    const int64_t ovn_network = network_remembered_id(&remembered);
    buf_free(&remembered);
    if (status != STATUS_OK) {
        return status;
    }
    Balancer empty = COVEY__V1__NETWORK_LOAD_BALANCER__INIT;
    empty.listen_address = arena_strdup(edit->arena, edit->address);
    const Balancer *before = work.found.count > 0 ? work.found.items[0] : NULL;
    Balancer *balancer = before != NULL ? (Balancer *)codec_copy(&before->base, edit->arena) : &empty;
    if (edit->change(balancer, edit->ud, err) != STATUS_OK) {
        return (int)err->code;
    }
    const bool is_unused = balancer->n_ports == 0 && balancer->n_backends == 0;
    buf_printf(result, "%d %lld %s %s\n", is_unused, (long long)ovn_network, edit->address, edit->network);
    edit->network_project = work.network.project;
    if (is_unused) {
        edit->event = "network-load-balancer-deleted";
        return delete_row(sql, &work, err);
    }
    edit->event = before != NULL ? "network-load-balancer-updated" : "network-load-balancer-created";
    return before != NULL ? update_row(sql, &work, before, balancer, err) : insert_row(sql, &work, balancer, err);
}

void balancers__emit_edit(struct rpc_call *call, const struct balancer_edit *edit)
{
    const struct balancer_work work = {.arena = edit->arena,
                                       .network_name = edit->network,
                                       .address = edit->address,
                                       .network.project = edit->network_project};
    emit_event(call, edit->event, &work);
}

int balancers__apply_edits(const struct buf *result, bool needs_ovn, char ***deleted, size_t *deleted_count,
                           struct arena *arena, struct error *err)
{
    char *notes = arena_strndup(arena, result->len > 0 ? result->data : "", result->len);
    int status = STATUS_OK;
    while (!str_empty(notes)) {
        char *note = strsep(&notes, "\n");
        const bool is_deleted = str_eq(strsep(&note, " "), "1");
        const int64_t ovn_network = strtoll(strsep(&note, " "), NULL, 10);
        char *address = strsep(&note, " ");
        struct error failure = ERROR_INIT;
        if (is_deleted) {
            *deleted = arena_grow(arena, *deleted, *deleted_count, sizeof(char *));
            (*deleted)[(*deleted_count)++] = address;
        }
        if (ovn_network != 0 && !needs_ovn) {
            ovn_wait_briefly(ovn_network, ERROR_IGNORED); /* OVN follows when it is back. */
        } else if ((ovn_network != 0 ? network_wait_for_ovn(ovn_network, &failure)
                                     : rules_send_forwards(note, address, &failure)) != STATUS_OK) {
            *err = failure; /* The other edits are still applied. */
            status = (int)failure.code;
        }
    }
    return status;
}

void balancers_bind(void)
{
    static const struct rpc_binding bindings[] = {
        RPC_METHOD(Api_NetworkLoadBalancers, ListNetworkLoadBalancers, list_balancers),
        RPC_METHOD(Api_NetworkLoadBalancers, GetNetworkLoadBalancer, get_balancer),
        RPC_METHOD(Api_NetworkLoadBalancers, GetNetworkLoadBalancerState, get_state),
        RPC_METHOD(Api_NetworkLoadBalancers, CreateNetworkLoadBalancer, create_balancer),
        RPC_METHOD(Api_NetworkLoadBalancers, UpdateNetworkLoadBalancer, update_balancer),
        RPC_METHOD(Api_NetworkLoadBalancers, DeleteNetworkLoadBalancer, delete_balancer),
    };
    rpc_bind("covey.v1.NetworkLoadBalancers", bindings, countof(bindings), NULL);
    network_check_register(check_network);
    stored_names_swept_by(targets_withdraw_ended);
    backend_faults_bind();
    ovn_drain_bind();
    exposures_bind();
}
