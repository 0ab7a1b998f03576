/* Creates and deletes the networks that exist on hosts through server/services/phased, and passes OVN networks to
 * ovn_service.c. Runs on the leader, on worker threads. */
#include "covey/internal/v1/interfaces.call.h"
#include "names.h"
#include "proto/core/hint.h"
#include "server/model/networks/member_keys.h"
#include "server/services/networks/addresses/overlaps.h"
#include "server/services/networks/delivery/catch_up.h"
#include "server/services/networks/delivery/overlay.h"
#include "server/services/networks/delivery/rules.h"
#include "server/services/networks/networks.h"
#include "server/services/networks/read/ovn_networks.h"

#include "server/cluster/members.h"
#include "server/core/base/rehearsal.h"

static ProtobufCMessage *build_spec(const struct phased_row *row, const struct settings *config, struct arena *arena)
{
    return &network_spec(row, config, arena)->base;
}

static int create_on_member(struct phased_task *task, struct settings *found, struct arena *arena, struct error *err)
{
    const Covey__Internal__V1__NetworkSpec *spec = (const Covey__Internal__V1__NetworkSpec *)task->spec;
    if (!network_driver_of_spec(spec)->spans_cluster) {
        return network_apply_on_member(task, arena, err);
    }
    if (network_apply_on_member(task, arena, err) == STATUS_OK) {
        overlay_deliver(task->member, spec->name, true, err);
    }
    return network_defer_if_unreachable(task->member, err);
}

/* A member that gives no answer, such as an older or offline one, is left to the creation itself. */
static int check_interfaces(struct phased_task *task, struct arena *arena, struct error *err)
{
    struct error answer = ERROR_INIT;
    const int status =
        interface_agent_check_new_network(to_agent(task->member, arena, NETWORK_AGENT_TIMEOUT_MS),
                                          (const Covey__Internal__V1__NetworkSpec *)task->spec, NULL, &answer);
    if (status != STATUS_FAILED_PRECONDITION && status != STATUS_INVALID_ARGUMENT) {
        return STATUS_OK;
    }
    *err = answer;
    return status;
}

static int check_unused(struct sql *sql, const struct phased_row *row, struct error *err)
{
    const struct stored_network network = {.row = *row, .project_id = HOST_NETWORKS_PROJECT_ID};
    return network_unused_check(sql, &network, err);
}

const struct phased_kind network_kind = {
    .title = "Network",
    .what = "network",
    .missing = CAUSE_NO_NETWORK,
    .pending = "Network",
    .defined = "The network is already defined",
    .type_word = "type",
    .table = "networks",
    .reference = "network_id",
    .type_column = "type",
    .find_project = network_owner,
    .crash = "network",
    .max = NETWORKS_MAX,
    .keys_max = NETWORK_KEYS_MAX,
    .type_name = network_type_name,
    .key_member = network_key_per_member,
    .spec = build_spec,
    .make = create_on_member,
    .unmake = network_remove_or_defer,
    .precheck = check_interfaces,
    .unused = check_unused,
};

struct new_network {
    const char *project, *name;
    const struct caller *caller;
    const struct network_driver *driver;
    struct network_auto free_subnets;
};

static int hint_own_networks(const char *project, struct error *err)
{
    return error_hint(
        err,
        "project \"%s\" has features.networks=true, so its networks have the type ovn; for a bridge, create "
        "it in the project default, and set features.networks=false while this project is empty",
        project);
}

static int check_project(struct sql *sql, void *ud, struct error *err)
{
    const struct new_network *network = ud;
    bool own = false;
    if (network_check_writer(sql, network->caller, network->project, err) != STATUS_OK ||
        network_project(sql, network->project, &own, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (own && !network->driver->logical) {
        error_invalid(err, "type", "Network type does not support non-default projects");
        return hint_own_networks(network->project, err);
    }
    return network->driver->logical ? STATUS_OK : network_check_host_name(sql, network->name, err);
}

static int settle_new(struct sql *sql, int64_t id, struct arena *arena, struct error *err)
{
    return network_settle(sql, id, NULL, arena, err);
}

static int complete_config(struct sql *sql, struct settings *shared, struct arena *arena, void *ud, struct error *err)
{
    const struct new_network *network = ud;
    network_auto_fill(&network->free_subnets, network->driver, true, shared, arena);
    if (network->driver->spans_cluster && overlay_complete_config(sql, shared, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    return network_settings_check(network->driver->type, shared, false, err);
}

static void emit_created(struct rpc_call *call, const char *name)
{
    network_lifecycle(call, "network-created", HOST_NETWORKS_PROJECT, name, NULL);
}

static void emit_deleted(struct rpc_call *call, const char *name)
{
    network_lifecycle(call, "network-deleted", HOST_NETWORKS_PROJECT, name, NULL);
}

struct project_lookup {
    const char *project;
    bool own_networks;
};

static int read_project(struct sql *sql, void *ud, struct error *err)
{
    struct project_lookup *lookup = ud;
    return network_project(sql, lookup->project, &lookup->own_networks, err);
}

/* A project with its own networks can have only OVN networks, so that is its default type. */
static int choose_type(const Covey__V1__CreateNetworkRequest *request, const char **out, struct error *err)
{
    struct project_lookup lookup = {.project = request->project};
    *out = request->type;
    if (!str_empty(request->type) || str_empty(request->project) || str_eq(request->project, HOST_NETWORKS_PROJECT)) {
        return STATUS_OK;
    }
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_project, &lookup, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    *out = network_type_name(lookup.own_networks ? NETWORK_OVN : NETWORK_BRIDGE);
    return STATUS_OK;
}

/* Validates the name, the type and each key, and sorts the keys into `in`. */
static int parse_request(const Covey__V1__CreateNetworkRequest *request, int64_t *type, struct phased_request *in,
                         struct arena *arena, struct error *err)
{
    const char *type_name = NULL;
    if (choose_type(request, &type_name, err) != STATUS_OK) {
        return (int)err->code;
    }
    const bool is_ovn = str_eq(type_name, network_type_name(NETWORK_OVN));
    if ((is_ovn ? ovn_network_name_check(request->name, err) : network_name_check(request->name, err)) != STATUS_OK ||
        network_type_parse(type_name, type, err) != STATUS_OK ||
        target_resolve(the_daemon, request->target, &in->target, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (is_ovn && in->target != 0) {
        return network_refuse_target(err);
    }
    for (size_t i = 0; i < request->n_config; i++) {
        const char *key = request->config[i]->key;
        const char *value = request->config[i]->value;
        if (network_key_check(*type, request->name, key, value, err) != STATUS_OK) {
            return (int)err->code;
        }
        const bool is_local = in->target != 0 ? network_key_per_member(key) : network_key_member(key);
        settings_set(is_local ? &in->local : &in->shared, key, value, arena);
    }
    return STATUS_OK;
}

int network_refuse_target(struct error *err)
{
    return error_invalid(err, "target", "Network type \"ovn\" does not support member specific config");
}

int network_create(struct rpc_call *call, const Covey__V1__CreateNetworkRequest *request, Covey__V1__Empty **response,
                   struct error *err, void *ud)
{
    struct arena *arena = rpc_arena(call);
    struct new_network *network = arena_alloc(arena, sizeof *network);
    int64_t type = 0;
    struct phased_request in = {.kind = &network_kind,
                                .name = request->name,
                                .project = request->project,
                                .description = request->description,
                                .target_name = request->target,
                                .check = check_project,
                                .complete = complete_config,
                                .defined = settle_new,
                                .ud = network,
                                .tell = emit_created};
    if (parse_request(request, &type, &in, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    *network = (struct new_network){.project = request->project,
                                    .name = request->name,
                                    .caller = rpc_caller(call),
                                    .driver = network_driver_for(type, &in.shared)};
    /* Each transaction checks this too, but members and OVN must not be asked for a client that will be refused. */
    if (network->caller->restricted &&
        daemon_read(the_daemon, DB_LINEARIZABLE, check_project, network, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (network->driver->logical) {
        const int status = ovn_network_create(call, request, &in.shared, err);
        const bool is_surprising = str_empty(request->type) && status != STATUS_OK && status != STATUS_ALREADY_EXISTS &&
                                   status != STATUS_PERMISSION_DENIED && !err->not_leader;
        return is_surprising ? hint_own_networks(request->project, err) : status;
    }
    in.type = arena_printf(arena, "%lld", (long long)type);
    in.members_catch_up = network->driver->spans_cluster;
    if (in.target != 0) {
        return phased_create(call, &in, err);
    }
    if (network_verify(&in.shared, err) != STATUS_OK ||
        overlaps_check_hosts(request->name, NULL, &in.shared, arena, err) != STATUS_OK ||
        (network->driver->manages_addresses &&
         network_auto_pick(network->driver, request->project, &network->free_subnets, arena, err) != STATUS_OK) ||
        phased_create(call, &in, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (rehearsal_active()) {
        return STATUS_OK;
    }
    if (network->driver->spans_cluster) {
        overlay_deliver_to_all(request->name); /* The members have reported their MTUs by now. */
    }
    /* Update every member's view, so that a server that joins is asked for this network's member-specific keys. */
    view_propagate(the_daemon);
    return STATUS_OK;
}

struct old_network {
    const Covey__V1__DeleteNetworkRequest *request;
    const struct caller *caller;
    struct arena *arena;
    bool is_ovn;
};

static int find_old(struct sql *sql, void *ud, struct error *err)
{
    struct old_network *old = ud;
    struct stored_network network;
    const int status =
        network_load_for_write(sql, old->caller, old->request->project, old->request->name, &network, old->arena, err);
    old->is_ovn = status == STATUS_OK && network.driver->logical;
    return status;
}

/* A missing network is left to server/services/phased, which recognizes a repeated call. */
static int check_old(struct sql *sql, void *ud, struct error *err)
{
    struct old_network *old = ud;
    bool hidden = false;
    if (network_check_writer(sql, old->caller, old->request->project, err) != STATUS_OK ||
        network_hidden(sql, old->request->project, old->request->name, &hidden, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (hidden) {
        return error_because(err, CAUSE_NO_NETWORK, STATUS_NOT_FOUND, "Network not found");
    }
    if (find_old(sql, old, ERROR_IGNORED) == STATUS_OK && old->is_ovn) {
        return error_set(err, STATUS_ABORTED, "The network was replaced while it was being deleted");
    }
    return STATUS_OK;
}

static void after_deletion(const char *name)
{
    rules_send_forwards(name, NULL, ERROR_IGNORED); /* They were deleted with the network. */
    view_propagate(the_daemon);
}

int network_delete(struct rpc_call *call, const Covey__V1__DeleteNetworkRequest *request, Covey__V1__Empty **response,
                   struct error *err, void *ud)
{
    struct arena *arena = rpc_arena(call);
    struct old_network *old = arena_alloc(arena, sizeof *old);
    *old = (struct old_network){.request = request, .caller = rpc_caller(call), .arena = arena};
    const int status = daemon_read(the_daemon, DB_LINEARIZABLE, find_old, old, NULL, err);
    if (status != STATUS_OK && status != STATUS_NOT_FOUND) {
        return status;
    }
    *err = (struct error)ERROR_INIT;
    if (old->is_ovn) {
        return ovn_network_delete(call, request, err);
    }
    const struct phased_request in = {.kind = &network_kind,
                                      .name = request->name,
                                      .project = request->project,
                                      .members_catch_up = true,
                                      .check = check_old,
                                      .ud = old,
                                      .tell = emit_deleted,
                                      .gone = after_deletion};
    return phased_delete(call, &in, err);
}
