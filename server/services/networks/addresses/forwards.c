/* covey.v1.NetworkForwards. All handlers run on the leader. */
#include "address_users.h"
#include "assigned_addresses.h"
#include "covey/v1/network_forward.rpc.h"
#include "external_subnets.h"
#include "failover_addresses.h"
#include "listener_addresses.h"
#include "proto/core/url.h"
#include "proxy_ports.h"
#include "server/cluster/members.h"
#include "server/core/base/change.h"
#include "server/core/base/etag.h"
#include "server/core/base/list_window.h"
#include "server/core/base/mask.h"
#include "server/core/base/project.h"
#include "server/core/events/events.h"
#include "server/model/networks/port_lists.h"
#include "server/services/networks/delivery/rules.h"
#include "server/services/networks/read/ovn_wait.h"
#include "server/services/ovn/ovn.h"
#include "targets.h"

#include <stdcountof.h>
#include <string.h>

typedef Covey__V1__NetworkForward Forward;

struct forward_work {
    struct arena *arena;
    const struct caller *reader, *writer; /* one of them is NULL */
    const char *project, *network, *address, *if_match;
    const Google__Protobuf__FieldMask *mask;
    uint64_t target;
    Forward *forward;           /* the content to write */
    struct list_window *window; /* of a list; otherwise NULL */
    Forward **forwards;
    size_t count;
    struct stored_network stored;
};

const char *listen_address_canonical(const char *text, struct arena *arena)
{
    struct subnet address;
    char out[SUBNET_TEXT_MAX];
    if (packet_address_parse(text, &address) != 0) {
        return text;
    }
    subnet_text(&address, false, out);
    return arena_strdup(arena, out);
}

/* ---- reading ---- */

static int find_network(struct sql *sql, struct forward_work *work, struct error *err)
{
    struct stored_network *network = &work->stored;
    if ((work->writer != NULL
             ? listener_load_network(sql, work->writer, work->project, work->network, work->address, network,
                                     work->arena, err)
             : network_load_visible(sql, work->project, work->network, network, work->arena, err)) != STATUS_OK) {
        return (int)err->code;
    }
    if (!network->driver->manages_addresses) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "Network driver \"%s\" does not support forwards",
                         network_type_name(network->row.type_id));
    }
    return STATUS_OK;
}

static int read_forwards(struct sql *sql, void *ud, struct error *err)
{
    struct forward_work *work = ud;
    work->count = 0;
    work->forwards = NULL;
    struct listener_view view;
    if (find_network(sql, work, err) != STATUS_OK ||
        listener_view_load(sql, work->reader, work->project, &work->stored, &view, work->arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    struct sql_stmt *s =
        sql_query(sql,
                  "SELECT listen_address, content, coalesce(nodes.name, '') FROM networks_forwards f "
                  "LEFT JOIN nodes ON nodes.id = f.node_id"
                  " WHERE network_id = ?1 AND (?2 IS NULL OR listen_address = ?2)"
                  " AND listen_address >= ?3 ORDER BY 1",
                  "iss", work->stored.row.id, work->address, list_window_from(work->window, LIST_START));
    while (sql_next(s)) {
        if (!listener_view_shows(&view, sql_text(s, 0))) {
            continue;
        }
        if (!list_window_take(work->window, LIST_KEY(sql_text(s, 0)))) {
            break;
        }
        const enum target_form form = listener_view_form(&view, sql_text(s, 0));
        Forward *forward = forward_read_as(sql_text(s, 0), sql_text(s, 1), form, work->arena, err);
        if (forward == NULL) {
            sql_done(s, ERROR_IGNORED);
            return (int)err->code;
        }
        forward->location = arena_strdup(work->arena, sql_text(s, 2));
        forward->etag = etag_make(work->arena, &forward->base, "config,description,ports");
        work->forwards = arena_grow(work->arena, work->forwards, work->count, sizeof(void *));
        work->forwards[work->count++] = forward;
    }
    return sql_done(s, err);
}

static char *forward_url(const struct forward_work *work, const char *address)
{
    const char *path = url_format(work->arena, "/1.0/networks/%s/forwards/%s", work->network, address);
    return project_url(work->arena, path, work->stored.project);
}

static int list_forwards(struct rpc_call *call, const Covey__V1__ListNetworkForwardsRequest *request,
                         Covey__V1__ListNetworkForwardsResponse **response, struct error *err, void *ud)
{
    struct forward_work work = {.arena = rpc_arena(call),
                                .reader = rpc_caller(call),
                                .project = project_or_default(request->project),
                                .network = request->network,
                                .window = list_window_of(call)};
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_forwards, &work, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    Covey__V1__ListNetworkForwardsResponse *out = arena_alloc(work.arena, sizeof *out);
    covey__v1__list_network_forwards_response__init(out);
    *response = out;
    if (request->recursion != 0) {
        out->forwards = work.forwards;
        out->n_forwards = work.count;
    }
    out->urls = arena_alloc(work.arena, (work.count + 1) * sizeof *out->urls);
    for (size_t i = 0; i < work.count; i++) {
        out->urls[out->n_urls++] = forward_url(&work, work.forwards[i]->listen_address);
    }
    return STATUS_OK;
}

static int not_found(struct error *err)
{
    return error_because(err, CAUSE_NO_FORWARD, STATUS_NOT_FOUND, "Network forward not found");
}

static int get_forward(struct rpc_call *call, const Covey__V1__GetNetworkForwardRequest *request,
                       Covey__V1__NetworkForward **response, struct error *err, void *ud)
{
    struct forward_work work = {.arena = rpc_arena(call),
                                .reader = rpc_caller(call),
                                .project = project_or_default(request->project),
                                .network = request->network,
                                .address = listen_address_canonical(request->listen_address, rpc_arena(call))};
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_forwards, &work, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (work.count == 0) {
        return not_found(err);
    }
    *response = work.forwards[0];
    return STATUS_OK;
}

/* ---- writing ---- */

static void emit_event(struct rpc_call *call, const char *action, const struct forward_work *work)
{
    events_lifecycle(action, forward_url(work, work->address), work->stored.project, rpc_caller(call), NULL, NULL);
}

/* Validates a forward against the network's current subnets. */
static int check_forward(const struct settings *config, bool is_ovn, Forward *forward, struct arena *arena,
                         struct error *err)
{
    const char *ipv4 = settings_get(config, "ipv4.address");
    const char *ipv6 = settings_get(config, "ipv6.address");
    int64_t ports = 0;
    if (!is_ovn) {
        return forward_check(forward, ipv4, ipv6, arena, err);
    }
    if (forward_check(forward, ipv4 != NULL ? ipv4 : "none", ipv6 != NULL ? ipv6 : "none", arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < forward->n_ports; i++) {
        ports += port_list_count(forward->ports[i]->listen_port);
    }
    if (ports > OVN_LISTEN_PORTS_MAX) {
        return error_invalid(err, "ports",
                             "Invalid listen_port: a forward of an OVN network can have at most %d listen ports",
                             OVN_LISTEN_PORTS_MAX);
    }
    return STATUS_OK;
}

int forwards_check_network(struct sql *sql, int64_t network, const struct settings *config, struct error *err)
{
    struct sql_stmt *rows =
        sql_query(sql, "SELECT listen_address, content FROM networks_forwards WHERE network_id = ?1", "i", network);
    while (sql_next(rows)) {
        struct arena scratch;
        arena_init(&scratch);
        Forward *forward = forward_read(sql_text(rows, 0), sql_text(rows, 1), &scratch, err);
        const bool valid = forward != NULL && check_forward(config, true, forward, &scratch, err) == STATUS_OK;
        arena_clear(&scratch);
        if (!valid) {
            error_prefix(err, "Network forward for \"%s\"", sql_text(rows, 0));
            sql_done(rows, ERROR_IGNORED);
            return (int)err->code;
        }
    }
    return sql_done(rows, err);
}

/* Every write calls this, so that its `then` knows where the change has to go. */
static void note_change(const struct forward_work *work, struct buf *result)
{
    if (work->stored.driver->logical) {
        ovn_network_changed(work->stored.row.id);
        network_remember_id(result, work->stored.row.id);
    }
}

static int send_to_members(const struct forward_work *work, struct error *err)
{
    return rules_send_forwards(work->network, work->address, err);
}

static int apply_change(struct rpc_call *call, void *work, const struct db_written *written,
                        ProtobufCMessage **response, struct error *err)
{
    const int64_t ovn_network = network_remembered_id(written->result);
    return ovn_network != 0 ? network_wait_for_ovn(ovn_network, err) : send_to_members(work, err);
}

static int apply_deletion(struct rpc_call *call, void *work, const struct db_written *written,
                          ProtobufCMessage **response, struct error *err)
{
    return network_remembered_id(written->result) != 0
               ? network_settle_after_deletion(call, work, written, response, err)
               : send_to_members(work, err);
}

static int check_listen_address(struct sql *sql, const struct forward_work *work, struct error *err)
{
    struct subnet address;
    int64_t taken = 0;
    if (sql_get_int(sql, &taken, err,
                    "SELECT count(*) FROM networks_forwards WHERE network_id = ?1 AND listen_address = ?2", "is",
                    work->stored.row.id, work->address) != STATUS_OK) {
        return (int)err->code;
    }
    if (taken > 0) {
        return error_set(err, STATUS_ALREADY_EXISTS, "A forward for that listen address already exists");
    }
    if (forward_default_target(work->forward) != NULL &&
        address_check_default_target(&work->stored, work->address, err) != STATUS_OK) {
        return (int)err->code;
    }
    address_parse(work->address, &address); /* forward_check() has accepted it */
    return external_check_forward(sql, &work->stored, &address, work->arena, err);
}

static struct failover_listener listener_of(const Forward *forward, uint64_t member)
{
    return (struct failover_listener){forward->listen_address, forward->config, forward->n_config, member};
}

static int check_failover(struct sql *sql, const struct forward_work *work, const Forward *forward, uint64_t member,
                          struct error *err)
{
    const struct failover_listener listener = listener_of(forward, member);
    return failover_address_check(sql, &work->stored, &listener, work->arena, err);
}

static int probe_failover(const struct forward_work *work, struct error *err)
{
    const struct failover_listener listener = listener_of(work->forward, work->target);
    return failover_address_probe(work->writer, work->project, work->network, &listener, work->arena, err);
}

static int create_write(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    struct forward_work *work = ud;
    const struct stored_network *network = &work->stored;
    int64_t count = 0;
    if (find_network(sql, work, err) != STATUS_OK) {
        return (int)err->code;
    }
    const uint64_t member = network->driver->logical ? 0 : work->target;
    if (check_forward(&network->config, network->driver->logical, work->forward, work->arena, err) != STATUS_OK ||
        listener_addresses_check_forward(&network->config, NULL, work->forward, err) != STATUS_OK ||
        check_listen_address(sql, work, err) != STATUS_OK ||
        check_failover(sql, work, work->forward, member, err) != STATUS_OK ||
        proxy_ports_check_forward(sql, member, NULL, work->forward, err) != STATUS_OK ||
        network_check_share(sql, network->project_id,
                            "SELECT count(*) FROM networks AS n JOIN networks_forwards ON network_id = n.id"
                            " WHERE project_id = ?1",
                            "forwards", err) != STATUS_OK ||
        sql_get_int(sql, &count, err, "SELECT count(*) FROM networks_forwards", "") != STATUS_OK) {
        return (int)err->code;
    }
    if (count >= FORWARDS_MAX) {
        return error_set(err, STATUS_RESOURCE_EXHAUSTED, "The cluster already has the maximum of %d forwards",
                         FORWARDS_MAX);
    }
    note_change(work, result);
    if (sql_exec(sql, err,
                 "INSERT INTO networks_forwards (network_id, node_id, listen_address, content)"
                 " VALUES (?1, nullif(?2, 0), ?3, ?4)",
                 "iiss", network->row.id, (int64_t)member, work->address,
                 forward_content(work->forward, work->arena)) != STATUS_OK) {
        return (int)err->code;
    }
    return targets_bind(sql, network, work->address, err);
}

static void emit_created(struct rpc_call *call, const void *work, const struct buf *result)
{
    emit_event(call, "network-forward-created", work);
}

static int create_forward(struct rpc_call *call, const Covey__V1__CreateNetworkForwardRequest *request,
                          Covey__V1__Empty **response, struct error *err, void *ud)
{
    static const struct change_kind kind = {
        .step = "create", .write = create_write, .tell = emit_created, .then = apply_change, .then_blocks = true};
    struct forward_work work = {.arena = rpc_arena(call),
                                .writer = rpc_caller(call),
                                .project = project_or_default(request->project),
                                .network = request->network};
    work.address = listen_address_canonical(request->listen_address, work.arena);
    work.forward = arena_alloc(work.arena, sizeof *work.forward);
    covey__v1__network_forward__init(work.forward);
    work.forward->listen_address = (char *)work.address;
    work.forward->description = request->description;
    work.forward->config = (Covey__V1__NetworkForward__ConfigEntry **)request->config;
    work.forward->n_config = request->n_config;
    work.forward->ports = request->ports;
    work.forward->n_ports = request->n_ports;
    if (address_check_leases(work.writer, work.project, work.network, work.address, work.arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    return target_resolve(the_daemon, request->target, &work.target, err) == STATUS_OK &&
                   probe_failover(&work, err) == STATUS_OK
               ? change_start(call, &kind, &work, sizeof work, err)
               : (int)err->code;
}

static int update_write(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    struct forward_work *work = ud;
    if (read_forwards(sql, work, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (work->count == 0) {
        return not_found(err);
    }
    Forward *now = work->forwards[0], *given = work->forward;
    if (etag_check(work->if_match != NULL ? work->if_match : "", now->etag, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (forward_default_target(now) == NULL && forward_default_target(given) != NULL &&
        address_check_default_target(&work->stored, work->address, err) != STATUS_OK) {
        return (int)err->code;
    }
    const Forward before = *now;
    struct settings config = {0};
    if (work->mask != NULL) {
        settings_from_map(&config, now->config, now->n_config, work->arena);
    }
    for (size_t i = 0; i < given->n_config; i++) {
        settings_set(&config, given->config[i]->key, given->config[i]->value, work->arena);
    }
    now->config =
        settings_to_map(&config, &covey__v1__network_forward__config_entry__descriptor, &now->n_config, work->arena);
    if (mask_has(work->mask, "description")) {
        now->description = given->description;
    }
    if (mask_has(work->mask, "ports")) {
        now->ports = given->ports;
        now->n_ports = given->n_ports;
    }
    note_change(work, result);
    int64_t member = 0;
    if (check_forward(&work->stored.config, work->stored.driver->logical, now, work->arena, err) != STATUS_OK ||
        listener_addresses_check_forward(&work->stored.config, &before, now, err) != STATUS_OK ||
        sql_get_int(sql, &member, err,
                    "SELECT coalesce(node_id, 0) FROM networks_forwards WHERE network_id = ?1 AND listen_address = ?2",
                    "is", work->stored.row.id, work->address) != STATUS_OK ||
        check_failover(sql, work, now, (uint64_t)member, err) != STATUS_OK ||
        proxy_ports_check_forward(sql, (uint64_t)member, &before, now, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (sql_exec(sql, err, "UPDATE networks_forwards SET content = ?3 WHERE network_id = ?1 AND listen_address = ?2",
                 "iss", work->stored.row.id, work->address, forward_content(now, work->arena)) != STATUS_OK) {
        return (int)err->code;
    }
    return targets_bind(sql, &work->stored, work->address, err);
}

static void emit_updated(struct rpc_call *call, const void *work, const struct buf *result)
{
    emit_event(call, "network-forward-updated", work);
}

static int update_forward(struct rpc_call *call, const Covey__V1__UpdateNetworkForwardRequest *request,
                          Covey__V1__Empty **response, struct error *err, void *ud)
{
    static const struct change_kind kind = {
        .step = "update", .write = update_write, .tell = emit_updated, .then = apply_change, .then_blocks = true};
    struct forward_work work = {.arena = rpc_arena(call),
                                .writer = rpc_caller(call),
                                .project = project_or_default(request->project),
                                .network = request->network,
                                .if_match = request->if_match,
                                .mask = request->update_mask};
    work.address = listen_address_canonical(request->listen_address, work.arena);
    work.forward = arena_alloc(work.arena, sizeof *work.forward);
    covey__v1__network_forward__init(work.forward);
    work.forward->description = request->description;
    work.forward->config = (Covey__V1__NetworkForward__ConfigEntry **)request->config;
    work.forward->n_config = request->n_config;
    work.forward->ports = request->ports;
    work.forward->n_ports = request->n_ports;
    work.forward->listen_address = (char *)work.address;
    return probe_failover(&work, err) == STATUS_OK ? change_start(call, &kind, &work, sizeof work, err)
                                                   : (int)err->code;
}

static int delete_write(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    struct forward_work *work = ud;
    if (read_forwards(sql, work, err) != STATUS_OK) {
        return (int)err->code;
    }
    note_change(work, result);
    return work->count == 0
               ? not_found(err)
               : sql_exec(sql, err, "DELETE FROM networks_forwards WHERE network_id = ?1 AND listen_address = ?2", "is",
                          work->stored.row.id, work->address);
}

static void emit_deleted(struct rpc_call *call, const void *work, const struct buf *result)
{
    emit_event(call, "network-forward-deleted", work);
}

static int delete_forward(struct rpc_call *call, const Covey__V1__DeleteNetworkForwardRequest *request,
                          Covey__V1__Empty **response, struct error *err, void *ud)
{
    static const struct change_kind kind = {
        .step = "delete", .write = delete_write, .tell = emit_deleted, .then = apply_deletion, .then_blocks = true};
    struct forward_work work = {.arena = rpc_arena(call),
                                .writer = rpc_caller(call),
                                .project = project_or_default(request->project),
                                .network = request->network};
    work.address = listen_address_canonical(request->listen_address, work.arena);
    return change_start(call, &kind, &work, sizeof work, err);
}

void forwards_bind(void)
{
    static const struct rpc_binding bindings[] = {
        RPC_METHOD(Api_NetworkForwards, ListNetworkForwards, list_forwards),
        RPC_METHOD(Api_NetworkForwards, GetNetworkForward, get_forward),
        RPC_METHOD(Api_NetworkForwards, CreateNetworkForward, create_forward),
        RPC_METHOD(Api_NetworkForwards, UpdateNetworkForward, update_forward),
        RPC_METHOD(Api_NetworkForwards, DeleteNetworkForward, delete_forward),
    };
    rpc_bind("covey.v1.NetworkForwards", bindings, countof(bindings), NULL);
    failover_addresses_bind();
}
