/* covey.v1.Cluster: the cluster as clients see it. Members and tokens are read and written on the leader; GetCluster and UpdateCluster concern the server
 * that was asked. Methods without a binding answer "not implemented". */
#include "cluster.h"
#include "covey/v1/cluster.rpc.h"

#include "failover_mark.h"
#include "server/core/base/timestamp.h"
#include "proto/core/url.h"
#include "proto/rpc/roles.h"
#include "reachability.h"
#include "server/core/base/levels.h"
#include "server/core/operations/tokens.h"
#include "server/core/base/keys.h"
#include "server/core/base/etag.h"
#include "server/core/base/list_window.h"
#include "server/core/base/identity.h"
#include "server/core/base/state.h"
#include "server/core/events/events.h"
#include "server/core/operations/operations.h"
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

static int get_cluster(struct rpc_call *call, const Covey__V1__GetClusterRequest *request,
                       Covey__V1__ClusterInfo **response, struct error *err, void *ud)
{
    struct arena *arena = rpc_arena(call);
    const struct view *view = view_get();
    Covey__V1__ClusterInfo *out = arena_alloc(arena, sizeof *out);
    covey__v1__cluster_info__init(out);
    out->enabled = daemon_clustered(the_daemon);
    if (out->enabled) {
        char name[128];
        daemon_name(the_daemon, name, sizeof name);
        out->server_name = arena_strdup(arena, name);
    }
    /* It names pools and networks that may be hidden from a restricted client. */
    out->n_member_config = rpc_views_server(rpc_caller(call)) ? view->message->n_member_config : 0;
    out->member_config = arena_alloc(arena, (out->n_member_config + 1) * sizeof *out->member_config);
    for (size_t i = 0; i < out->n_member_config; i++) {
        out->member_config[i] = (Covey__V1__MemberConfigKey *)codec_copy(&view->message->member_config[i]->base, arena);
    }
    view_unref(view);
    out->etag = etag_make(arena, &out->base, "server_name,enabled,member_config");
    *response = out;
    return STATUS_OK;
}

/* Which kind of change the request asks for, with the checks that come before any operation (spec/cluster.md 3.1, 3.6, 4.1). */
static int update_cluster(struct rpc_call *call, const Covey__V1__UpdateClusterRequest *request,
                          Covey__V1__UpdateClusterResponse **response, struct error *err, void *ud)
{
    Covey__V1__UpdateClusterResponse *out = arena_alloc(rpc_arena(call), sizeof *out);
    covey__v1__update_cluster_response__init(out);
    if (!request->enabled) {
        *response = out;
        return str_empty(request->server_name)
                   ? cluster_disable(call, request->discard_data, err)
                   : error_invalid(err, "server_name", "ServerName must be empty when disabling clustering");
    }
    if (str_empty(request->server_name)) {
        return error_invalid(err, "server_name", "ServerName is required when enabling clustering");
    }
    if (request->server_name[0] == '@') {
        return error_invalid(err, "server_name", "ServerName may not start with \"@\"");
    }
    if (strcmp(request->server_name, "none") == 0) {
        return error_invalid(err, "server_name", "ServerName cannot be \"none\"");
    }
    if (member_name_check(request->server_name, err) != STATUS_OK) {
        return err->code;
    }
    if (daemon_clustered(the_daemon)) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "This server is already clustered");
    }
    int status = str_empty(request->cluster_address) ? bootstrap_start(call, request->server_name, &out->operation, err)
                                                     : join_start(call, request, &out->operation, err);
    *response = out;
    return status;
}

/* ---- members ---- */

struct list {
    struct arena *arena;
    const char *only; /* NULL = all */
    struct list_window *window; /* may be NULL */
    Covey__V1__Member **members;
    size_t count;
};

static const char *manual_role(int64_t role)
{
    return role == 1 ? "event-hub" : role == 2 ? "ovn-chassis" : role == 3 ? "database-client" : NULL;
}

static void add_role(struct arena *arena, Covey__V1__Member *member, const char *role)
{
    enum { ROLES_MAX = 8 };
    if (member->roles == NULL) {
        member->roles = arena_alloc(arena, ROLES_MAX * sizeof *member->roles);
    }
    if (role != NULL && member->n_roles < ROLES_MAX) {
        member->roles[member->n_roles++] = arena_strdup(arena, role);
    }
}

int member_stored(struct sql *sql, struct arena *arena, int64_t id, Covey__V1__Member *member, struct error *err)
{
    struct sql_stmt *s = sql_query(sql, "SELECT role FROM nodes_roles WHERE node_id = ?1 ORDER BY rowid", "i", id);
    while (sql_next(s)) {
        add_role(arena, member, manual_role(sql_int(s, 0)));
    }
    if (sql_done(s, err) != STATUS_OK) {
        return err->code;
    }
    s = sql_query(sql, "SELECT name FROM cluster_groups JOIN nodes_cluster_groups ON group_id = cluster_groups.id WHERE node_id = ?1 ORDER BY name", "i", id);
    while (member->n_groups < MEMBER_GROUPS_MAX && sql_next(s)) { /* no more can be stored: update.c */
        if (member->groups == NULL) {
            member->groups = arena_alloc(arena, MEMBER_GROUPS_MAX * sizeof *member->groups);
        }
        member->groups[member->n_groups++] = arena_strdup(arena, sql_text(s, 0));
    }
    if (sql_done(s, err) != STATUS_OK) {
        return err->code;
    }
    s = sql_query(sql, "SELECT key, value FROM nodes_config WHERE node_id = ?1 ORDER BY key", "i", id);
    while (member->n_config < MEMBER_KEYS_MAX && sql_next(s)) {
        if (member->config == NULL) {
            member->config = arena_alloc(arena, MEMBER_KEYS_MAX * sizeof *member->config);
        }
        Covey__V1__Member__ConfigEntry *entry = arena_alloc(arena, sizeof *entry);
        covey__v1__member__config_entry__init(entry);
        entry->key = arena_strdup(arena, sql_text(s, 0));
        entry->value = arena_strdup(arena, sql_text(s, 1));
        member->config[member->n_config++] = entry;
    }
    return sql_done(s, err);
}

/* Roles from Raft, status from liveness (spec/cluster.md 5.1, 7.3). */
static void member_live(struct arena *arena, uint64_t id, int64_t state, bool healed, Covey__V1__Member *member)
{
    int role = state_raft_role(id);
    bool leader = id == daemon_id(the_daemon);
    if (leader) {
        add_role(arena, member, "database-leader");
    }
    add_role(arena, member, role == ROLE_VOTER ? "database" : role == ROLE_STANDBY ? "database-standby" : NULL);
    member->database = leader || role == ROLE_VOTER || role == ROLE_STANDBY;
    const bool online = member_online(the_daemon, id);
    char *unreachable = online ? member_unreachable_text(id, arena) : NULL;
    member->evacuated_offline = state == MEMBER_EVACUATED && (!online || unreachable != NULL);
    if (unreachable != NULL) {
        member->status = arena_strdup(arena, state == MEMBER_EVACUATED ? "Evacuated" : "Offline");
        member->message = unreachable;
    } else if (state == MEMBER_EVACUATED && online) {
        member->status = arena_strdup(arena, "Evacuated");
        member->message = arena_strdup(arena, healed ? "Back after a failure, and waiting for a restore" : "Unavailable due to maintenance");
    } else if (!online) {
        char duration[64], when[48];
        int64_t seen_ns = 0, silence = attach_silence_ms(id, &seen_ns);
        duration_text(silence * 1000000, duration, sizeof duration);
        time_rfc3339(seen_ns, when, sizeof when);
        for (char *c = when; *c != '\0'; c++) { /* "2026-11-21 08:45:54.17 +0000 UTC" */
            *c = *c == 'T' ? ' ' : *c;
        }
        when[strcspn(when, "Z")] = '\0';
        member->status = arena_strdup(arena, state == MEMBER_EVACUATED ? "Evacuated" : "Offline");
        member->message = arena_printf(arena, "No heartbeat for %s (%s +0000 UTC)", duration, when);
        member->last_heard_at = seen_ns != 0 ? timestamp_make(seen_ns, arena) : NULL;
    } else {
        const struct view *view = view_get();
        struct level_display show = level_show(view->message, id);
        view_unref(view);
        member->status = arena_strdup(arena, show.blocked ? "Blocked" : "Online");
        member->message = arena_strdup(arena, show.message != NULL ? show.message : "Fully operational");
    }
}

#define SELECT_MEMBERS \
    "SELECT nodes.id, nodes.name, nodes.description, address, state, arch, coalesce(nodes_failure_domains.name, 'default') FROM nodes" \
    " LEFT JOIN nodes_failure_domains ON nodes_failure_domains.id = failure_domain_id WHERE state <> 1"

static int read_members(struct sql *sql, void *ud, struct error *err)
{
    struct list *list = ud;
    struct sql_stmt *s = list_window_is_page(list->window)
        ? sql_query(sql, SELECT_MEMBERS " AND nodes.name >= ?1 ORDER BY nodes.name", "s", list_window_from(list->window, LIST_START))
        : sql_query(sql, SELECT_MEMBERS " AND (?1 IS NULL OR nodes.name = ?1) ORDER BY nodes.id", "s", list->only);
    int status = STATUS_OK;
    while (status == STATUS_OK && sql_next(s) && list_window_take(list->window, LIST_KEY(sql_text(s, 1)))) {
        Covey__V1__Member *member = arena_alloc(list->arena, sizeof *member);
        covey__v1__member__init(member);
        member->server_name = arena_strdup(list->arena, sql_text(s, 1));
        member->description = arena_strdup(list->arena, sql_text(s, 2));
        member->url = arena_printf(list->arena, "https://%s", sql_text(s, 3));
        member->architecture = arena_strdup(list->arena, architecture_name((int)sql_int(s, 5)));
        member->failure_domain = arena_strdup(list->arena, sql_text(s, 6));
        status = member_stored(sql, list->arena, sql_int(s, 0), member, err);
        bool healed = false;
        if (status == STATUS_OK && sql_int(s, 4) == MEMBER_EVACUATED) {
            status = member_has_failed_over(sql, (uint64_t)sql_int(s, 0), &healed, err);
        }
        member_live(list->arena, (uint64_t)sql_int(s, 0), sql_int(s, 4), healed, member);
        if (list->only != NULL) { /* a header of the single object */
            member->etag = etag_make(list->arena, &member->base, MEMBER_ETAG_FIELDS);
        }
        list->members = arena_grow(list->arena, list->members, list->count, sizeof *list->members);
        list->members[list->count++] = member;
    }
    int done = sql_done(s, status == STATUS_OK ? err : ERROR_IGNORED);
    return status == STATUS_OK ? done : status;
}

static int need_cluster(struct error *err)
{
    return daemon_clustered(the_daemon) ? STATUS_OK : error_because(err, CAUSE_NOT_CLUSTERED, STATUS_INVALID_ARGUMENT, "Server is not clustered");
}

static int list_members(struct rpc_call *call, const Covey__V1__ListMembersRequest *request,
                        Covey__V1__ListMembersResponse **response, struct error *err, void *ud)
{
    struct list list = {.arena = rpc_arena(call), .window = list_window_of(call)};
    if (need_cluster(err) != STATUS_OK) {
        return err->code;
    }
    int status = daemon_read(the_daemon, DB_LINEARIZABLE, read_members, &list, NULL, err);
    if (status != STATUS_OK) {
        return status;
    }
    Covey__V1__ListMembersResponse *out = arena_alloc(list.arena, sizeof *out);
    covey__v1__list_members_response__init(out);
    if (request->recursion != 0) {
        out->members = list.members;
        out->n_members = list.count;
    }
    out->urls = arena_alloc(list.arena, (list.count + 1) * sizeof *out->urls);
    for (size_t i = 0; i < list.count; i++) {
        out->urls[out->n_urls++] = url_format(list.arena, "/1.0/cluster/members/%s", list.members[i]->server_name);
    }
    *response = out;
    return STATUS_OK;
}

/* The one that `list` names. */
static int read_member(struct list *list, struct error *err)
{
    if (need_cluster(err) != STATUS_OK) {
        return err->code;
    }
    int status = daemon_read(the_daemon, DB_LINEARIZABLE, read_members, list, NULL, err);
    return status == STATUS_OK && list->count == 0 ? error_because(err, CAUSE_NO_MEMBER, STATUS_NOT_FOUND, "Cluster member not found") : status;
}

static int get_member(struct rpc_call *call, const Covey__V1__GetMemberRequest *request, Covey__V1__Member **response,
                      struct error *err, void *ud)
{
    struct list list = {.arena = rpc_arena(call), .only = request->name};
    int status = read_member(&list, err);
    if (status == STATUS_OK) {
        *response = list.members[0];
    }
    return status;
}

static int update_member(struct rpc_call *call, const Covey__V1__UpdateMemberRequest *request,
                         Covey__V1__Empty **response, struct error *err, void *ud)
{
    struct list list = {.arena = rpc_arena(call), .only = request->name};
    int status = read_member(&list, err);
    return status == STATUS_OK ? member_update(call, request, list.members[0], err) : status;
}

/* ---- join tokens ---- */

static const struct op_kind token_kind = {.type = KIND_JOIN_TOKEN, .description = "Executing operation", .class = OP_TOKEN, .may_cancel = true};

struct issue {
    const char *name, *secret;
    int64_t expires_ns;
    struct buf replaced;
    const struct caller *requestor;
};

static int insert_token(struct sql *sql, void *ud, const char *uuid, struct error *err)
{
    struct issue *issue = ud;
    int64_t taken = 0;
    int status = sql_get_int(sql, &taken, err, "SELECT count(*) FROM nodes WHERE name = ?1 AND state <> ?2", "si", issue->name,
                             (int64_t)MEMBER_PENDING);
    if (status == STATUS_OK && taken > 0) {
        status = error_invalid(err, "server_name", "The cluster already has a member with name: %s", issue->name);
    }
    if (status != STATUS_OK || token_insert(sql, uuid, TOKEN_JOIN, issue->name, issue->secret, issue->expires_ns, NULL, &issue->replaced, err) != STATUS_OK) {
        return err->code;
    }
    events_lifecycle("cluster-token-created", "/1.0/cluster/members", "default", issue->requestor, NULL, NULL);
    return STATUS_OK;
}

static json_t *online_addresses(void)
{
    json_t *addresses = json_array();
    const struct view *view = view_get();
    for (size_t i = 0; i < view->message->n_members; i++) {
        const Covey__Internal__V1__ViewMember *member = view->message->members[i];
        if (member->state == MEMBER_CREATED && member_online(the_daemon, member->id) && !member_unreachable(member->id)) {
            json_array_append_new(addresses, json_string(member->address));
        }
    }
    view_unref(view);
    return addresses;
}

static int create_token(struct rpc_call *call, const Covey__V1__CreateJoinTokenRequest *request,
                        Covey__V1__Operation **response, struct error *err, void *ud)
{
    char secret[2 * TOKEN_SECRET_BYTES + 1], fingerprint[FINGERPRINT_SIZE], expiry[64], when[48];
    if (!daemon_clustered(the_daemon)) {
        return error_because(err, CAUSE_NOT_CLUSTERED, STATUS_INVALID_ARGUMENT, "This server is not clustered");
    }
    if (strcmp(request->server_name, "none") == 0) {
        return error_invalid(err, "server_name", "Join token name cannot be \"none\"");
    }
    if (member_name_check(request->server_name, err) != STATUS_OK) {
        return err->code;
    }
    struct issue issue = {.name = request->server_name, .secret = secret, .requestor = rpc_caller(call)};
    random_hex(secret, TOKEN_SECRET_BYTES);
    config_text("cluster.join_token_expiry", expiry, sizeof expiry);
    if (expiry_add(expiry, time_unix_ns(), &issue.expires_ns) != 0 || !identity_cluster_fingerprint(fingerprint)) {
        return error_set(err, STATUS_INTERNAL, "Invalid expiry expression or no cluster certificate");
    }
    time_rfc3339(issue.expires_ns, when, sizeof when);
    json_t *addresses = online_addresses();
    if (json_array_size(addresses) == 0) {
        json_decref(addresses);
        return error_set(err, STATUS_INTERNAL, "There are no online cluster members");
    }
    json_t *metadata = json_pack("{s:s, s:s, s:s, s:o, s:s}", "serverName", request->server_name, "secret", secret, "fingerprint", fingerprint, "addresses", addresses,
        "expiresAt", when);
    char *text = json_dumps(metadata, JSON_COMPACT);
    struct op_spec spec = {.kind = &token_kind, .project = "default", .resources_json = "{\"cluster\":null}", .metadata_json = text, .prepare = insert_token, .ud = &issue};
    Covey__V1__Operation *operation = NULL;
    int status = op_create(call, &spec, &operation, err);
    free(text);
    json_decref(metadata);
    for (size_t at = 0; status == STATUS_OK && at < issue.replaced.len; at += strlen(issue.replaced.data + at) + 1) {
        op_token_ended(issue.replaced.data + at, OP_CANCELLED);
    }
    buf_free(&issue.replaced);
    if (status == STATUS_OK) {
        *response = operation;
    }
    return status;
}

static const struct rpc_binding bindings[] = {
    RPC_METHOD(Api_Cluster, UpdateClusterCertificate, certificate_update),
    RPC_METHOD(Api_Cluster, GetCluster, get_cluster),
    RPC_METHOD(Api_Cluster, UpdateCluster, update_cluster),
    RPC_METHOD(Api_Cluster, ListMembers, list_members),
    RPC_METHOD(Api_Cluster, GetMember, get_member),
    RPC_METHOD(Api_Cluster, CreateJoinToken, create_token),
    RPC_METHOD(Api_Cluster, UpdateMember, update_member),
    RPC_METHOD(Api_Cluster, RemoveMember, member_remove),
    RPC_METHOD(Api_Cluster, RenameMember, member_rename),
};

void cluster_service_bind(void)
{
    op_register(&token_kind);
    leave_bind();
    rpc_bind("covey.v1.Cluster", bindings, sizeof bindings / sizeof *bindings, NULL);
}
