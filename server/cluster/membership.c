/* The leader's side of joining (covey.internal.v1.Membership): accept and complete; introduce.c has the other two steps. Every step may be repeated with the
 * same join id and ends in the same state, so that a joiner or a leader that dies half-way leaves either a member or nothing. Handlers run on agent worker
 * threads. */
#include "cluster.h"
#include "covey/internal/v1/membership.rpc.h"

#include "covey/version.h"
#include "join.h"
#include "join_view.h"
#include "upgrade.h"
#include "server/core/base/keys.h"
#include "server/core/base/identity.h"
#include "server/core/base/state.h"
#include "server/core/events/events.h"
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum { ATTACH_WAIT_MS = 3000 };

/* ---- Accept ---- */

struct accept {
    const Covey__Internal__V1__AcceptRequest *request;
    const char *fingerprint;
    int64_t now_ns;
    uint64_t id;
    struct arena *arena;
    Covey__Internal__V1__AcceptResponse *out;
};

/* The newcomer must be as old as every member; while they differ among themselves none can be. The number told is a member's that it is not. */
static int check_versions(struct sql *sql, int64_t schema, int64_t api, struct error *err)
{
    static const struct {
        const char *query, *what;
    } rules[] = {{"SELECT schema FROM nodes WHERE state <> 1 AND schema <> ?1 ORDER BY schema DESC LIMIT 1", "DB schema"},
                 {"SELECT api_extensions FROM nodes WHERE state <> 1 AND api_extensions <> ?1 ORDER BY api_extensions DESC LIMIT 1", "API count"}};
    for (size_t i = 0; i < sizeof rules / sizeof *rules; i++) {
        int64_t expected = 0;
        struct error failed = ERROR_INIT;
        int status = sql_get_int(sql, &expected, &failed, rules[i].query, "i", i == 0 ? schema : api);
        if (status == STATUS_OK) {
            return error_set(err, STATUS_FAILED_PRECONDITION, "The joining server version doesn't match (expected %s with %s %" PRId64 ")", COVEY_VERSION, rules[i].what, expected);
        }
        if (status != STATUS_NOT_FOUND) {
            return error_set(err, failed.code, "%s", failed.text);
        }
    }
    return STATUS_OK;
}

/* A server joins under the name for which it was trusted: a token for one name is none for another. */
static int check_introduced(struct sql *sql, const char *name, const char *fingerprint, struct error *err)
{
    char *known = NULL;
    int status = sql_get_text(sql, &known, err, "SELECT name FROM certificates WHERE fingerprint = ?1 AND type = 2", "s", fingerprint);
    if (status == STATUS_NOT_FOUND) {
        status = error_set(err, STATUS_PERMISSION_DENIED, "not authorized");
    } else if (status == STATUS_OK && strcmp(known, name) != 0) {
        status = error_because(err, CAUSE_OTHER_NAME, STATUS_FAILED_PRECONDITION, "Existing server certificate with different name \"%s\" already in trust store", known);
    }
    free(known);
    return status;
}

static int accept_write(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    struct accept *in = ud;
    const Covey__Internal__V1__AcceptRequest *request = in->request;
    int64_t id = 0;
    int status = sql_get_int(sql, &id, err, "SELECT id FROM nodes WHERE join_id = ?1 AND join_id <> ''", "s", request->join_id);
    if (status == STATUS_NOT_FOUND) {
        /* An attempt of the same server that it gave up without telling us must not block the name. */
        status = sql_exec(sql, err, "DELETE FROM nodes WHERE state = 1 AND fingerprint = ?1", "s", in->fingerprint);
        int64_t count = 0;
        if (status == STATUS_OK) {
            status = check_introduced(sql, request->name, in->fingerprint, err);
        }
        if (status == STATUS_OK) {
            status = sql_get_int(sql, &count, err, "SELECT count(*) FROM nodes", "");
        }
        if (status == STATUS_OK && count >= CLUSTER_MEMBERS_MAX) {
            status = error_set(err, STATUS_RESOURCE_EXHAUSTED, "The cluster already has the maximum of %d members", CLUSTER_MEMBERS_MAX);
        }
        if (status == STATUS_OK) {
            status = sql_get_int(sql, &count, err, "SELECT count(*) FROM nodes WHERE name = ?1", "s", request->name);
        }
        if (status == STATUS_OK && count > 0) {
            status = error_set(err, STATUS_FAILED_PRECONDITION, "The cluster already has a member with name: %s", request->name);
        }
        if (status == STATUS_OK) {
            status = sql_get_int(sql, &count, err, "SELECT count(*) FROM nodes WHERE address = ?1", "s", request->address);
        }
        if (status == STATUS_OK && count > 0) {
            status = error_set(err, STATUS_FAILED_PRECONDITION, "The cluster already has a member with address: %s", request->address);
        }
        if (status == STATUS_OK) {
            status = check_versions(sql, request->schema, request->api_extensions, err);
        }
        if (status == STATUS_OK) {
            struct level_claim claim = upgrade_claim(); /* equal levels have equal floors */
            status = sql_exec(sql, err,
                "INSERT INTO nodes (name, address, schema, api_extensions, schema_floor, api_floor, state, arch, fingerprint, join_id, created_at, heartbeat)"
                " VALUES (?1, ?2, ?3, ?4, ?5, ?6, 1, ?7, ?8, ?9, ?10, ?10)",
                "ssiiiiissi", request->name, request->address, request->schema, request->api_extensions, claim.floor.schema, claim.floor.api,
                (int64_t)architecture_id(request->architecture), in->fingerprint, request->join_id, in->now_ns);
            id = sql_last_id(sql);
        }
    }
    in->id = (uint64_t)id;
    return status;
}

static int check_read(struct sql *sql, void *ud, struct error *err)
{
    int64_t clustered = 0;
    int status = sql_get_int(sql, &clustered, err, "SELECT count(*) FROM cluster", "");
    if (status == STATUS_OK && clustered == 0) {
        status = error_set(err, STATUS_FAILED_PRECONDITION, "Clustering isn't enabled");
    }
    struct accept *in = ud;
    for (size_t i = 0; nouns()[i] != NULL && status == STATUS_OK; i++) {
        const struct joining *joining = nouns()[i]->joining;
        status = joining != NULL && joining->accept != NULL ? joining->accept(sql, in->request, in->out, in->arena, err) : STATUS_OK;
    }
    return status;
}

static int accept_read(struct sql *sql, void *ud, struct error *err)
{
    struct accept *in = ud;
    char *uuid = NULL, *cert = NULL, *key = NULL;
    int64_t epoch = 1, id = 0;
    int status = sql_get_text(sql, &uuid, err, "SELECT uuid FROM cluster WHERE id = 1", "");
    if (status == STATUS_OK) {
        status = sql_get_text(sql, &cert, err, "SELECT certificate FROM cluster WHERE id = 1", "");
    }
    if (status == STATUS_OK) {
        status = sql_get_text(sql, &key, err, "SELECT key FROM cluster WHERE id = 1", "");
    }
    if (status == STATUS_OK) {
        status = sql_get_int(sql, &epoch, err, "SELECT epoch FROM cluster WHERE id = 1", "");
    }
    if (status == STATUS_OK && in->id == 0) { /* a repeated call whose write is replayed */
        status = sql_get_int(sql, &id, err, "SELECT id FROM nodes WHERE join_id = ?1", "s", in->request->join_id);
        in->id = (uint64_t)id;
    }
    if (status == STATUS_OK) {
        in->out->cluster_id = arena_strdup(in->arena, uuid);
        in->out->epoch = (uint64_t)epoch;
        in->out->cluster_certificate = arena_strdup(in->arena, cert);
        in->out->cluster_key = arena_strdup(in->arena, key);
    }
    free(uuid);
    free(cert);
    free(key);
    return status;
}

static int accept_join(struct rpc_call *call, const Covey__Internal__V1__AcceptRequest *request,
                       Covey__Internal__V1__AcceptResponse **response, struct error *err, void *ud)
{
    struct arena *arena = rpc_arena(call);
    char canonical[300];
    if (request->name[0] == '\0') {
        return error_set(err, STATUS_INVALID_ARGUMENT, "No name provided");
    }
    if (member_name_check(request->name, err) != STATUS_OK || address_canonical(request->address, canonical, sizeof canonical, err) != STATUS_OK) {
        return err->code;
    }
    if (address_wildcard(canonical)) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "Wildcard addresses aren't allowed");
    }
    if (architecture_id(request->architecture) == 0) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "Unknown architecture \"%s\"", request->architecture);
    }
    if (!uuid_valid(request->join_id)) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "Invalid join_id");
    }
    Covey__Internal__V1__AcceptResponse *out = arena_alloc(arena, sizeof *out);
    covey__internal__v1__accept_response__init(out);
    struct accept in = {.request = request, .fingerprint = rpc_caller(call)->fingerprint, .now_ns = time_unix_ns(), .arena = arena, .out = out};
    membership_lock();
    int status = daemon_read(the_daemon, DB_LINEARIZABLE, check_read, &in, NULL, err); /* refusals leave no trace */
    if (status == STATUS_OK) {
        status = daemon_write_call(call, "accept", accept_write, &in, NULL, NULL, err);
        crash_point("lead:accepted");
    }
    if (status == STATUS_OK) {
        status = daemon_read(the_daemon, DB_LINEARIZABLE, accept_read, &in, NULL, err);
    }
    membership_unlock();
    if (status == STATUS_OK) {
        join_view_propagate(the_daemon, call); /* members must know the newcomer before it speaks Raft to them */
        const struct view *view = view_get();
        out->id = in.id;
        out->view = (Covey__Internal__V1__View *)codec_copy(&view->message->base, arena);
        view_unref(view);
        *response = out;
    }
    return status;
}

/* ---- Complete ---- */

struct complete {
    const Covey__Internal__V1__CompleteRequest *request;
    int64_t now_ns;
    char name[MEMBER_NAME_MAX + 1];
};

static int find_pending(struct sql *sql, void *ud, struct error *err)
{
    struct complete *in = ud;
    char *name = NULL;
    int status = sql_get_text(sql, &name, err, "SELECT name FROM nodes WHERE id = ?1 AND join_id = ?2", "is", (int64_t)in->request->id, in->request->join_id);
    if (status == STATUS_NOT_FOUND) {
        status = error_set(err, STATUS_NOT_FOUND, "No pending join with this id");
    } else if (status == STATUS_OK) {
        snprintf(in->name, sizeof in->name, "%s", name);
    }
    free(name);
    return status;
}

/* A member's certificate is never restricted. */
static int lift_restriction(struct sql *sql, int64_t node, struct error *err)
{
    if (sql_exec(sql, err, "DELETE FROM certificates_projects WHERE certificate_id IN (SELECT c.id FROM certificates c JOIN nodes n USING (fingerprint) WHERE n.id = ?1)",
                 "i", node) != STATUS_OK) {
        return err->code;
    }
    return sql_exec(sql, err, "UPDATE certificates SET restricted = 0 WHERE restricted <> 0 AND fingerprint IN (SELECT fingerprint FROM nodes WHERE id = ?1)", "i", node);
}

static int complete_write(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    struct complete *in = ud;
    int64_t node = (int64_t)in->request->id;
    int64_t schema = 0, api = 0, state = 0;
    if (find_pending(sql, in, err) != STATUS_OK || sql_get_int(sql, &state, err, "SELECT state FROM nodes WHERE id = ?1", "i", node) != STATUS_OK) {
        return err->code;
    }
    if (state != MEMBER_PENDING) { /* the joiner missed the first answer; nothing that changed since can undo its membership */
        return STATUS_OK;
    }
    int status = lift_restriction(sql, node, err);
    if (status == STATUS_OK) { /* the members may have been upgraded since it was accepted */
        status = sql_get_int(sql, &schema, err, "SELECT schema FROM nodes WHERE id = ?1", "i", node);
        status = status == STATUS_OK ? sql_get_int(sql, &api, err, "SELECT api_extensions FROM nodes WHERE id = ?1", "i", node) : status;
        status = status == STATUS_OK ? check_versions(sql, schema, api, err) : status;
    }
    for (size_t i = 0; nouns()[i] != NULL && status == STATUS_OK; i++) {
        const struct joining *joining = nouns()[i]->joining;
        status = joining != NULL && joining->complete != NULL ? joining->complete(sql, node, in->request, err) : STATUS_OK;
    }
    if (status == STATUS_OK) {
        status = sql_exec(sql, err, "UPDATE nodes SET state = 0, online = 1, heartbeat = ?2 WHERE id = ?1 AND state = 1", "ii", node, in->now_ns);
    }
    return status != STATUS_OK ? status : sql_exec(sql, err, "INSERT OR IGNORE INTO nodes_cluster_groups (node_id, group_id) VALUES (?1, 1)", "i", node);
}

static int raft_add(struct raft_node *raft, void *ud, struct error *err)
{
    return raft_node_add(raft, *(uint64_t *)ud, err);
}

/* A join ends with the roles that it brings: whoever forms a cluster of three may lose one of them at once. */
static void settle_roles(const char *name)
{
    struct error err = ERROR_INIT;
    membership_lock();
    if (controller_rebalance(the_daemon, &err) != STATUS_OK) {
        log_warn("join.roles", "member=%s error=\"%s\"", name, err.text); /* the controller tries again */
    }
    membership_unlock();
}

static int tell_added(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const char *name = ud;
    char source[MEMBER_NAME_MAX + 32];
    snprintf(source, sizeof source, "/1.0/cluster/members/%s", name);
    events_lifecycle(JOIN_EVENT_ACTION, source, "default", NULL, NULL, name);
    return STATUS_OK;
}

static int complete_join(struct rpc_call *call, const Covey__Internal__V1__CompleteRequest *request,
                         Covey__Internal__V1__CompleteResponse **response, struct error *err, void *ud)
{
    struct complete in = {.request = request, .now_ns = time_unix_ns()};
    const struct view *known = view_get(); /* no newer than what the next line delivers */
    view_propagate(the_daemon); /* every member must trust the newcomer before work can be placed on it */
    membership_lock();
    int status = daemon_read(the_daemon, DB_LINEARIZABLE, find_pending, &in, NULL, err);
    uint64_t id = request->id;
    if (status == STATUS_OK) {
        status = state_with_raft(the_daemon, raft_add, &id, err);
        crash_point("lead:added");
    }
    if (status == STATUS_OK) {
        attach_expect(id); /* not missed before its first report */
        status = daemon_write_call(call, "complete", complete_write, &in, NULL, NULL, err);
        crash_point("lead:completed");
    }
    membership_unlock();
    if (status == STATUS_OK) {
        controller_refresh_view(the_daemon);
        attach_wait_told(id, ATTACH_WAIT_MS); /* so it hears of its own coming; one that does not report (yet) is a member all the same */
        settle_roles(in.name);
        crash_point("lead:roles");
        status = daemon_write_call(call, "added", tell_added, in.name, NULL, NULL, err); /* now that it listens */
        join_view_complete(the_daemon, call, known, id); /* after the event, so that one message carries both */
    }
    view_unref(known);
    if (status == STATUS_OK) {
        const struct view *view = view_get();
        Covey__Internal__V1__CompleteResponse *out = arena_alloc(rpc_arena(call), sizeof *out);
        covey__internal__v1__complete_response__init(out);
        out->view = (Covey__Internal__V1__View *)codec_copy(&view->message->base, rpc_arena(call));
        view_unref(view);
        out->event_number = events_last();
        *response = out;
    }
    return status;
}

static int who_leads(struct rpc_call *call, const Covey__V1__Empty *request,
                     Covey__Internal__V1__WhoLeadsResponse **response, struct error *err, void *ud)
{
    Covey__Internal__V1__WhoLeadsResponse *out = arena_alloc(rpc_arena(call), sizeof *out);
    covey__internal__v1__who_leads_response__init(out);
    out->id = daemon_leads(the_daemon) ? daemon_id(the_daemon) : daemon_leader_id(the_daemon);
    out->epoch = state_epoch();
    const struct view *view = view_get();
    const Covey__Internal__V1__ViewMember *member = view_member_by_id(view, out->id);
    if (member != NULL) {
        out->address = arena_strdup(rpc_arena(call), member->address);
    }
    view_unref(view);
    *response = out;
    return STATUS_OK;
}

static const struct rpc_binding bindings[] = {
    RPC_METHOD(Internal_Membership, Accept, accept_join),
    RPC_METHOD(Internal_Membership, Complete, complete_join),
    RPC_METHOD(Internal_Membership, WhoLeads, who_leads),
    RPC_METHOD(Internal_Membership, Attach, attach_serve),
    RPC_METHOD(Internal_Membership, Introduce, introduce_serve),
    RPC_METHOD(Internal_Membership, Abandon, abandon_serve),
    RPC_METHOD(Internal_Membership, HandOver, handover_serve),
    RPC_METHOD(Internal_Membership, StageCertificate, certificate_stage),
    RPC_METHOD(Internal_Membership, GetCertificate, certificate_get),
    RPC_METHOD(Internal_Membership, ProveCertificate, certificate_prove),
};

void membership_bind(void)
{
    rpc_bind("covey.internal.v1.Membership", bindings, sizeof bindings / sizeof *bindings, NULL);
}
