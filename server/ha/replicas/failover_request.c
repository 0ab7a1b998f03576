/* Decides on a failover. The row of its operation keeps the dead member from getting a lease. failover.c relocates the
 * instances once the last lease has ended. */
#include "failover.h"

#include "data_loss.h"
#include "holdings.h"
#include "server/cluster/agents.h"
#include "server/cluster/failover_suspension.h"
#include "server/cluster/members.h"
#include "server/core/base/phase.h"
#include "server/core/scheduler/self_request.h"
#include "server/model/refusals.h"
#include "server/model/sql_values.h"
#include "server/services/pools/rules.h"
#include "server/services/volumes/content_change.h"
#include "server/services/volumes/remote.h"
#include "suspension.h"
#include <stdlib.h>
#include <string.h>

#include <inttypes.h>

enum {
    TAKEN_MS = 30 * 60 * 1000, /* for all instances of a member that is being removed */
    ANSWER_MS = 2000,          /* for a response of that member, if it is alive */
};

/* ---- one instance ---- */

void failover_emit_events(const struct failover_switch *over, const struct instance *now,
                          const struct caller *requestor)
{
    struct arena *arena = over->arena;
    log_warn("replicas.started", "text=\"%s\"", over->report);
    instance_event("instance-updated", now, requestor, NULL);
    change_volumes_finish(&over->volumes, requestor, arena);
}

/* ---- the operation ---- */

int failover_read_due(struct sql *sql, void *ud, struct error *err)
{
    struct failover_due *in = ud;
    struct arena *arena = in->arena;
    in->count = 0;
    struct sql_stmt *s = sql_query(sql,
                                   "SELECT p.name, i.name, i.id FROM instances i JOIN projects p ON p.id = i.project_id"
                                   " WHERE" TO_BE_TAKEN " ORDER BY p.name, i.name",
                                   "ii", (int64_t)in->member, (int64_t)in->gone);
    while (sql_next(s)) {
        in->list = arena_grow(arena, in->list, in->count, sizeof *in->list);
        in->ids = arena_grow(arena, in->ids, in->count, sizeof *in->ids);
        in->ids[in->count] = sql_int(s, 2);
        in->list[in->count++] =
            (struct instance_name){arena_strdup(arena, sql_text(s, 0)), arena_strdup(arena, sql_text(s, 1))};
    }
    return sql_done(s, err);
}

static const struct op_kind failover_kind = {
    .type = KIND_TAKEOVER, .description = "Starting instances from replicas", .class = OP_TASK, .run = failover_run};

/* ---- the decision ---- */

/* A condition on `instances i` that leaves out most instances which wait for their member after a stop. */
#define WITHOUT_MISSED_STOPS                                                                                           \
    " AND (?2 OR ?3 OR i.power NOT IN ('stopping', 'stopped')"                                                         \
    " OR EXISTS (SELECT 1 FROM instances_due_starts WHERE instance_id = i.id)"                                         \
    " OR EXISTS (SELECT 1 FROM instances_replicas WHERE instance_id = i.id AND rest_mark = i.power_generation + 1))"

/* The same for those that wait after a change of their files. */
#define WITHOUT_MISSED_CHANGES                                                                                         \
    " AND (?2 OR i.power IN ('starting', 'running', 'overdue')"                                                        \
    " OR EXISTS (SELECT 1 FROM instances_due_starts WHERE instance_id = i.id)"                                         \
    " OR NOT EXISTS (SELECT 1 FROM instances_content_changes c WHERE c.instance_id = i.id"                             \
    " AND c.changed_date >= (SELECT max(taken_date) FROM instances_replicas"                                           \
    " WHERE instance_id = i.id AND snapshot_id = 0)))"

/* The member's lease must be limited, and it must have something that can fail over. */
static int check_failover(struct sql *sql, void *ud, const char *uuid, struct error *err)
{
    const Covey__Internal__V1__TakeOverRequest *request = ud;
    int64_t due = 0, shared = 0, longest_ms = 0, lease_ms = 0;
    struct planned_shutdown shutdown = {0};
    if (!request->gone && member_check_not_suspended(sql, request->member, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (request->only_bar) {
        return STATUS_OK;
    }
    if ((!request->gone && failover_prepare(sql, request->member, err) != STATUS_OK) ||
        sql_get_int(sql, &longest_ms, err,
                    "SELECT coalesce((SELECT longest_ms FROM nodes_leases WHERE node_id = ?1), 1)", "i",
                    (int64_t)request->member) != STATUS_OK ||
        (!request->gone && planned_shutdown_load(sql, request->member, &shutdown, err) != STATUS_OK) ||
        lease_read_longest(sql, request->member, &lease_ms, err) != STATUS_OK ||
        shared_count(sql, request->member, request->gone, &shared, err) != STATUS_OK) {
        return (int)err->code;
    }
    /* failover_switch_write() decides on a suspension. This only avoids failovers that could do nothing. */
    static const char query[] =
        "SELECT count(*) FROM instances i LEFT JOIN nodes_leases l ON l.node_id = i.node_id"
        " WHERE (?2 OR coalesce(l.longest_ms, ?5) <> 0)"
        " AND (NOT ?3 OR (?4 > 0 AND NOT i.stateful AND EXISTS"
        " (SELECT 1 FROM instances_replicas WHERE instance_id = i.id AND taken_date > ?4))) AND" TO_BE_TAKEN
            WITHOUT_MISSED_STOPS WITHOUT_MISSED_CHANGES;
    const int status = sql_get_int(sql, &due, err, query, "iiiii", (int64_t)request->member, (int64_t)request->gone,
                                   (int64_t)shutdown.planned, shutdown.stopped_ns, lease_ms);
    if (status != STATUS_OK || due != 0 || (shared != 0 && (longest_ms != 0 || request->gone))) {
        return status;
    }
    return error_set(err, STATUS_FAILED_PRECONDITION, "The member has no instances that can start elsewhere");
}

/* This only avoids failovers that could do nothing. Each instance is checked again when it is its turn. */
static int check_lost_instances(struct sql *sql, void *ud, const char *uuid, struct error *err)
{
    const Covey__Internal__V1__TakeOverRequest *request = ud;
    bool is_due = false;
    int status = member_check_not_suspended(sql, request->member, err);
    for (size_t i = 0; i < request->n_lost_instances && status == STATUS_OK && !is_due; i++) {
        AUTO(arena_clear) struct arena arena;
        arena_init(&arena);
        struct failover_switch over = {
            .arena = &arena, .instance = request->lost_instances[i], .from = request->member};
        online_members(&over.online, &arena);
        status = live_source_is_due(sql, &over, &is_due, err);
    }
    if (status != STATUS_OK || is_due) {
        return status;
    }
    return error_set(err, STATUS_FAILED_PRECONDITION, "None of the instances can start elsewhere");
}

int take_over(struct rpc_call *call, const Covey__Internal__V1__TakeOverRequest *request,
              Covey__V1__Operation **response, struct error *err, void *ud)
{
    if (request->leader != daemon_id(the_daemon) || request->term != daemon_term(the_daemon)) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "The leader has changed since this member was watched");
    }
    const bool is_online = request->n_lost_instances > 0;
    if (!is_online &&
        (request->gone ? attach_member_ready(request->member) : member_online(the_daemon, request->member))) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "The member has come back online");
    }
    const struct op_spec spec = {.kind = &failover_kind,
                                 .member = request->member,
                                 .metadata_json = is_online ? SOURCE_ONLINE_METADATA : NULL,
                                 .request = &request->base,
                                 .prepare = is_online ? check_lost_instances : check_failover,
                                 .ud = (void *)(uintptr_t)request};
    return op_create(call, &spec, response, err);
}

/* ---- for a move from an offline member ---- */

struct fence {
    const char *operation;
    uint64_t member; /* 0 lifts the bar */
};

static int write_fence(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct fence *fence = ud;
    return lease_bar(sql, fence->operation, fence->member, err);
}

static int set_fence(struct op *op, uint64_t member, struct error *err)
{
    char id[37];
    uuid_new(id); /* every run performs the step again */
    return op_write(op, arena_printf(op_arena(op), "fence-%s", id), write_fence, &(struct fence){op_uuid(op), member},
                    NULL, err);
}

static int fence_for_move(struct op *op, uint64_t member, struct error *err)
{
    if (member == 0) {
        return set_fence(op, 0, err);
    }
    if (member_online(the_daemon, member)) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "The member has come back online");
    }
    if (set_fence(op, member, err) != STATUS_OK || lease_await_end(member, false, err) != STATUS_OK ||
        shared_fence(member, false, op_arena(op), err) != STATUS_OK) {
        return (int)err->code; /* the bar ends with the operation */
    }
    return set_fence(op, 0, err);
}

/* ---- before a member is removed by force ---- */

struct left {
    uint64_t member;
    int64_t count, shared, pools; /* `pools` counts shared pools */
};

static int count_left(struct sql *sql, void *ud, struct error *err)
{
    struct left *in = ud;
    in->count = 0;
    if (shared_count(sql, in->member, true, &in->shared, err) != STATUS_OK ||
        sql_get_int(sql, &in->pools, err,
                    "SELECT count(*) FROM storage_pools_nodes n JOIN storage_pools o ON o.id = n.storage_pool_id"
                    " WHERE n.node_id = ?1 AND o.state = " SQL_PHASED_CREATED " AND o." POOL_REMOTE,
                    "i", (int64_t)in->member) != STATUS_OK) {
        return (int)err->code;
    }
    return sql_get_int(sql, &in->count, err, "SELECT count(*) FROM instances i WHERE" TO_BE_TAKEN, "ii",
                       (int64_t)in->member, (int64_t) true);
}

bool failover_member_answers(uint64_t member, struct arena *arena)
{
    Covey__Internal__V1__ListInstancesRequest request = COVEY__INTERNAL__V1__LIST_INSTANCES_REQUEST__INIT;
    return attach_member_ready(member) &&
           agent_list_instances(to_agent(member, arena, ANSWER_MS), &request, NULL, ERROR_IGNORED) == STATUS_OK;
}

static int read_holdings(struct sql *sql, void *ud, struct error *err)
{
    return holdings_read(sql, ud, err);
}

/* After the failover of a removal, which has failed with `why`. An instance is deleted with the member only if it wants
 * no replicas and has no complete one. */
static int check_replicas_unneeded(uint64_t member, const struct error *why, struct error *err)
{
    AUTO(arena_clear) struct arena arena;
    struct holdings holdings = {.arena = &arena, .member = member};
    const struct holding *first = NULL;
    size_t count = 0;
    arena_init(&arena);
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_holdings, &holdings, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = holdings.count; i-- > 0;) {
        if (holdings.items[i].pool == NULL && holdings.items[i].fate != HOLDING_DELETED) {
            first = &holdings.items[i];
            count++;
        }
    }
    if (first == NULL) {
        return STATUS_OK;
    }
    const bool is_explained = first->fate == HOLDING_BLOCKS || why->code == STATUS_OK;
    return error_set(err, STATUS_FAILED_PRECONDITION,
                     "%zu instances of the member have replicas elsewhere that cannot start yet%s%s. %s", count,
                     is_explained ? "" : ": ", is_explained ? "" : why->text,
                     first->advice != NULL ? first->advice->text : "");
}

int replicas_secure(struct daemon *daemon, uint64_t member, bool force, struct error *err)
{
    struct left left = {.member = member};
    struct arena arena;
    struct error why = ERROR_INIT;
    Covey__Internal__V1__TakeOverRequest request = COVEY__INTERNAL__V1__TAKE_OVER_REQUEST__INIT;
    if (!force) {
        return STATUS_OK; /* without force, only a member without instances can be removed */
    }
    if (daemon_read(daemon, DB_LINEARIZABLE, count_left, &left, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (left.count + left.shared + left.pools == 0) {
        return STATUS_OK;
    }
    arena_init(&arena);
    if (failover_member_answers(member, &arena)) { /* a live member is removed together with its instances */
        arena_clear(&arena);
        if (left.shared > 0 && (remote_volumes_hand_on(member, err) != STATUS_OK ||
                                daemon_read(daemon, DB_LINEARIZABLE, count_left, &left, NULL, err) != STATUS_OK)) {
            return (int)err->code;
        }
        return left.shared == 0
                   ? STATUS_OK
                   : error_set(err, STATUS_FAILED_PRECONDITION,
                               "The member is still reachable, and %" PRId64 " of its instances are in remote "
                               "storage pools: evacuate it first, or delete them",
                               left.shared);
    }
    request.leader = daemon_id(daemon);
    request.term = daemon_term(daemon);
    request.member = member;
    request.gone = true;
    request.only_bar = left.count + left.shared == 0; /* others adopt the volumes that it still had to remove */
    const struct self_request asked = {.service = "covey.internal.v1.Replicas",
                                       .method = "TakeOver",
                                       .request = &request.base,
                                       .key =
                                           arena_printf(&arena, "removal %" PRIu64 " %" PRId64, member, time_unix_ns()),
                                       .wait_ms = TAKEN_MS};
    self_request_send(&asked, &arena, &why);
    arena_clear(&arena);
    const int status = daemon_read(daemon, DB_LINEARIZABLE, count_left, &left, NULL, err);
    if (status != STATUS_OK || left.count + left.shared == 0) {
        if (why.code != STATUS_OK) {
            log_warn("replicas.secure", "member=%" PRIu64 " error=\"%s\"", member, why.text);
        }
        return status;
    }
    if (left.shared > 0) {
        error_set(err, STATUS_FAILED_PRECONDITION,
                  "The member's instances and volumes in remote storage pools cannot be taken over yet: %s. If Ceph "
                  "does not serve, repair it first; a host can join for that",
                  why.text);
        return error_advise(err, REMEDY(CEPH_STATUS), ". For the Ceph that covey has set up, {} names the steps");
    }
    return check_replicas_unneeded(member, &why, err);
}

void failover_register(void)
{
    op_register(&failover_kind);
    instance_moves_fenced_by(fence_for_move);
    data_loss_register();
}
