/* Creates and deletes OVN networks, and reports their state. They have no part on the members, so each change is one
 * write, after which the handler waits for server/services/ovn. Runs on the leader, on worker threads. */
#include "proto/core/hint.h"
#include "server/core/base/stored_names.h"
#include "server/services/networks/read/ovn_networks.h"
#include "server/services/networks/read/ovn_wait.h"

#include "server/core/base/quota.h"
#include "server/core/base/rehearsal.h"
#include "server/services/ovn/ovn.h"

#include <stdlib.h>
#include <sys/socket.h>

/* ---- create ---- */

struct creation {
    const Covey__V1__CreateNetworkRequest *request;
    const struct caller *caller;
    struct arena *arena;
    struct settings config; /* with the subnets and the MTU that the server has chosen */
    int64_t id;
    struct stored_network network; /* for the event */
    bool lacks_ovn;
};

static int check_limits(struct sql *sql, int64_t project, struct error *err)
{
    int64_t limit = QUOTA_NONE;
    int64_t used = 0;
    int64_t total = 0;
    if (quota_limit(sql, project, QUOTA_NETWORKS, &limit, err) != STATUS_OK ||
        quota_used(sql, project, QUOTA_NETWORKS, false, &used, err) != STATUS_OK ||
        sql_get_int(sql, &total, err, "SELECT count(*) FROM networks WHERE type = ?1", "i", (int64_t)NETWORK_OVN) !=
            STATUS_OK) {
        return (int)err->code;
    }
    if (project != HOST_NETWORKS_PROJECT_ID && limit != QUOTA_NONE && used >= limit) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "Networks limit has been reached for project");
    }
    if (total >= OVN_NETWORKS_MAX) {
        return error_set(err, STATUS_RESOURCE_EXHAUSTED, "The cluster already has the maximum of %d OVN networks",
                         OVN_NETWORKS_MAX);
    }
    return network_check_share(sql, project, "SELECT count(*) FROM networks WHERE project_id = ?1", "networks", err);
}

static int check_name(struct sql *sql, const Covey__V1__CreateNetworkRequest *request, int64_t project,
                      struct error *err)
{
    bool hidden = false;
    int64_t taken = 0;
    if (network_hidden(sql, request->project, request->name, &hidden, err) != STATUS_OK ||
        sql_get_int(sql, &taken, err, "SELECT count(*) FROM networks WHERE project_id = ?1 AND name = ?2", "is",
                    project, request->name) != STATUS_OK) {
        return (int)err->code;
    }
    if (hidden) {
        return error_set(err, STATUS_PERMISSION_DENIED, "Network not allowed in project");
    }
    return taken > 0 ? error_set(err, STATUS_ALREADY_EXISTS, "The network already exists") : STATUS_OK;
}

/* Finds the project that gets the network, and adds the uplink to `config`. */
static int admit(struct sql *sql, const struct creation *in, int64_t *project, struct settings *config,
                 struct error *err)
{
    if (network_check_writer(sql, in->caller, in->request->project, err) != STATUS_OK) {
        return (int)err->code;
    }
    settings_overlay(config, &in->config, in->arena); /* a copy, because a transaction may run twice */
    if (network_owner(sql, in->request->project, project, err) != STATUS_OK ||
        check_name(sql, in->request, *project, err) != STATUS_OK || check_limits(sql, *project, err) != STATUS_OK) {
        return (int)err->code;
    }
    return ovn_complete_config(sql, in->caller, *project, NULL, config, in->arena, err);
}

static int insert_network(struct sql *sql, const struct creation *in, int64_t project, const struct settings *config,
                          int64_t *id, struct error *err)
{
    char identity[37];
    uuid_new(identity);
    if (sql_exec(sql, err, "INSERT INTO ovn_identity (id, uuid) VALUES (1, ?1) ON CONFLICT DO NOTHING", "s",
                 identity) != STATUS_OK ||
        sql_exec(sql, err,
                 "INSERT INTO networks (project_id, name, type, description, state) VALUES (?1, ?2, ?3, ?4, ?5)",
                 "isisi", project, in->request->name, (int64_t)NETWORK_OVN, in->request->description,
                 (int64_t)PHASED_CREATED) != STATUS_OK) {
        return (int)err->code;
    }
    *id = sql_last_id(sql);
    for (size_t i = 0; i < config->count; i++) {
        if (phased_store_key(sql, &network_kind, *id, 0, config->items[i].key, config->items[i].value, err) !=
            STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

static int create_write(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct creation *in = ud;
    struct settings config = {0};
    int64_t project = 0;
    int64_t id = 0;
    if (admit(sql, in, &project, &config, err) != STATUS_OK ||
        insert_network(sql, in, project, &config, &id, err) != STATUS_OK ||
        network_check_name_unused(sql, id, in->arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    network_remember_id(result, id);
    return network_settle(sql, id, NULL, in->arena, err);
}

static int delete_unused(struct sql *sql, const struct stored_network *network, struct error *err)
{
    if (network_unused_check(sql, network, err) != STATUS_OK ||
        stored_names_follow(sql, "networks", network->row.id, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    ovn_network_changed(network->row.id);
    return sql_exec(sql, err, "DELETE FROM networks WHERE id = ?1", "i", network->row.id);
}

static int load_created(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    struct creation *in = ud;
    return network_load_id(sql, in->id, &in->network, in->arena, err);
}

static int undo_write(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    struct creation *in = ud;
    if (load_created(sql, in, result, err) != STATUS_OK) {
        return (int)err->code;
    }
    return delete_unused(sql, &in->network, err);
}

static void emit_created(struct rpc_call *call, const void *work, const struct buf *result)
{
    const struct stored_network *network = &((const struct creation *)work)->network;
    network_lifecycle(call, "network-created", network->project, network->row.name, NULL);
}

/* Deletes the network that OVN has not accepted. After a change of leader the call is repeated instead. */
static void undo_creation(struct creation *in, const struct error *reason)
{
    struct error err = ERROR_INIT;
    if (!reason->not_leader && daemon_write(the_daemon, NULL, undo_write, in, NULL, NULL, NULL, &err) != STATUS_OK) {
        log_warn("network.undo", "network=%s error=\"%s\"", in->request->name, err.text);
    }
}

static int prepare_creation(struct creation *in, struct error *err)
{
    struct network_auto free_subnets = {0};
    in->lacks_ovn = ovn_check_available(err) != STATUS_OK;
    if (in->lacks_ovn || ovn_complete_mtu(&in->config, in->arena, err) != STATUS_OK ||
        (network_auto_needed(&in->config, true) &&
         network_auto_pick(&ovn_driver, in->request->project, &free_subnets, in->arena, err) != STATUS_OK)) {
        return (int)err->code;
    }
    network_auto_fill(&free_subnets, &ovn_driver, true, &in->config, in->arena);
    return STATUS_OK;
}

/* Runs instead of create_write() if OVN cannot be used. An error in the request takes precedence over that. */
struct refusal {
    const struct creation *creation;
    const struct error *reason;
};

static int refuse_write(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct refusal *refusal = ud;
    struct settings config = {0};
    int64_t project = 0;
    if (admit(sql, refusal->creation, &project, &config, err) == STATUS_OK) {
        *err = *refusal->reason;
    } else if (err->code == STATUS_INVALID_ARGUMENT && refusal->creation->lacks_ovn) {
        error_hint(err, "OVN is not set up either: its northbound database is not available");
    }
    return (int)err->code;
}

int ovn_network_create(struct rpc_call *call, const Covey__V1__CreateNetworkRequest *request,
                       const struct settings *config, struct error *err)
{
    /* The event has a write of its own, so that a network which OVN refuses is never announced. */
    static const struct change_kind finish = {.step = "finish", .write = load_created, .tell = emit_created};
    struct creation in = {.request = request, .caller = rpc_caller(call), .arena = rpc_arena(call), .config = *config};
    struct error reason = ERROR_INIT;
    struct refusal refusal = {&in, &reason};
    struct buf result = {0};
    /* Both have the same step, so a repeated call finds the network that its first attempt has stored. */
    const int status = prepare_creation(&in, &reason) == STATUS_OK
                           ? daemon_write_call(call, "create", create_write, &in, &result, NULL, err)
                           : daemon_write_call(call, "create", refuse_write, &refusal, &result, NULL, err);
    in.id = network_remembered_id(&result);
    buf_free(&result);
    if (status != STATUS_OK || rehearsal_active()) {
        return status;
    }
    crash_point("network:stored");
    if (ovn_connect_uplinks(in.id, err) != STATUS_OK || ovn_wait(in.id, err) != STATUS_OK) {
        undo_creation(&in, err);
        return error_prefix(err, "Failed to create network \"%s\"", request->name);
    }
    return change_write(call, &finish, &in, NULL, NULL, err);
}

/* ---- delete ---- */

struct deletion {
    const Covey__V1__DeleteNetworkRequest *request;
    const struct caller *caller;
    struct arena *arena;
    struct stored_network network;
};

static int delete_write(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    struct deletion *in = ud;
    if (network_load_for_write(sql, in->caller, in->request->project, in->request->name, &in->network, in->arena,
                               err) != STATUS_OK) {
        return (int)err->code;
    }
    if (!in->network.driver->logical) {
        return error_set(err, STATUS_ABORTED, "The network was replaced while it was being deleted");
    }
    network_remember_id(result, in->network.row.id);
    return delete_unused(sql, &in->network, err);
}

static void emit_deleted(struct rpc_call *call, const void *work, const struct buf *result)
{
    const struct stored_network *network = &((const struct deletion *)work)->network;
    network_lifecycle(call, "network-deleted", network->project, network->row.name, NULL);
}

int ovn_network_delete(struct rpc_call *call, const Covey__V1__DeleteNetworkRequest *request, struct error *err)
{
    static const struct change_kind kind = {.step = "delete",
                                            .write = delete_write,
                                            .tell = emit_deleted,
                                            .then = network_settle_after_deletion,
                                            .then_blocks = true};
    const struct deletion in = {.request = request, .caller = rpc_caller(call), .arena = rpc_arena(call)};
    return change_start(call, &kind, &in, sizeof in, err);
}

/* ---- waiting for OVN ---- */

void network_remember_id(struct buf *result, int64_t id)
{
    buf_printf(result, "%lld", (long long)id);
}

int64_t network_remembered_id(const struct buf *result)
{
    char text[24];
    snprintf(text, sizeof text, "%.*s", (int)result->len, result->len > 0 ? result->data : "");
    return strtoll(text, NULL, 10);
}

int network_wait_after_commit(struct rpc_call *call, void *work, const struct db_written *written,
                              ProtobufCMessage **response, struct error *err)
{
    return network_wait_for_ovn(network_remembered_id(written->result), err);
}

int network_settle_after_deletion(struct rpc_call *call, void *work, const struct db_written *written,
                                  ProtobufCMessage **response, struct error *err)
{
    ovn_wait_briefly(network_remembered_id(written->result), ERROR_IGNORED); /* OVN follows when it is back. */
    return STATUS_OK;
}

/* ---- state ---- */

struct state_lookup {
    const Covey__V1__GetNetworkStateRequest *request;
    struct arena *arena;
    struct ovn_network network;
};

static int read_network(struct sql *sql, void *ud, struct error *err)
{
    struct state_lookup *in = ud;
    struct stored_network stored;
    if (network_load_visible(sql, in->request->project, in->request->name, &stored, in->arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    return ovn_network_load(sql, stored.row.id, in->arena, &in->network, err);
}

static void add_address(Covey__V1__NetworkInterfaceState *state, const struct subnet *subnet, struct arena *arena)
{
    Covey__V1__NetworkStateAddress *address = arena_alloc(arena, sizeof *address);
    covey__v1__network_state_address__init(address);
    address->family = subnet->family == AF_INET ? "inet" : "inet6";
    address->address = arena_alloc(arena, SUBNET_TEXT_MAX);
    subnet_text(subnet, false, address->address);
    address->netmask = arena_printf(arena, "%u", subnet->prefix);
    address->scope = "link";
    state->addresses = arena_grow(arena, state->addresses, state->n_addresses, sizeof(void *));
    state->addresses[state->n_addresses++] = address;
}

int ovn_network_read_state(struct rpc_call *call, const Covey__V1__GetNetworkStateRequest *request,
                           Covey__V1__NetworkInterfaceState **response, struct error *err, void *ud)
{
    struct arena *arena = rpc_arena(call);
    struct state_lookup in = {.request = request, .arena = arena};
    const char *chassis = "";
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_network, &in, NULL, err) != STATUS_OK ||
        ovn_active_chassis(in.network.id, arena, &chassis, err) != STATUS_OK) {
        return (int)err->code;
    }
    Covey__V1__NetworkInterfaceState *state = *response = arena_alloc(arena, sizeof *state);
    covey__v1__network_interface_state__init(state);
    for (size_t family = 0; family < FAMILY_COUNT; family++) {
        if (in.network.internal[family].family != 0) {
            add_address(state, &in.network.internal[family], arena);
        }
    }
    state->hwaddr = (char *)in.network.hwaddr;
    state->mtu = key_integer(&network_keys, "bridge.mtu", settings_get(&in.network.config, "bridge.mtu"));
    state->state = "up";
    state->type = "broadcast";
    state->counters = arena_alloc(arena, sizeof *state->counters);
    covey__v1__network_state_counters__init(state->counters);
    state->ovn = arena_alloc(arena, sizeof *state->ovn);
    covey__v1__network_state_ovn__init(state->ovn);
    state->ovn->chassis = (char *)chassis;
    return STATUS_OK;
}
