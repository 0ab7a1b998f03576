/* Removal of members (spec/cluster.md 8), the leader's side.
 *
 * One transaction decides: before it the member is fully in, after it fully out. What comes before may be done again or be given up at any step (copies of images,
 * the vote handed to others, leadership handed over); what comes after is repeated until it is done, by this leader or the next one: the Raft entry
 * goes by the controller's reconciliation, the farewell by the row in `departures` (farewell.c). A repeated request finds the transaction
 * by its request key.
 *
 * A leader that shall go makes another member a voter if there is none, hands over and answers "not leader": the member that got the request asks the new one.
 *
 * Thread: the handler's worker. */
#include "remove.h"
#include "database_clients.h"
#include "removal_report.h"
#include "server/model/refusals.h"
#include "proto/core/hint.h"
#include "proto/core/url.h"
#include "server/core/base/stored_names.h"
#include "server/model/storage/storage_keys.h"
#include "covey/v1/cluster.rpc.h"

#include "server/core/base/data_guard.h"
#include "server/core/base/identity.h"
#include "server/core/base/phase.h"
#include "server/core/base/state.h"
#include "server/core/events/events.h"
#include "noun.h"
#include "server/core/operations/operations.h"
#include "server/core/operations/tokens.h"
#include "server/core/warnings/warnings.h"
#include "upgrade_wait.h"
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum {
    PROBE_MS = 5000,               /* a member that does not answer within this time counts as unreachable */
    VOTER_PROBE_MS = 2000,         /* the same for those whose votes are counted on */
    ROLE_SETTLE_MS = 1000,         /* Raft's status follows a change */
    REMOVAL_SERVERS_MAX = 1024,
    REMOVAL_POOLS_MAX = 1024,
    NAMES_LISTED_MAX = 1000,       /* in a refusal */
};

struct removal {
    const struct caller *requestor;
    const char *name;
    bool force, host_is_off;
    bool spare_images; /* do not refuse for images yet, nor for volumes that all members see: others get them next (noun.h, secure) */
    struct arena *arena;
    uint64_t id;
    char *address, *fingerprint;
};

/* ---- what is checked ---- */

static int find(struct sql *sql, struct removal *in, struct error *err)
{
    struct sql_stmt *s = sql_query(sql, "SELECT id, address, fingerprint FROM nodes WHERE name = ?1 AND state <> 1", "s", in->name);
    bool found = sql_next(s);
    if (found) {
        in->id = (uint64_t)sql_int(s, 0);
        in->address = arena_strdup(in->arena, sql_text(s, 1));
        in->fingerprint = arena_strdup(in->arena, sql_text(s, 2));
    }
    int status = sql_done(s, err);
    return status == STATUS_OK && !found ? error_because(err, CAUSE_NO_MEMBER, STATUS_NOT_FOUND, "Cluster member not found") : status;
}

/* Refuses with `text` and the names that the query gives. `how` follows the hint only at a command line. */
static int refuse_rows(struct sql *sql, const char *query, uint64_t id, const char *text, const char *hint, const char *how, struct error *err)
{
    struct buf names = {0};
    size_t count = 0;
    struct sql_stmt *s = sql_query(sql, query, "i", (int64_t)id);
    for (; sql_next(s); count++) {
        if (count < NAMES_LISTED_MAX) {
            buf_printf(&names, "%s%s", count > 0 ? ", " : "", sql_text(s, 0));
        }
    }
    int status = sql_done(s, err);
    if (status == STATUS_OK && count > NAMES_LISTED_MAX) {
        buf_printf(&names, " and %zu more", count - NAMES_LISTED_MAX);
    }
    if (status == STATUS_OK && count > 0) {
        error_set(err, STATUS_FAILED_PRECONDITION, "%s: %s", text, names.data);
        status = error_hint_shell(err, "%s[%s], or delete them", hint, how);
    }
    buf_free(&names);
    return status;
}

#define ONLY_HOLDER                                                                                                                                      \
    "SELECT DISTINCT i.fingerprint FROM images AS i JOIN images_nodes AS n ON n.image_id = i.id WHERE n.node_id = ?1 AND NOT EXISTS"                      \
    " (SELECT 1 FROM images AS j JOIN images_nodes AS m ON m.image_id = j.id WHERE j.fingerprint = i.fingerprint AND m.node_id <> ?1) ORDER BY 1"

static int refuse_last(struct sql *sql, const struct removal *in, struct error *err)
{
    int64_t members = 0;
    int status = sql_get_int(sql, &members, err, "SELECT count(*) FROM nodes WHERE state <> 1", "");
    if (status == STATUS_OK && members <= 1) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "Member is the only member in the cluster");
    }
    return status == STATUS_OK ? database_clients_check_removal(sql, in->id, err) : status;
}

/* The refusals of 8.2 in their order. */
static int check(struct sql *sql, const struct removal *in, struct error *err)
{
    int64_t images = 0;
    if (in->force) { /* images are spared in the first check, which also precedes the failovers */
        return refuse_last(sql, in, err) == STATUS_OK ? data_guard_member(sql, in->id, in->spare_images, err) : (int)err->code;
    }
    int status = refuse_rows(sql, "SELECT name FROM instances WHERE node_id = ?1 ORDER BY name", in->id, "Node still has the following containers",
        "move them away first", " with \"covey cluster evacuate\" or \"covey move --target\"", err);
    if (status == STATUS_OK && in->spare_images) {
        status = sql_get_int(sql, &images, err, "SELECT count(*) FROM (" ONLY_HOLDER ")", "i", (int64_t)in->id);
    } else if (status == STATUS_OK) {
        status = refuse_rows(sql, ONLY_HOLDER, in->id, "Node still has the following images",
            "no other member has a copy, so export them first", "", err);
    }
    if (status == STATUS_OK && images == 0) {
        status = refuse_rows(sql,
            in->spare_images ? "SELECT v.name FROM storage_volumes v JOIN storage_pools p ON p.id = v.storage_pool_id"
                               " WHERE v.node_id = ?1 AND v.type = 2 AND NOT (p." POOL_REMOTE ") ORDER BY v.name"
                             : "SELECT name FROM storage_volumes WHERE node_id = ?1 AND type = 2 ORDER BY name", in->id,
            "Node still has the following custom volumes",
            "move them first", " with \"covey storage volume move --destination-target\"", err);
    }
    return status == STATUS_OK ? refuse_last(sql, in, err) : status;
}

static int check_read(struct sql *sql, void *ud, struct error *err)
{
    int status = find(sql, ud, err);
    return status == STATUS_OK ? check(sql, ud, err) : status;
}

static int find_read(struct sql *sql, void *ud, struct error *err)
{
    return find(sql, ud, err);
}

/* Whether the member answers now: liveness alone says so only after the offline threshold, and every member is given that time after a change of leader. */
static int ask(struct daemon *daemon, uint64_t id, int64_t timeout_ms, struct error *err)
{
    if (id == daemon_id(daemon)) {
        return STATUS_OK;
    }
    struct rpc_channel *channel = member_channel(daemon, id, err);
    if (channel == NULL) {
        return err->code;
    }
    struct arena arena;
    arena_init(&arena);
    Covey__V1__Empty request = COVEY__V1__EMPTY__INIT;
    ProtobufCMessage *response = NULL;
    struct rpc_options options = {.timeout_ms = timeout_ms};
    int status = rpc_unary(channel, "covey.internal.v1.Membership", "WhoLeads", &request.base, &response, &arena, &options, err);
    rpc_channel_unref(channel);
    arena_clear(&arena);
    return status;
}

static bool answers(struct daemon *daemon, uint64_t id)
{
    struct error err = ERROR_INIT;
    return member_online(daemon, id) && !attach_member_stopping(id) && ask(daemon, id, VOTER_PROBE_MS, &err) == STATUS_OK;
}

static int probe(struct daemon *daemon, const struct removal *in, struct error *err)
{
    struct error why = ERROR_INIT;
    if (!member_online(daemon, in->id)) {
        error_because(err, CAUSE_MEMBER_OFFLINE, STATUS_UNAVAILABLE, "Cluster member %s is offline", in->name);
        error_blame_member(err, in->name);
        return error_offer(err, OPTION_REMOVE_BY_FORCE, "use {} if it will not return");
    }
    int status = ask(daemon, in->id, PROBE_MS, &why);
    if (status == STATUS_OK) {
        return STATUS_OK;
    }
    error_set(err, STATUS_UNAVAILABLE, "Cluster member %s cannot be reached", in->name);
    return error_offer(err, OPTION_REMOVE_BY_FORCE, "[ (use {} if it will not return)]: %.700s", why.text);
}

/* ---- the vote ---- */

struct assign {
    uint64_t id;
    enum raft_node_role role;
};

static int assign_server(struct raft_node *raft, void *ud, struct error *err)
{
    const struct assign *assign = ud;
    return raft_node_assign(raft, assign->id, assign->role, err);
}

static int remove_server(struct raft_node *raft, void *ud, struct error *err)
{
    return raft_node_remove(raft, *(uint64_t *)ud, err);
}

static int transfer_server(struct raft_node *raft, void *ud, struct error *err)
{
    return raft_node_transfer(raft, *(uint64_t *)ud, err);
}

int remove__server(struct daemon *daemon, uint64_t id, struct error *err)
{
    return state_raft_role(id) < 0 ? STATUS_OK : state_with_raft(daemon, remove_server, &id, err);
}

static int assign_role(struct daemon *daemon, uint64_t id, enum raft_node_role role, int spec_role, struct error *err)
{
    struct assign assign = {id, role};
    log_info("remove.role", "member=%" PRIu64 " role=%s", id, role == RAFT_NODE_VOTER ? "voter" : role == RAFT_NODE_STANDBY ? "stand-by" : "spare");
    int status = state_with_raft(daemon, assign_server, &assign, err);
    int64_t end = time_mono_ms() + ROLE_SETTLE_MS;
    for (unsigned seen = 0; status == STATUS_OK && state_raft_role(id) != spec_role && time_mono_ms() < end;) {
        seen = state_wait_change(seen, 20);
    }
    return status;
}

/* Who can lead instead of this member: a voter, else the member to become one. 0 = nobody. */
static uint64_t find_successor(struct daemon *daemon, bool *votes)
{
    static const enum raft_node_role order[] = {RAFT_NODE_VOTER, RAFT_NODE_STANDBY, RAFT_NODE_SPARE};
    struct raft_node_server servers[REMOVAL_SERVERS_MAX];
    size_t count = state_raft_servers(servers, REMOVAL_SERVERS_MAX);
    for (size_t o = 0; o < sizeof order / sizeof *order; o++) {
        for (size_t i = 0; i < count; i++) {
            if (servers[i].role == order[o] && servers[i].id != daemon_id(daemon) && answers(daemon, servers[i].id) &&
                (order[o] == RAFT_NODE_VOTER || !member_is_database_client(servers[i].id))) {
                *votes = order[o] == RAFT_NODE_VOTER;
                return servers[i].id;
            }
        }
    }
    return 0;
}

/* This leader goes: another one takes over and finishes the removal. */
static int hand_over(struct daemon *daemon, struct error *err)
{
    bool votes = false;
    uint64_t successor = find_successor(daemon, &votes);
    if (successor == 0) {
        return error_set(err, STATUS_UNAVAILABLE, "No other online member can take over the database");
    }
    int status = votes ? STATUS_OK : assign_role(daemon, successor, RAFT_NODE_VOTER, ROLE_VOTER, err);
    if (status == STATUS_OK) {
        status = state_with_raft(daemon, transfer_server, &successor, err);
    }
    if (status != STATUS_OK) {
        return status;
    }
    log_info("remove.handover", "leader=%" PRIu64, successor);
    return error_not_leader(err, successor);
}

/* Takes the vote from the member: somebody else gets it first, if there is anybody, and those who stay have a majority that is alive. */
static int take_vote(struct daemon *daemon, uint64_t leaver, struct error *err)
{
    if (state_raft_role(leaver) == ROLE_VOTER && attach_note_leaving(leaver, true) && controller_rebalance(daemon, err) != STATUS_OK) {
        return err->code;
    }
    struct raft_node_server servers[REMOVAL_SERVERS_MAX];
    uint64_t dead[REMOVAL_SERVERS_MAX];
    size_t count = state_raft_servers(servers, REMOVAL_SERVERS_MAX), alive = 0, dead_count = 0;
    int status = STATUS_OK;
    if (state_raft_role(leaver) != ROLE_VOTER) {
        return STATUS_OK;
    }
    for (size_t i = 0; i < count; i++) {
        if (servers[i].role == RAFT_NODE_VOTER && servers[i].id != leaver) {
            if (answers(daemon, servers[i].id)) {
                alive++;
            } else {
                dead[dead_count++] = servers[i].id;
            }
        }
    }
    while (status == STATUS_OK && dead_count > 0 && alive <= dead_count) {
        status = assign_role(daemon, dead[--dead_count], RAFT_NODE_SPARE, ROLE_SPARE, err);
    }
    status = status == STATUS_OK ? assign_role(daemon, leaver, RAFT_NODE_SPARE, ROLE_SPARE, err) : status;
    /* Of two that remain one votes. Raft takes one vote at a time, so there are two voters for a moment, and both must live: not longer than it takes. */
    for (size_t i = 0; i < count && count == 3 && status == STATUS_OK; i++) {
        if (servers[i].id != leaver && servers[i].id != daemon_id(daemon) && state_raft_role(servers[i].id) == ROLE_VOTER) {
            status = assign_role(daemon, servers[i].id, RAFT_NODE_STANDBY, ROLE_STANDBY, err);
        }
    }
    return status;
}

/* ---- the transaction ---- */

struct pool_rows {
    Covey__Internal__V1__PoolSpec **pools;
    size_t count;
};

static int read_pool_config(struct sql *sql, struct arena *arena, int64_t pool, uint64_t member, Covey__Internal__V1__PoolSpec *spec, struct error *err)
{
    static const char query[] = "SELECT key, value FROM storage_pools_config WHERE storage_pool_id = ?1 AND (node_id IS NULL OR node_id = ?2) ORDER BY key";
    size_t room = 0;
    struct sql_stmt *s = sql_query(sql, query, "ii", pool, (int64_t)member);
    while (sql_next(s)) {
        if (spec->n_config == room) {
            Covey__Internal__V1__PoolSpec__ConfigEntry **grown = arena_alloc(arena, (2 * room + 16) * sizeof *grown);
            if (room > 0) {
                memcpy(grown, spec->config, room * sizeof *grown);
            }
            spec->config = grown;
            room = 2 * room + 16;
        }
        Covey__Internal__V1__PoolSpec__ConfigEntry *entry = arena_alloc(arena, sizeof *entry);
        covey__internal__v1__pool_spec__config_entry__init(entry);
        entry->key = arena_strdup(arena, sql_text(s, 0));
        entry->value = arena_strdup(arena, sql_text(s, 1));
        spec->config[spec->n_config++] = entry;
    }
    return sql_done(s, err);
}

static int read_pools(struct sql *sql, const struct removal *in, struct pool_rows *out, struct error *err)
{
    int status = STATUS_OK;
    out->pools = arena_alloc(in->arena, REMOVAL_POOLS_MAX * sizeof *out->pools);
    struct sql_stmt *s = sql_query(sql,
        "SELECT p.id, p.name, p.driver FROM storage_pools AS p JOIN storage_pools_nodes AS n ON n.storage_pool_id = p.id WHERE n.node_id = ?1 AND n.state <> 0 ORDER BY p.name", "i",
        (int64_t)in->id);
    while (status == STATUS_OK && sql_next(s)) {
        if (out->count == REMOVAL_POOLS_MAX) {
            status = error_set(err, STATUS_RESOURCE_EXHAUSTED, "more than %d storage pools", REMOVAL_POOLS_MAX);
            break;
        }
        Covey__Internal__V1__PoolSpec *spec = arena_alloc(in->arena, sizeof *spec);
        covey__internal__v1__pool_spec__init(spec);
        spec->name = arena_strdup(in->arena, sql_text(s, 1));
        spec->driver = arena_strdup(in->arena, sql_text(s, 2));
        status = read_pool_config(sql, in->arena, sql_int(s, 0), in->id, spec, err);
        out->pools[out->count++] = spec;
    }
    int done = sql_done(s, status == STATUS_OK ? err : ERROR_IGNORED);
    return status == STATUS_OK ? done : status;
}

/* Volumes there that no object of the member's names. */
static int read_left(struct sql *sql, const struct removal *in, Covey__Internal__V1__LeaveRequest *out, struct error *err)
{
    static const char query[] = "SELECT p.name, l.kind, l.volume FROM (SELECT storage_pool_id, kind, volume FROM volume_copies WHERE node_id = ?1 AND kind <= 2"
                                " UNION ALL SELECT storage_pool_id, CASE snapshot_id WHEN 0 THEN 0 ELSE 2 END, volume FROM instances_replicas WHERE node_id = ?1"
                                " UNION ALL SELECT storage_pool_id, min(kind, 2), volume FROM instances_replicas_parts WHERE node_id = ?1) l"
                                " JOIN storage_pools p ON p.id = l.storage_pool_id WHERE NOT (p." POOL_REMOTE ")"
                                /* A replica in an unsearched pool may be newer than the database (services/transfer/unsearched.h). */
                                " AND 'unsearched-' || ?1 || '-' || p.id NOT IN (SELECT volume FROM volume_copies)";
    struct sql_stmt *s = sql_query(sql, query, "i", (int64_t)in->id);
    while (sql_next(s)) {
        Covey__Internal__V1__LeftVolume *one = arena_alloc(in->arena, sizeof *one);
        covey__internal__v1__left_volume__init(one);
        one->pool = arena_strdup(in->arena, sql_text(s, 0));
        one->kind = (Covey__Internal__V1__VolumeKind)sql_int(s, 1);
        one->id = arena_strdup(in->arena, sql_text(s, 2));
        out->volumes = arena_grow(in->arena, out->volumes, out->n_volumes, sizeof *out->volumes);
        out->volumes[out->n_volumes++] = one;
    }
    return sql_done(s, err);
}

/* What the member is told afterwards; its own rows are still there. */
static int owe_farewell(struct sql *sql, const struct removal *in, struct error *err)
{
    Covey__Internal__V1__LeaveRequest request = COVEY__INTERNAL__V1__LEAVE_REQUEST__INIT;
    struct pool_rows pools = {0};
    char *cluster_id = NULL;
    int status = sql_get_text(sql, &cluster_id, err, "SELECT uuid FROM cluster WHERE id = 1", "");
    status = status == STATUS_OK ? read_pools(sql, in, &pools, err) : status;
    status = status == STATUS_OK ? read_left(sql, in, &request, err) : status;
    if (status == STATUS_OK) {
        request.id = in->id;
        request.cluster_id = cluster_id;
        request.pools = pools.pools;
        request.n_pools = pools.count;
        request.clear_host = true;
        size_t len = covey__internal__v1__leave_request__get_packed_size(&request);
        uint8_t *bytes = arena_alloc(in->arena, len + 1);
        covey__internal__v1__leave_request__pack(&request, bytes);
        status = sql_exec(sql, err, "INSERT OR REPLACE INTO departures (node_id, name, address, fingerprint, removed_at, request) VALUES (?1, ?2, ?3, ?4, ?5, ?6)", "isssib",
            (int64_t)in->id, in->name, in->address, in->fingerprint, time_unix_ns(), bytes, len);
    }
    free(cluster_id);
    return status;
}

/* Those with which a server of this name could join. */
static int revoke_tokens(struct sql *sql, const char *name, struct buf *result, struct error *err)
{
    struct error none = ERROR_INIT;
    char *uuid = NULL;
    int status = STATUS_OK;
    while (status == STATUS_OK &&
           (status = sql_get_text(sql, &uuid, &none, "SELECT uuid FROM tokens WHERE kind = ?1 AND name = ?2", "is", (int64_t)TOKEN_JOIN, name)) == STATUS_OK) {
        buf_printf(result, "%s ", uuid);
        status = token_drop(sql, uuid, false, &none);
        free(uuid);
    }
    if (status != STATUS_NOT_FOUND) {
        *err = none;
        return status;
    }
    return STATUS_OK;
}

/* What it was to remove in pools that all members see, the leader removes. */
static int hand_on_copies(struct sql *sql, int64_t id, struct error *err)
{
    return sql_exec(sql, err,
                    "UPDATE volume_copies SET node_id = ?2 WHERE node_id = ?1 AND storage_pool_id IN"
                    " (SELECT id FROM storage_pools WHERE " POOL_REMOTE ")",
                    "ii", id, (int64_t)daemon_id(the_daemon));
}

/* Result: the member's id, then the tokens that ended, each followed by a blank. */
static int remove_write(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    struct removal *in = ud;
    int status = check_read(sql, in, err);
    int64_t id = (int64_t)in->id;
    if (status == STATUS_OK && !in->force) {
        status = owe_farewell(sql, in, err);
    }
    if (status != STATUS_OK) {
        return status;
    }
    buf_printf(result, "%" PRIu64 " ", in->id);
    status = revoke_tokens(sql, in->name, result, err);
    const struct {
        const char *text, *types;
    } member_steps[] = {
        /* Tokens that it issued stay valid: they move to the leader. */
        {"UPDATE operations SET node_id = ?2 WHERE node_id = ?1 AND class = 3", "ii"},
        {"DELETE FROM images_nodes WHERE node_id = ?1", "i"},
        {"DELETE FROM warnings WHERE entity_type = 'url' AND entity IN (SELECT '/1.0/instances/' || i.name ||"
         " CASE p.name WHEN 'default' THEN '' ELSE '?project=' || url_value(p.name) END"
         " FROM instances i JOIN projects p ON p.id = i.project_id WHERE i.node_id = ?1)", "i"},
        {"DELETE FROM instances WHERE node_id = ?1", "i"},
    };
    for (size_t i = 0; i < sizeof member_steps / sizeof *member_steps && status == STATUS_OK; i++) {
        status = sql_exec(sql, err, member_steps[i].text, member_steps[i].types, id, (int64_t)daemon_id(the_daemon));
    }
    if (status == STATUS_OK) {
        status = sql_exec(sql, err, "DELETE FROM images WHERE id NOT IN (SELECT image_id FROM images_nodes)", "");
    }
    if (status == STATUS_OK) {
        status = sql_exec(sql, err, "DELETE FROM certificates WHERE type = 2 AND fingerprint = ?1", "s", in->fingerprint);
    }
    status = status == STATUS_OK ? warnings_forget_member(sql, in->name, in->arena, err) : status;
    status = status == STATUS_OK ? stored_names_follow(sql, "nodes", id, NULL, err) : status;
    status = status == STATUS_OK ? stored_names_sweep(sql, err) : status;
    status = status == STATUS_OK ? hand_on_copies(sql, id, err) : status;
    status = status == STATUS_OK ? sql_exec(sql, err, "DELETE FROM nodes WHERE id = ?1", "i", id) : status;
    if (status == STATUS_OK) {
        events_lifecycle("cluster-member-removed", url_format(in->arena, "/1.0/cluster/members/%s", in->name), "default", in->requestor, NULL, NULL);
    }
    return status;
}

/* ---- the request ---- */

/* Up to and with the transaction. *replayed: an earlier try of this request has done it. */
static int decide(struct rpc_call *call, struct removal *in, struct buf *result, bool *replayed, struct error *err)
{
    struct daemon *daemon = the_daemon;
    int status = daemon_read(daemon, DB_LINEARIZABLE, find_read, in, NULL, err);
    if (status == STATUS_NOT_FOUND) { /* unless this request itself has removed it */
        return daemon_write_call(call, "remove", remove_write, in, result, replayed, err);
    }
    if (status == STATUS_OK && !in->force) {
        status = probe(daemon, in, err);
    }
    if (status == STATUS_OK) {
        in->spare_images = true;
        status = daemon_read(daemon, DB_LINEARIZABLE, check_read, in, NULL, err);
        in->spare_images = false;
    }
    if (status == STATUS_OK && in->force) {
        status = nouns_check_lost(in->id, in->name, in->host_is_off, err);
    }
    if (status == STATUS_OK && in->id == daemon_id(daemon)) {
        membership_lock();
        status = hand_over(daemon, err);
        membership_unlock();
        return status;
    }
    if (status == STATUS_OK) {
        if (nouns_secure(daemon, in->id, in->force, err) != STATUS_OK) {
            return (int)err->code;
        }
        status = daemon_read(daemon, DB_LINEARIZABLE, check_read, in, NULL, err); /* before roles change */
    }
    if (status != STATUS_OK) {
        return status;
    }
    membership_lock();
    status = take_vote(daemon, in->id, err);
    if (status == STATUS_OK) {
        status = daemon_write_call(call, "remove", remove_write, in, result, replayed, err);
    }
    if (status == STATUS_OK && !*replayed) {
        crash_point("lead:removed");
    }
    if (status == STATUS_OK) {
        struct error later = ERROR_INIT;
        controller_refresh_view(daemon);
        attach_forget(in->id);
        if (remove__server(daemon, in->id, &later) != STATUS_OK || controller_rebalance(daemon, &later) != STATUS_OK) {
            log_warn("remove.roles", "member=%s error=\"%s\"", in->name, later.text); /* the controller tries again */
        }
    } else {
        attach_note_leaving(in->id, false); /* the controller gives the vote back */
    }
    membership_unlock();
    return status;
}

/* Only a forced removal is possible while the upgrade waits, because it may wait for this member. */
static int finish_upgrade(struct removal *in, struct error *err)
{
    if (!in->force) {
        return upgrade_refuse(err);
    }
    /* The end of the upgrade cannot be undone, so the removal's refusals come first. */
    in->spare_images = true;
    if (daemon_read(the_daemon, DB_LINEARIZABLE, check_read, in, NULL, err) != STATUS_OK ||
        nouns_check_lost(in->id, in->name, in->host_is_off, err) != STATUS_OK) {
        return (int)err->code;
    }
    return upgrade_finish_without(in->id, in->name, err);
}

int member_remove(struct rpc_call *call, const Covey__V1__RemoveMemberRequest *request, Covey__V1__Empty **response,
                  struct error *err, void *ud)
{
    struct removal in = {.name = request->name, .force = request->force, .host_is_off = request->host_is_off,
                         .arena = rpc_arena(call), .requestor = rpc_caller(call)};
    struct buf result = {0};
    bool replayed = false;
    if (!daemon_clustered(the_daemon)) {
        return error_because(err, CAUSE_NOT_CLUSTERED, STATUS_INVALID_ARGUMENT, "Server is not clustered");
    }
    if (in.host_is_off && !in.force) {
        return error_invalid(err, "host_is_off", "host_is_off: needs force");
    }
    if (daemon_phase() == DAEMON_BLOCKED && finish_upgrade(&in, err) != STATUS_OK) {
        return (int)err->code;
    }
    const int64_t began_ns = time_unix_ns();
    int status = decide(call, &in, &result, &replayed, err);
    if (in.force) {
        removal_report_failovers(call, began_ns, status, err);
    }
    if (status == STATUS_OK) {
        char *rest = result.data;
        in.id = strtoull(rest, &rest, 10);
        for (char *uuid = strtok_r(rest, " ", &rest); uuid != NULL; uuid = strtok_r(NULL, " ", &rest)) {
            op_token_ended(uuid, OP_CANCELLED);
        }
        operations_member_left(in.id);
        attach_forget(in.id);
        view_propagate(the_daemon);
        if (!in.force) {
            farewell__say(the_daemon, in.id);
        }
        log_info("remove.done", "member=%s id=%" PRIu64 " force=%d", in.name, in.id, in.force);
    }
    buf_free(&result);
    return status;
}
