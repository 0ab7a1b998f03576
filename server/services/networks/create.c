/* Making and removing networks: what server/services/phased needs to know of them. On the leader, on worker threads. */
#include "networks.h"
#include "rules.h"

#include "server/cluster/members.h"
#include <string.h>

static ProtobufCMessage *spec(const struct phased_row *row, const struct settings *config, struct arena *arena)
{
    return &network_spec(row, config, arena)->base;
}

static int make(struct phased_task *task, struct settings *found, struct arena *arena, struct error *err)
{
    return network_apply_on_member(task, arena, err);
}

static int unused(struct sql *sql, const struct phased_row *row, struct error *err)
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
    .in_project = true,
    .crash = "network",
    .max = NETWORKS_MAX,
    .keys_max = NETWORK_KEYS_MAX,
    .type_name = network_type_name,
    .key_member = network_key_member,
    .spec = spec,
    .make = make,
    .unmake = network_remove_on_member,
    .unused = unused,
};

struct create {
    const char *project;
    struct settings acls; /* its `security.acls` */
    int64_t type;
    struct network_auto pick;
};

static int check_project(struct sql *sql, void *ud, struct error *err)
{
    const struct create *in = ud;
    bool own;
    int status = network_project(sql, in->project, &own, err);
    if (status == STATUS_OK && own) {
        return error_set(err, STATUS_UNIMPLEMENTED, "not implemented: networks of a project");
    }
    return status == STATUS_OK ? acls_check(sql, &in->acls, err) : status;
}

static int complete(struct settings *shared, struct arena *arena, void *ud, struct error *err)
{
    const struct create *in = ud;
    network_auto_fill(&in->pick, in->type, true, shared, arena);
    return network_settings_check(in->type, shared, false, err);
}

static void created(struct rpc_call *call, const char *name)
{
    network_lifecycle(call, "network-created", name, NULL);
}

static void deleted(struct rpc_call *call, const char *name)
{
    network_lifecycle(call, "network-deleted", name, NULL);
}

int network_create(struct rpc_call *call, const ProtobufCMessage *message, ProtobufCMessage **response,
                   struct error *err, void *ud)
{
    const Covey__V1__CreateNetworkRequest *request = (const Covey__V1__CreateNetworkRequest *)message;
    struct arena *arena = rpc_arena(call);
    struct create *more = arena_alloc(arena, sizeof *more);
    more->project = request->project;
    struct phased_request in = {.kind = &network_kind,
                                .name = request->name,
                                .description = request->description,
                                .target_name = request->target,
                                .check = check_project,
                                .complete = complete,
                                .ud = more,
                                .tell = created};
    if (network_name_check(request->name, err) != STATUS_OK ||
        network_type_parse(request->type, &more->type, err) != STATUS_OK ||
        target_resolve(the_daemon, request->target, &in.target, err) != STATUS_OK) {
        return err->code;
    }
    for (size_t i = 0; i < request->n_config; i++) {
        const char *key = request->config[i]->key, *value = request->config[i]->value;
        if (network_key_check(more->type, request->name, key, value, err) != STATUS_OK) {
            return err->code;
        }
        if (str_eq(key, "security.acls")) {
            settings_set(&more->acls, key, value, arena);
        }
        settings_set(network_key_member(key) ? &in.local : &in.shared, key, value, arena);
    }
    in.type = arena_printf(arena, "%lld", (long long)more->type);
    if (in.target == 0 && more->type == NETWORK_BRIDGE && network_auto_pick(&more->pick, arena, err) != STATUS_OK) {
        return err->code;
    }
    int status = phased_create(call, &in, err);
    if (status == STATUS_OK && in.target == 0) {
        view_propagate(the_daemon); /* joiners are asked for its keys from now on */
    }
    return status;
}

static int check_removal(struct sql *sql, void *ud, struct error *err)
{
    const Covey__V1__DeleteNetworkRequest *request = ud;
    return network_check_seen(sql, request->project, request->name, err);
}

static void gone(void)
{
    rules_tell_all(ERROR_IGNORED); /* its forwards have gone with it, as the bridge has */
    view_propagate(the_daemon);
}

int network_delete(struct rpc_call *call, const ProtobufCMessage *message, ProtobufCMessage **response,
                   struct error *err, void *ud)
{
    const Covey__V1__DeleteNetworkRequest *request = (const Covey__V1__DeleteNetworkRequest *)message;
    const struct phased_request in = {.kind = &network_kind,
                                      .name = request->name,
                                      .check = check_removal,
                                      .ud = (void *)request,
                                      .tell = deleted,
                                      .gone = gone};
    return phased_delete(call, &in, err);
}
