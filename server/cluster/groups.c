/* covey.v1.ClusterGroups: named sets of members (spec/placement.md 2). All handlers run on the leader, on worker threads; every check that concerns
 * membership is made in the transaction that changes it, so that no member is ever left without a group. */
#include "cluster.h"

#include "covey/v1/cluster_group.rpc.h"
#include "group_config.h"
#include "proto/rpc/refusal.h"
#include "proto/core/url.h"
#include "proto/rpc/roles.h"
#include "server/core/base/change.h"
#include "server/core/base/etag.h"
#include "server/core/base/mask.h"
#include "server/core/base/stored_names.h"
#include "server/core/events/events.h"
#include "server/model/keys/cluster_group_keys.h"
#include <stdlib.h>
#include <string.h>

enum { GROUPS_MAX = 4096, GROUP_MEMBERS_MAX = 4096 };

static int need_cluster(struct error *err)
{
    return daemon_clustered(the_daemon) ? STATUS_OK : error_because(err, CAUSE_NOT_CLUSTERED, STATUS_FAILED_PRECONDITION, "This server is not clustered");
}

/* ---- reading ---- */

struct read {
    struct arena *arena;
    const char *only; /* NULL = all */
    bool hides_user_keys; /* they are the administrators' notes */
    Covey__V1__ClusterGroup **groups;
    size_t count;
};

static int read_group_members(struct sql *sql, struct arena *arena, int64_t id, Covey__V1__ClusterGroup *group, struct error *err)
{
    int64_t count = 0;
    int status = sql_get_int(sql, &count, err, "SELECT count(*) FROM nodes_cluster_groups WHERE group_id = ?1", "i", id);
    if (status != STATUS_OK) {
        return status;
    }
    group->members = arena_alloc(arena, ((size_t)count + 1) * sizeof *group->members);
    struct sql_stmt *s = sql_query(sql, "SELECT nodes.name FROM nodes_cluster_groups JOIN nodes ON nodes.id = node_id WHERE group_id = ?1 ORDER BY nodes.name", "i", id);
    while (group->n_members < (size_t)count && sql_next(s)) {
        group->members[group->n_members++] = arena_strdup(arena, sql_text(s, 0));
    }
    return sql_done(s, err);
}

static int read_group_config(struct sql *sql, const struct read *read, Covey__V1__ClusterGroup *group, struct error *err)
{
    struct settings config;
    struct settings shown = {0};
    int status = group_config_load(sql, group->name, &config, read->arena, err);
    for (size_t i = 0; status == STATUS_OK && i < config.count; i++) {
        if (!read->hides_user_keys || !str_prefix(config.items[i].key, "user.")) {
            settings_set(&shown, config.items[i].key, config.items[i].value, read->arena);
        }
    }
    group->config = settings_to_map(&shown, &covey__v1__cluster_group__config_entry__descriptor, &group->n_config, read->arena);
    return status;
}

static int read_groups(struct sql *sql, void *ud, struct error *err)
{
    struct read *read = ud;
    int status = STATUS_OK;
    read->count = 0;
    read->groups = arena_alloc(read->arena, (read->only != NULL ? 1 : GROUPS_MAX) * sizeof *read->groups);
    struct sql_stmt *s = sql_query(sql, "SELECT id, name, description FROM cluster_groups WHERE ?1 IS NULL OR name = ?1 ORDER BY name", "s", read->only);
    while (status == STATUS_OK && read->count < GROUPS_MAX && sql_next(s)) { /* no more can be made: create_write */
        Covey__V1__ClusterGroup *group = arena_alloc(read->arena, sizeof *group);
        covey__v1__cluster_group__init(group);
        group->name = arena_strdup(read->arena, sql_text(s, 1));
        group->description = arena_strdup(read->arena, sql_text(s, 2));
        status = read_group_members(sql, read->arena, sql_int(s, 0), group, err);
        if (status == STATUS_OK) {
            status = read_group_config(sql, read, group, err);
        }
        group->etag = etag_make(read->arena, &group->base, group->n_config > 0 ? "description,members,config" : "description,members");
        read->groups[read->count++] = group;
    }
    int done = sql_done(s, status == STATUS_OK ? err : ERROR_IGNORED);
    return status == STATUS_OK ? done : status;
}

static int list_groups(struct rpc_call *call, const Covey__V1__ListClusterGroupsRequest *request,
                       Covey__V1__ListClusterGroupsResponse **response, struct error *err, void *ud)
{
    struct read read = {.arena = rpc_arena(call), .hides_user_keys = !rpc_views_server(rpc_caller(call))};
    int status = need_cluster(err);
    status = status == STATUS_OK ? daemon_read(the_daemon, DB_LINEARIZABLE, read_groups, &read, NULL, err) : status;
    if (status != STATUS_OK) {
        return status;
    }
    Covey__V1__ListClusterGroupsResponse *out = arena_alloc(read.arena, sizeof *out);
    covey__v1__list_cluster_groups_response__init(out);
    if (request->recursion != 0) {
        out->groups = read.groups;
        out->n_groups = read.count;
    }
    out->urls = arena_alloc(read.arena, (read.count + 1) * sizeof *out->urls);
    for (size_t i = 0; i < read.count; i++) {
        out->urls[out->n_urls++] = url_format(read.arena, "/1.0/cluster/groups/%s", read.groups[i]->name);
    }
    *response = out;
    return STATUS_OK;
}

static int not_found(struct error *err)
{
    return error_because(err, CAUSE_NO_CLUSTER_GROUP, STATUS_NOT_FOUND, "Cluster group not found");
}

static int get_group(struct rpc_call *call, const Covey__V1__GetClusterGroupRequest *request,
                     Covey__V1__ClusterGroup **response, struct error *err, void *ud)
{
    struct read read = {.arena = rpc_arena(call), .only = request->name, .hides_user_keys = !rpc_views_server(rpc_caller(call))};
    int status = need_cluster(err);
    status = status == STATUS_OK ? daemon_read(the_daemon, DB_LINEARIZABLE, read_groups, &read, NULL, err) : status;
    if (status == STATUS_OK && read.count == 0) {
        status = not_found(err);
    }
    if (status == STATUS_OK) {
        *response = read.groups[0];
    }
    return status;
}

/* ---- writing ---- */

struct change {
    struct arena *arena;
    const char *name, *new_name, *if_match;
    const char *description; /* NULL = keep */
    bool set_members;        /* false = keep */
    char *const *members;
    size_t n_members;
    struct settings config; /* the changes */
    bool replace_config;
};

static int find_group(struct sql *sql, const char *name, int64_t *id, struct error *err)
{
    int status = sql_get_int(sql, id, err, "SELECT id FROM cluster_groups WHERE name = ?1", "s", name);
    return status == STATUS_NOT_FOUND ? not_found(err) : status;
}

static int add_member(struct sql *sql, int64_t group, const char *name, struct error *err)
{
    int64_t node = 0, groups = 0;
    int status = sql_get_int(sql, &node, err, "SELECT id FROM nodes WHERE name = ?1 AND state <> 1", "s", name);
    if (status == STATUS_NOT_FOUND) {
        return error_because(err, CAUSE_NO_MEMBER, STATUS_NOT_FOUND, "Failed to add member to cluster group: Failed to get cluster member: Cluster member not found");
    }
    if (status == STATUS_OK) {
        status = sql_exec(sql, err, "INSERT OR IGNORE INTO nodes_cluster_groups (node_id, group_id) VALUES (?1, ?2)", "ii", node, group);
    }
    status = status == STATUS_OK ? sql_get_int(sql, &groups, err, "SELECT count(*) FROM nodes_cluster_groups WHERE node_id = ?1", "i", node) : status;
    return status == STATUS_OK && groups > MEMBER_GROUPS_MAX ? error_set(err, STATUS_INVALID_ARGUMENT, "a member can be in at most %d groups", MEMBER_GROUPS_MAX) : status;
}

static bool is_named(const struct change *in, const char *name)
{
    for (size_t i = 0; i < in->n_members; i++) {
        if (strcmp(in->members[i], name) == 0) {
            return true;
        }
    }
    return false;
}

/* Those who are not named leave, if they have another group to be in. */
static int drop_others(struct sql *sql, int64_t id, const struct change *in, struct error *err)
{
    Covey__V1__ClusterGroup now = COVEY__V1__CLUSTER_GROUP__INIT;
    int status = read_group_members(sql, in->arena, id, &now, err);
    for (size_t i = 0; i < now.n_members && status == STATUS_OK; i++) {
        int64_t groups = 0, node = 0;
        if (is_named(in, now.members[i])) {
            continue;
        }
        status = sql_get_int(sql, &node, err, "SELECT id FROM nodes WHERE name = ?1", "s", now.members[i]);
        status = status == STATUS_OK ? sql_get_int(sql, &groups, err, "SELECT count(*) FROM nodes_cluster_groups WHERE node_id = ?1", "i", node) : status;
        if (status == STATUS_OK && groups <= 1) {
            return error_set(err, STATUS_FAILED_PRECONDITION, "Cannot remove %s from group as member needs to belong to at least one group", now.members[i]);
        }
        status = status == STATUS_OK ? sql_exec(sql, err, "DELETE FROM nodes_cluster_groups WHERE node_id = ?1 AND group_id = ?2", "ii", node, id) : status;
    }
    return status;
}

static int set_members(struct sql *sql, int64_t id, const struct change *in, struct error *err)
{
    int status = STATUS_OK;
    for (size_t i = 0; i < in->n_members && status == STATUS_OK; i++) {
        status = add_member(sql, id, in->members[i], err);
    }
    return status == STATUS_OK ? drop_others(sql, id, in, err) : status;
}

static int create_write(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    struct change *in = ud;
    int64_t count = 0;
    int status = sql_exec(sql, err, "INSERT INTO cluster_groups (name, description) VALUES (?1, ?2)", "ss", in->name, in->description);
    if (status == STATUS_ALREADY_EXISTS) {
        return error_set(err, STATUS_ALREADY_EXISTS, "This cluster group already exists");
    }
    int64_t id = status == STATUS_OK ? sql_last_id(sql) : 0;
    status = status == STATUS_OK ? sql_get_int(sql, &count, err, "SELECT count(*) FROM cluster_groups", "") : status;
    if (status == STATUS_OK && count > GROUPS_MAX) {
        return error_set(err, STATUS_RESOURCE_EXHAUSTED, "more than %d cluster groups", GROUPS_MAX);
    }
    if (status == STATUS_OK) {
        status = group_config_change(sql, in->name, &in->config, true, in->arena, err);
    }
    return status == STATUS_OK ? set_members(sql, id, in, err) : status;
}

static int update_write(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    struct change *in = ud;
    int64_t id = 0;
    int status = find_group(sql, in->name, &id, err);
    if (status == STATUS_OK && !str_empty(in->if_match)) {
        struct read now = {.arena = in->arena, .only = in->name};
        status = read_groups(sql, &now, err);
        status = status == STATUS_OK ? etag_check(in->if_match, now.groups[0]->etag, err) : status;
    }
    if (status == STATUS_OK && in->description != NULL) {
        status = sql_exec(sql, err, "UPDATE cluster_groups SET description = ?2 WHERE id = ?1 AND description <> ?2", "is", id, in->description);
    }
    if (status == STATUS_OK) {
        status = group_config_change(sql, in->name, &in->config, in->replace_config, in->arena, err);
    }
    return status == STATUS_OK && in->set_members ? set_members(sql, id, in, err) : status;
}

static int rename_write(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    struct change *in = ud;
    int64_t id = 0, taken = 0;
    int status = find_group(sql, in->name, &id, err);
    status = status == STATUS_OK ? sql_get_int(sql, &taken, err, "SELECT count(*) FROM cluster_groups WHERE name = ?1", "s", in->new_name) : status;
    if (status == STATUS_OK && taken > 0) {
        return error_set(err, STATUS_ALREADY_EXISTS, "Name \"%s\" already in use", in->new_name);
    }
    status = status == STATUS_OK ? stored_names_follow(sql, "cluster_groups", id, in->new_name, err) : status;
    return status == STATUS_OK ? sql_exec(sql, err, "UPDATE cluster_groups SET name = ?2 WHERE id = ?1", "is", id, in->new_name) : status;
}

static int delete_write(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    struct change *in = ud;
    int64_t id = 0, members = 0;
    int status = find_group(sql, in->name, &id, err);
    status = status == STATUS_OK ? sql_get_int(sql, &members, err, "SELECT count(*) FROM nodes_cluster_groups WHERE group_id = ?1", "i", id) : status;
    if (status == STATUS_OK && members > 0) {
        error_because(err, CAUSE_IN_USE, STATUS_FAILED_PRECONDITION, "Only empty cluster groups can be removed; take its members out first");
        return error_hint_shell(err, " with \"covey cluster group remove\"");
    }
    status = status == STATUS_OK ? stored_names_follow(sql, "cluster_groups", id, NULL, err) : status;
    return status == STATUS_OK ? sql_exec(sql, err, "DELETE FROM cluster_groups WHERE id = ?1", "i", id) : status;
}

static void lifecycle(struct rpc_call *call, const char *action, const char *name, json_t *context)
{
    char *source = url_format(rpc_arena(call), "/1.0/cluster/groups/%s", name), *text = context != NULL ? json_dumps(context, JSON_COMPACT) : NULL;
    events_lifecycle(action, source, "default", rpc_caller(call), text, NULL);
    json_decref(context);
    free(text);
}

/* ---- handlers ---- */

static int check_members(const struct change *in, struct error *err)
{
    return in->n_members <= GROUP_MEMBERS_MAX ? STATUS_OK : error_invalid(err, "members", "members: at most %d are allowed", GROUP_MEMBERS_MAX);
}

static void created(struct rpc_call *call, const void *ud, const struct buf *result)
{
    const struct change *in = ud;
    lifecycle(call, "cluster-group-created", in->name, NULL);
}

static int create_group(struct rpc_call *call, const Covey__V1__CreateClusterGroupRequest *request,
                        Covey__V1__Empty **response, struct error *err, void *ud)
{
    struct change in = {.arena = rpc_arena(call), .name = request->name, .description = request->description, .set_members = true, .members = request->members,
        .n_members = request->n_members};
    if (need_cluster(err) != STATUS_OK || group_name_check(request->name, err) != STATUS_OK || check_members(&in, err) != STATUS_OK ||
        settings_check_count(request->n_config, 0, err) != STATUS_OK) {
        return err->code;
    }
    changes_from_map(&in.config, request->config, request->n_config, in.arena);
    static const struct change_kind creation = {.step = "create", .write = create_write, .tell = created};
    return change_start(call, &creation, &in, sizeof in, err);
}

static void updated(struct rpc_call *call, const void *ud, const struct buf *result)
{
    const struct change *in = ud;
    json_t *context = json_object();
    if (in->description != NULL) {
        json_object_set_new(context, "description", json_string(in->description));
    }
    json_t *members = in->set_members ? json_array() : NULL;
    for (size_t i = 0; i < in->n_members && members != NULL; i++) {
        json_array_append_new(members, json_string(in->members[i]));
    }
    if (members != NULL) {
        json_object_set_new(context, "members", members);
    }
    lifecycle(call, "cluster-group-updated", in->name, context);
}

static int update_group(struct rpc_call *call, const Covey__V1__UpdateClusterGroupRequest *request,
                        Covey__V1__Empty **response, struct error *err, void *ud)
{
    struct change in = {.arena = rpc_arena(call), .name = request->name, .if_match = request->if_match,
        .description = mask_has(request->update_mask, "description") ? request->description : NULL, .set_members = mask_has(request->update_mask, "members"),
        .members = request->members, .n_members = request->n_members, .replace_config = request->update_mask == NULL};
    if (need_cluster(err) != STATUS_OK || check_members(&in, err) != STATUS_OK || settings_check_count(request->n_config, 0, err) != STATUS_OK) {
        return err->code;
    }
    changes_from_map(&in.config, request->config, request->n_config, in.arena);
    static const struct change_kind update = {.step = "update", .write = update_write, .tell = updated};
    return change_start(call, &update, &in, sizeof in, err);
}

static void renamed(struct rpc_call *call, const void *ud, const struct buf *result)
{
    const struct change *in = ud;
    lifecycle(call, "cluster-group-renamed", in->new_name, json_pack("{s:s}", "old_name", in->name));
}

static int rename_group(struct rpc_call *call, const Covey__V1__RenameClusterGroupRequest *request,
                        Covey__V1__Empty **response, struct error *err, void *ud)
{
    struct change in = {.arena = rpc_arena(call), .name = request->old_name, .new_name = request->name};
    if (need_cluster(err) != STATUS_OK) {
        return err->code;
    }
    if (strcmp(request->old_name, "default") == 0) {
        return error_set(err, STATUS_PERMISSION_DENIED, "The \"default\" group cannot be renamed");
    }
    static const struct change_kind renaming = {.step = "rename", .write = rename_write, .tell = renamed};
    int status = group_name_check(request->name, err);
    return status == STATUS_OK ? change_start(call, &renaming, &in, sizeof in, err) : status;
}

static void deleted(struct rpc_call *call, const void *ud, const struct buf *result)
{
    const struct change *in = ud;
    lifecycle(call, "cluster-group-deleted", in->name, NULL);
}

static int delete_group(struct rpc_call *call, const Covey__V1__DeleteClusterGroupRequest *request,
                        Covey__V1__Empty **response, struct error *err, void *ud)
{
    struct change in = {.arena = rpc_arena(call), .name = request->name};
    if (need_cluster(err) != STATUS_OK) {
        return err->code;
    }
    if (strcmp(request->name, "default") == 0) {
        return error_set(err, STATUS_PERMISSION_DENIED, "The 'default' cluster group cannot be deleted");
    }
    static const struct change_kind deletion = {.step = "delete", .write = delete_write, .tell = deleted};
    return change_start(call, &deletion, &in, sizeof in, err);
}

static const struct rpc_binding bindings[] = {
    RPC_METHOD(Api_ClusterGroups, ListClusterGroups, list_groups),
    RPC_METHOD(Api_ClusterGroups, GetClusterGroup, get_group),
    RPC_METHOD(Api_ClusterGroups, CreateClusterGroup, create_group, .brief = true),
    RPC_METHOD(Api_ClusterGroups, UpdateClusterGroup, update_group, .brief = true),
    RPC_METHOD(Api_ClusterGroups, RenameClusterGroup, rename_group, .brief = true),
    RPC_METHOD(Api_ClusterGroups, DeleteClusterGroup, delete_group, .brief = true),
};

void groups_bind(void)
{
    rpc_bind("covey.v1.ClusterGroups", bindings, sizeof bindings / sizeof *bindings, NULL);
}
