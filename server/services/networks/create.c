/* Creates and deletes networks through server/services/phased. Runs on the leader, on worker threads. */
#include "catch_up.h"
#include "networks.h"
#include "overlay.h"
#include "rules.h"

#include "server/cluster/members.h"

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

static int check_unused(struct sql *sql, const struct phased_row *row, struct error *err)
{
    return network_unused_check(sql, row->name, err);
}

const struct phased_kind network_kind = {
    .title = "Network",
    .what = "network",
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
    .key_member = network_key_member,
    .spec = build_spec,
    .make = create_on_member,
    .unmake = network_remove_or_defer,
    .unused = check_unused,
};

struct new_network {
    const char *project;
    const struct network_driver *driver;
    struct settings shared; /* the requested keys that all members share */
    struct network_auto free_subnets;
};

static int check_project(struct sql *sql, void *ud, struct error *err)
{
    const struct new_network *network = ud;
    bool own = false;
    if (network_project(sql, network->project, &own, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (own) {
        return error_set(err, STATUS_UNIMPLEMENTED, "not implemented: networks of a project");
    }
    return acls_check(sql, network->project, &network->shared, err);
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
    network_lifecycle(call, "network-created", name, NULL);
}

static void emit_deleted(struct rpc_call *call, const char *name)
{
    network_lifecycle(call, "network-deleted", name, NULL);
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
                                .defined = overlay_settle,
                                .ud = network,
                                .tell = emit_created};
    if (network_name_check(request->name, err) != STATUS_OK ||
        network_type_parse(request->type, &type, err) != STATUS_OK ||
        target_resolve(the_daemon, request->target, &in.target, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < request->n_config; i++) {
        const char *key = request->config[i]->key;
        const char *value = request->config[i]->value;
        if (network_key_check(type, request->name, key, value, err) != STATUS_OK) {
            return (int)err->code;
        }
        settings_set(network_key_member(key) ? &in.local : &in.shared, key, value, arena);
    }
    *network = (struct new_network){
        .project = request->project, .driver = network_driver_for(type, &in.shared), .shared = in.shared};
    in.type = arena_printf(arena, "%lld", (long long)type);
    in.members_catch_up = network->driver->spans_cluster;
    if (in.target != 0) {
        return phased_create(call, &in, err);
    }
    if ((network->driver->manages_addresses &&
         network_auto_pick(network->driver, &network->free_subnets, arena, err) != STATUS_OK) ||
        phased_create(call, &in, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (network->driver->spans_cluster) {
        overlay_deliver_to_all(request->name); /* The members have reported their MTUs by now. */
    }
    view_propagate(the_daemon); /* Joining servers are asked for its keys from now on. */
    return STATUS_OK;
}

static int check_visible(struct sql *sql, void *ud, struct error *err)
{
    const Covey__V1__DeleteNetworkRequest *request = ud;
    return network_check_seen(sql, request->project, request->name, err);
}

static void after_deletion(void)
{
    rules_send_to_all(ERROR_IGNORED); /* The network's forwards were deleted with it. */
    view_propagate(the_daemon);
}

int network_delete(struct rpc_call *call, const Covey__V1__DeleteNetworkRequest *request, Covey__V1__Empty **response,
                   struct error *err, void *ud)
{
    const struct phased_request in = {.kind = &network_kind,
                                      .name = request->name,
                                      .project = request->project,
                                      .members_catch_up = true,
                                      .check = check_visible,
                                      .ud = (void *)request,
                                      .tell = emit_deleted,
                                      .gone = after_deletion};
    return phased_delete(call, &in, err);
}
