/* covey.v1.NetworkPeers. All handlers run on the leader. No response depends on the target network until that has a
 * peer which names this one, so a tenant learns nothing about other projects. */
#include "peers.h"

#include "covey/v1/network_peer.rpc.h"
#include "proto/core/cleanup.h"
#include "proto/core/hint.h"
#include "proto/core/url.h"
#include "server/core/base/change.h"
#include "server/core/base/etag.h"
#include "server/core/base/mask.h"
#include "server/core/base/project.h"
#include "server/core/events/events.h"
#include "server/model/keys/project_name.h"
#include "server/model/networks/ovn_rules.h"
#include "server/services/networks/addresses/balancers.h"
#include "server/services/networks/delivery/rules.h"
#include "server/services/networks/read/ovn_wait.h"
#include "server/services/ovn/ovn.h"

#include <stdcountof.h>
#include <stdlib.h>
#include <string.h>

typedef Covey__V1__NetworkPeer Peer;

struct peer_work {
    struct arena *arena;
    const struct caller *caller;
    const char *project, *network_name;
    const char *name; /* NULL for a list */
    const Covey__V1__CreateNetworkPeerRequest *creation;
    const Covey__V1__UpdateNetworkPeerRequest *update;
    struct stored_network network;
    Peer **found; /* ordered by name */
    size_t count;
};

static struct peer_work work_for(struct rpc_call *call, const char *project, const char *network, const char *name)
{
    return (struct peer_work){.arena = rpc_arena(call),
                              .caller = rpc_caller(call),
                              .project = project_or_default(project),
                              .network_name = network,
                              .name = name};
}

/* ---- subnets ---- */

/* Selects the subnets of the network ?1's peers, and of their other peers. */
#define NEIGHBOURING_SUBNETS                                                                                           \
    "WITH direct (id) AS (SELECT target_network_id FROM networks_peers WHERE network_id = ?1)"                         \
    " SELECT c.key, c.value, c.network_id IN direct FROM networks_config AS c"                                         \
    " WHERE c.key IN ('ipv4.address', 'ipv6.address') AND c.network_id <> ?1 AND c.network_id IN"                      \
    " (SELECT id FROM direct UNION SELECT target_network_id FROM networks_peers WHERE network_id IN direct)"

/* A router can reach only one of two overlapping subnets. The error does not reveal the other subnet. */
static int check_subnets(struct sql *sql, int64_t id, const struct settings *config, struct error *err)
{
    struct sql_stmt *rows = sql_query(sql, NEIGHBOURING_SUBNETS, "i", id);
    while (sql_next(rows)) {
        const char *text = settings_get(config, sql_text(rows, 0));
        struct subnet own;
        struct subnet other;
        if (text != NULL && subnet_parse(text, &own) == 0 && subnet_parse(sql_text(rows, 1), &other) == 0 &&
            subnet_overlaps(&own, &other)) {
            error_set(err, STATUS_FAILED_PRECONDITION, "The subnet in \"%s\" overlaps with that of %s",
                      sql_text(rows, 0), sql_int(rows, 2) != 0 ? "a peer network" : "another peer of a peer network");
            sql_done(rows, ERROR_IGNORED);
            return (int)err->code;
        }
    }
    return sql_done(rows, err);
}

static int check_network(struct sql *sql, const struct network_change *change, struct arena *arena, struct error *err)
{
    if (change->before == NULL) {
        return STATUS_OK;
    }
    return check_subnets(sql, change->id, change->after, err);
}

/* ---- reading ---- */

static char *content_of(const Peer *peer, struct arena *arena)
{
    return rules_content(&peer->base, (const char *const[]){"description", "config", NULL}, arena);
}

static int add_peer(struct sql_stmt *row, struct peer_work *work, struct error *err)
{
    Peer *peer = (Peer *)rules_read_content(&covey__v1__network_peer__descriptor, sql_text(row, 1), work->arena, err);
    if (peer == NULL) {
        return (int)err->code;
    }
    peer->name = arena_strdup(work->arena, sql_text(row, 0));
    peer->target_project = arena_strdup(work->arena, sql_text(row, 2));
    peer->target_network = arena_strdup(work->arena, sql_text(row, 3));
    const char *unlinked = sql_int(row, 5) != 0 ? "Errored" : "Pending";
    peer->status = arena_strdup(work->arena, sql_null(row, 4) ? unlinked : "Created");
    peer->type = arena_strdup(work->arena, "local");
    peer->etag = etag_make(work->arena, &peer->base, "config,description,name");
    work->found = arena_grow(work->arena, work->found, work->count, sizeof(Peer *));
    work->found[work->count++] = peer;
    return STATUS_OK;
}

/* A void peer shows that only if it can tell a tenant nothing new about another project. */
static int load_rows(struct sql *sql, struct peer_work *work, struct error *err)
{
    struct sql_stmt *rows =
        sql_query(sql,
                  "SELECT name, content, target_network_project, target_network_name, target_network_id,"
                  " is_void AND (target_network_project = ?3 OR EXISTS (SELECT 1 FROM projects AS p"
                  "  JOIN networks AS n ON n.project_id = p.id JOIN networks_peers AS r ON r.network_id = n.id"
                  "  WHERE p.name = own.target_network_project AND n.name = own.target_network_name"
                  "  AND r.target_network_project = ?3 AND r.target_network_name = ?4 AND NOT r.is_void))"
                  " FROM networks_peers AS own WHERE network_id = ?1 AND (?2 IS NULL OR name = ?2) ORDER BY name",
                  "isss", work->network.row.id, work->name, work->network.project, work->network.row.name);
    while (sql_next(rows)) {
        if (add_peer(rows, work, err) != STATUS_OK) {
            sql_done(rows, ERROR_IGNORED);
            return (int)err->code;
        }
    }
    return sql_done(rows, err);
}

struct acl_visit {
    struct peer_work *work;
    char *url;
};

static int compare_name_with_peer(const void *name, const void *peer)
{
    return strcmp(name, (*(Peer *const *)peer)->name);
}

static int note_user(const struct acl_subject *subject, void *ud, struct error *err)
{
    const struct acl_visit *visit = ud;
    const struct peer_work *work = visit->work;
    if (subject->kind != SUBJECT_PEER || !str_eq(subject->network, work->network_name)) {
        return STATUS_OK;
    }
    Peer **found = bsearch(subject->name, work->found, work->count, sizeof(Peer *), compare_name_with_peer);
    Peer *peer = found != NULL ? *found : NULL;
    if (peer != NULL && (peer->n_used_by == 0 || peer->used_by[peer->n_used_by - 1] != visit->url)) {
        peer->used_by = arena_grow(work->arena, peer->used_by, peer->n_used_by, sizeof *peer->used_by);
        peer->used_by[peer->n_used_by++] = visit->url;
    }
    return STATUS_OK;
}

static int fill_used_by(struct sql *sql, struct peer_work *work, struct error *err)
{
    struct sql_stmt *rows = sql_query(
        sql,
        "SELECT name, content FROM networks_acls WHERE project_id = ?1 AND instr(content, '@' || ?2) ORDER BY name",
        "is", work->network.project_id, work->network_name);
    while (sql_next(rows)) {
        const char *path = url_format(work->arena, "/1.0/network-acls/%s", sql_text(rows, 0));
        struct acl_visit visit = {work, project_url(work->arena, path, work->network.project)};
        const Covey__V1__NetworkAcl *acl = acl_read(sql_text(rows, 0), sql_text(rows, 1), work->arena, err);
        if (acl == NULL || acl_each_named_subject(acl, note_user, &visit, err) != STATUS_OK) {
            sql_done(rows, ERROR_IGNORED);
            return (int)err->code;
        }
    }
    return sql_done(rows, err);
}

/* Fills work->found from work->network. */
static int find_peers(struct sql *sql, struct peer_work *work, struct error *err)
{
    work->found = NULL;
    work->count = 0;
    if (!work->network.driver->logical) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "Network driver \"%s\" does not support peering",
                         network_type_name(work->network.row.type_id));
    }
    if (load_rows(sql, work, err) != STATUS_OK) {
        return (int)err->code;
    }
    return work->count > 0 ? fill_used_by(sql, work, err) : STATUS_OK;
}

int peers_check_unused(struct sql *sql, const struct stored_network *network, struct error *err)
{
    AUTO(arena_clear) struct arena arena;
    arena_init(&arena);
    struct peer_work work = {.arena = &arena, .network_name = network->row.name};
    if (network_load_id(sql, network->row.id, &work.network, &arena, err) != STATUS_OK ||
        find_peers(sql, &work, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < work.count; i++) {
        const Peer *peer = work.found[i];
        if (peer->n_used_by > 0) {
            error_because(err, CAUSE_IN_USE, STATUS_FAILED_PRECONDITION,
                          "The network is currently in use: an ACL names its peer \"%s\"", peer->name);
            return error_hint_users(err, peer->used_by, peer->n_used_by, peer->n_used_by);
        }
    }
    return STATUS_OK;
}

/* The peer that the request names, or NULL with NOT_FOUND. */
static Peer *named_peer(const struct peer_work *work, struct error *err)
{
    if (work->found == NULL) {
        error_because(err, CAUSE_NO_PEER, STATUS_NOT_FOUND, "Network peer not found");
        return NULL;
    }
    return work->found[0];
}

static int read_peers(struct sql *sql, void *ud, struct error *err)
{
    struct peer_work *work = ud;
    if (network_load_visible(sql, work->project, work->network_name, &work->network, work->arena, err) != STATUS_OK ||
        find_peers(sql, work, err) != STATUS_OK) {
        return (int)err->code;
    }
    /* A project that only uses the default project's network must not learn the names of its targets' projects. */
    for (size_t i = 0; i < work->count && !network_shows_config(work->caller, work->network.project); i++) {
        Peer *peer = work->found[i];
        peer->n_used_by = 0;
        if (!rpc_sees(work->caller, peer->target_project)) {
            peer->target_project = peer->target_network = arena_strdup(work->arena, "");
        }
    }
    return STATUS_OK;
}

static char *path_of(const struct peer_work *work, const char *name)
{
    return url_format(work->arena, "/1.0/networks/%s/peers/%s", work->network_name, name);
}

static int list_peers(struct rpc_call *call, const Covey__V1__ListNetworkPeersRequest *request,
                      Covey__V1__ListNetworkPeersResponse **response, struct error *err, void *ud)
{
    struct peer_work work = work_for(call, request->project, request->network, NULL);
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_peers, &work, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    Covey__V1__ListNetworkPeersResponse *out = *response = arena_alloc(work.arena, sizeof *out);
    covey__v1__list_network_peers_response__init(out);
    if (request->recursion != 0) {
        out->peers = work.found;
        out->n_peers = work.count;
    }
    out->urls = arena_alloc(work.arena, (work.count + 1) * sizeof *out->urls);
    for (size_t i = 0; i < work.count; i++) {
        out->urls[out->n_urls++] = path_of(&work, work.found[i]->name);
    }
    return STATUS_OK;
}

static int get_peer(struct rpc_call *call, const Covey__V1__GetNetworkPeerRequest *request, Peer **response,
                    struct error *err, void *ud)
{
    struct peer_work work = work_for(call, request->project, request->network, request->name);
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_peers, &work, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    *response = named_peer(&work, err);
    return *response != NULL ? STATUS_OK : (int)err->code;
}

/* ---- writing ---- */

static int begin_write(struct sql *sql, struct peer_work *work, struct buf *result, struct error *err)
{
    if (network_load_for_write(sql, work->caller, work->project, work->network_name, &work->network, work->arena,
                               err) != STATUS_OK ||
        find_peers(sql, work, err) != STATUS_OK) {
        return (int)err->code;
    }
    network_remember_id(result, work->network.row.id);
    return STATUS_OK;
}

/* Connecting or disconnecting changes the routers of both networks. The target's ID follows the network's own in the
 * write's result, so that the response waits for both, also in a repeated call. */
static void mark_both_networks(int64_t own, int64_t target, struct buf *result)
{
    ovn_network_changed(own);
    ovn_network_changed(target);
    buf_puts(result, " ");
    network_remember_id(result, target);
}

/* Returns 0 if the write has connected or disconnected nothing. */
static int64_t marked_target(const struct buf *result)
{
    char *space = result->len > 0 ? memchr(result->data, ' ', result->len) : NULL;
    if (space == NULL) {
        return 0;
    }
    return network_remembered_id(&(struct buf){.data = space, .len = result->len - (size_t)(space - result->data)});
}

static void emit_event(struct rpc_call *call, const char *action, const struct peer_work *work)
{
    const char *source = project_url(work->arena, path_of(work, work->name), work->network.project);
    events_lifecycle(action, source, work->network.project, rpc_caller(call), NULL, NULL);
}

/* Validates the entries and applies them to `config`. Keys with an empty value are removed. */
static int set_config(Peer *peer, struct settings config, void *entries, size_t count, struct arena *arena,
                      struct error *err)
{
    struct settings changes = {0};
    if (settings_check_count(count, 0, err) != STATUS_OK) {
        return (int)err->code;
    }
    changes_from_map(&changes, entries, count, arena);
    for (size_t i = 0; i < changes.count; i++) {
        if (user_key_check(changes.items[i].key, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    changes_apply(&config, &changes, arena);
    peer->config = settings_to_map(&config, &covey__v1__network_peer__config_entry__descriptor, &peer->n_config, arena);
    return settings_check_count(config.count, 0, err);
}

static int check_creation(const Covey__V1__CreateNetworkPeerRequest *request, struct error *err)
{
    if (!str_empty(request->type) && !str_eq(request->type, "local")) {
        return error_invalid(err, "type", "Invalid type \"%.64s\": only \"local\" peers are supported", request->type);
    }
    if (str_empty(request->target_network)) {
        return error_invalid(err, "target_network", "Target network is required");
    }
    if (ovn_network_name_check(request->target_network, err) != STATUS_OK) {
        error_prefix(err, "Invalid target_network");
        return error_field(err, "target_network");
    }
    if (!str_empty(request->target_project) && project_name_check(request->target_project, err) != STATUS_OK) {
        error_prefix(err, "Invalid target_project");
        return error_field(err, "target_project");
    }
    if (str_eq(request->name, "internal") || str_eq(request->name, "external")) {
        return error_invalid(err, "name", "Name cannot be one of the reserved network subjects: [internal external]");
    }
    return acl_name_check(request->name, err);
}

static int insert_peer(struct sql *sql, const struct peer_work *work, const char *target_project, struct error *err)
{
    const Covey__V1__CreateNetworkPeerRequest *request = work->creation;
    const int64_t id = work->network.row.id;
    Peer peer = COVEY__V1__NETWORK_PEER__INIT;
    int64_t count = 0;
    peer.description = request->description;
    if (set_config(&peer, (struct settings){0}, request->config, request->n_config, work->arena, err) != STATUS_OK ||
        sql_get_int(sql, &count, err, "SELECT count(*) FROM networks_peers WHERE network_id = ?1", "i", id) !=
            STATUS_OK) {
        return (int)err->code;
    }
    if (count >= NETWORK_PEERS_MAX) {
        return error_set(err, STATUS_RESOURCE_EXHAUSTED, "The network already has the maximum of %d peers",
                         NETWORK_PEERS_MAX);
    }
    const int status =
        sql_exec(sql, err,
                 "INSERT INTO networks_peers (network_id, name, content, target_network_project, target_network_name)"
                 " VALUES (?1, ?2, ?3, ?4, ?5)",
                 "issss", id, work->name, content_of(&peer, work->arena), target_project, request->target_network);
    return status == STATUS_ALREADY_EXISTS
               ? error_set(err, STATUS_ALREADY_EXISTS, "A peer for that target network already exists")
               : status;
}

#define LINK_PEER                                                                                                      \
    "UPDATE networks_peers SET target_network_id = ?4"                                                                 \
    " WHERE network_id = ?1 AND target_network_project = ?2 AND target_network_name = ?3"

/* Connects the networks if the target has a peer that names this one. */
static int link_if_mutual(struct sql *sql, const struct peer_work *work, const char *target_project, struct buf *result,
                          struct error *err)
{
    const struct stored_network *own = &work->network;
    const char *target_name = work->creation->target_network;
    int64_t target = 0;
    if (sql_get_int(sql, &target, err,
                    "SELECT coalesce(max(n.id), 0) FROM projects AS p JOIN networks AS n ON n.project_id = p.id"
                    " JOIN networks_peers AS r ON r.network_id = n.id WHERE p.name = ?1 AND n.name = ?2"
                    " AND r.target_network_project = ?3 AND r.target_network_name = ?4 AND NOT r.is_void",
                    "ssss", target_project, target_name, own->project, work->network_name) != STATUS_OK) {
        return (int)err->code;
    }
    if (target == 0) {
        return STATUS_OK;
    }
    struct settings config = {0};
    if (sql_exec(sql, err, LINK_PEER, "issi", own->row.id, target_project, target_name, target) != STATUS_OK ||
        sql_exec(sql, err, LINK_PEER, "issi", target, own->project, work->network_name, own->row.id) != STATUS_OK ||
        check_subnets(sql, own->row.id, &own->config, err) != STATUS_OK ||
        phased_load_config(sql, &network_kind, target, 0, &config, work->arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (check_subnets(sql, target, &config, err) != STATUS_OK) {
        return error_prefix(err, "Target network \"%s\"", target_name);
    }
    mark_both_networks(own->row.id, target, result);
    return STATUS_OK;
}

static int create_write(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    struct peer_work *work = ud;
    if (begin_write(sql, work, result, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (work->count > 0) {
        return error_set(err, STATUS_ALREADY_EXISTS, "A peer for that name already exists");
    }
    const char *named = work->creation->target_project;
    const char *target_project = str_empty(named) ? work->network.project : named;
    if (str_eq(target_project, work->network.project) && str_eq(work->creation->target_network, work->network_name)) {
        return error_invalid(err, "target_network", "A network cannot be its own peer");
    }
    if (insert_peer(sql, work, target_project, err) != STATUS_OK) {
        return (int)err->code;
    }
    return link_if_mutual(sql, work, target_project, result, err);
}

static void emit_created(struct rpc_call *call, const void *work, const struct buf *result)
{
    emit_event(call, "network-peer-created", work);
}

static int finish_creation(struct rpc_call *call, void *work, const struct db_written *written,
                           ProtobufCMessage **response, struct error *err)
{
    const int64_t target = marked_target(written->result);
    const int status = network_wait_after_commit(call, work, written, response, err);
    if (status != STATUS_OK || target == 0) {
        return status;
    }
    return network_wait_for_ovn(target, err);
}

static int create_peer(struct rpc_call *call, const Covey__V1__CreateNetworkPeerRequest *request,
                       Covey__V1__Empty **response, struct error *err, void *ud)
{
    static const struct change_kind kind = {
        .step = "create", .write = create_write, .tell = emit_created, .then = finish_creation, .then_blocks = true};
    struct peer_work work = work_for(call, request->project, request->network, request->name);
    work.creation = request;
    if (check_creation(request, err) != STATUS_OK) {
        return (int)err->code;
    }
    return change_start(call, &kind, &work, sizeof work, err);
}

static int update_write(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    struct peer_work *work = ud;
    const Covey__V1__UpdateNetworkPeerRequest *request = work->update;
    Peer *peer = begin_write(sql, work, result, err) == STATUS_OK ? named_peer(work, err) : NULL;
    if (peer == NULL || etag_check(request->if_match, peer->etag, err) != STATUS_OK) {
        return (int)err->code;
    }
    struct settings kept = {0};
    if (request->update_mask != NULL) {
        settings_from_map(&kept, peer->config, peer->n_config, work->arena);
    }
    if (set_config(peer, kept, request->config, request->n_config, work->arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (mask_has(request->update_mask, "description")) {
        peer->description = request->description;
    }
    return sql_exec(sql, err, "UPDATE networks_peers SET content = ?3 WHERE network_id = ?1 AND name = ?2", "iss",
                    work->network.row.id, work->name, content_of(peer, work->arena));
}

static void emit_updated(struct rpc_call *call, const void *work, const struct buf *result)
{
    emit_event(call, "network-peer-updated", work);
}

static int update_peer(struct rpc_call *call, const Covey__V1__UpdateNetworkPeerRequest *request,
                       Covey__V1__Empty **response, struct error *err, void *ud)
{
    static const struct change_kind kind = {.step = "update", .write = update_write, .tell = emit_updated};
    struct peer_work work = work_for(call, request->project, request->network, request->name);
    work.update = request;
    return change_start(call, &kind, &work, sizeof work, err);
}

static int delete_write(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    struct peer_work *work = ud;
    const Peer *peer = begin_write(sql, work, result, err) == STATUS_OK ? named_peer(work, err) : NULL;
    if (peer == NULL) {
        return (int)err->code;
    }
    if (peer->n_used_by > 0) {
        return error_because(err, CAUSE_IN_USE, STATUS_FAILED_PRECONDITION, "Cannot delete a Peer that is in use");
    }
    const int64_t id = work->network.row.id;
    int64_t target = 0;
    if (sql_get_int(sql, &target, err,
                    "SELECT target_network_id FROM networks_peers WHERE network_id = ?1 AND name = ?2", "is", id,
                    work->name) != STATUS_OK ||
        sql_exec(sql, err, "DELETE FROM networks_peers WHERE network_id = ?1 AND name = ?2", "is", id, work->name) !=
            STATUS_OK) {
        return (int)err->code;
    }
    if (target == 0) {
        return STATUS_OK;
    }
    mark_both_networks(id, target, result);
    return sql_exec(
        sql, err, "UPDATE networks_peers SET target_network_id = NULL WHERE network_id = ?1 AND target_network_id = ?2",
        "ii", target, id);
}

static void emit_deleted(struct rpc_call *call, const void *work, const struct buf *result)
{
    emit_event(call, "network-peer-deleted", work);
}

static int finish_deletion(struct rpc_call *call, void *work, const struct db_written *written,
                           ProtobufCMessage **response, struct error *err)
{
    const int64_t target = marked_target(written->result);
    if (target != 0) {
        ovn_wait_briefly(target, ERROR_IGNORED); /* OVN follows when it is back. */
    }
    return network_settle_after_deletion(call, work, written, response, err);
}

static int delete_peer(struct rpc_call *call, const Covey__V1__DeleteNetworkPeerRequest *request,
                       Covey__V1__Empty **response, struct error *err, void *ud)
{
    static const struct change_kind kind = {
        .step = "delete", .write = delete_write, .tell = emit_deleted, .then = finish_deletion, .then_blocks = true};
    const struct peer_work work = work_for(call, request->project, request->network, request->name);
    return change_start(call, &kind, &work, sizeof work, err);
}

void peers_bind(void)
{
    static const struct rpc_binding bindings[] = {
        RPC_METHOD(Api_NetworkPeers, ListNetworkPeers, list_peers),
        RPC_METHOD(Api_NetworkPeers, GetNetworkPeer, get_peer),
        RPC_METHOD(Api_NetworkPeers, CreateNetworkPeer, create_peer),
        RPC_METHOD(Api_NetworkPeers, UpdateNetworkPeer, update_peer),
        RPC_METHOD(Api_NetworkPeers, DeleteNetworkPeer, delete_peer),
    };
    rpc_bind("covey.v1.NetworkPeers", bindings, countof(bindings), NULL);
    network_check_register(check_network);
}
