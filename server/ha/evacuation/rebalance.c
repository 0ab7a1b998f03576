/* Rebalances the cluster by making the moves of a plan one after another. A new leader first completes the interrupted
 * move, which it finds in the stored decisions, and then plans again. Thread: the operation's worker. */
#include "fleet.h"
#include "server/cluster/members.h"
#include "server/services/instances/move/relocate.h"
#include "sharing.h"
#include <string.h>

struct interrupted_move {
    struct instance_name name;
    uint64_t target;
};

struct interrupted_moves {
    const char *operation;
    struct arena *arena;
    struct interrupted_move *items;
    size_t count;
};

static int read_interrupted(struct sql *sql, void *ud, struct error *err)
{
    struct interrupted_moves *in = ud;
    in->items = NULL;
    in->count = 0;
    struct sql_stmt *s = sql_query(sql,
                                   "SELECT p.name, i.name, d.node_id FROM instances_placements d"
                                   " JOIN instances i ON i.id = d.instance_id JOIN projects p ON p.id = i.project_id"
                                   " WHERE d.operation = ?1 AND d.operation <> '' ORDER BY i.id",
                                   "s", in->operation);
    while (sql_next(s)) {
        in->items = arena_grow(in->arena, in->items, in->count, sizeof *in->items);
        in->items[in->count++] = (struct interrupted_move){
            .name = {arena_strdup(in->arena, sql_text(s, 0)), arena_strdup(in->arena, sql_text(s, 1))},
            .target = (uint64_t)sql_int(s, 2)};
    }
    return sql_done(s, err);
}

struct move_decision {
    struct relocation relocation;
    const char *operation;
};

static int write_choice(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    struct move_decision *in = ud;
    return relocation_decide(sql, &in->relocation, in->operation, err);
}

static int write_forget(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct move_decision *in = ud;
    return placement_forget(sql, in->relocation.instance->id, in->operation, err);
}

/* Stores the decision if the target may still take the instance and the user's scriptlet names no other member. */
static int confirm_target(struct transfer *transfer, struct held *held, uint64_t target, struct move_decision *out,
                          struct error *err)
{
    struct placement_query *query = &out->relocation.query;
    *out = (struct move_decision){.relocation = {.instance = held->instance, .arena = &held->arena},
                                  .operation = op_uuid(transfer->op)};
    query->reason = REASON_REBALANCE;
    query->group = settings_get(&held->instance->own.config, "volatile.cluster.group");
    online_members(&query->online, &held->arena);
    int status = relocation_consult(&out->relocation, NULL, err);
    if (status == STATUS_OK && query->named != 0 && query->named != target) {
        status = error_set(err, STATUS_FAILED_PRECONDITION, "The placement scriptlet chose another cluster member");
    }
    if (status != STATUS_OK) {
        return status;
    }
    query->named = target;
    return daemon_write(the_daemon, NULL, write_choice, out, NULL, NULL, NULL, err);
}

/* Moves the instance if the target is confirmed. held->ran says whether the move has stopped it. */
static int stop_and_move(struct transfer *transfer, struct held *held, uint64_t target, bool *moved, struct error *err)
{
    struct move_decision choice;
    struct sharing sharing = {.to = target};
    if (held_find_obstacle(held, &sharing, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (sharing.obstacle != NULL) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "%s", sharing.obstacle);
    }
    int status = confirm_target(transfer, held, target, &choice, err);
    if (status != STATUS_OK) {
        return status;
    }
    if (choice.relocation.query.member == 0) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "The planned member cannot take it: %s",
                         placement_refusal(&choice.relocation.query, target, &held->arena));
    }
    const char *name = placement_member_of(&choice.relocation.query, target)->name;
    if (held_plan_stop(transfer, held, false, err) != STATUS_OK) {
        return (int)err->code;
    }
    held->ran = held->ran || (transfer->again && held_rests(held)); /* an earlier leader has stopped it */
    transfer_progress(transfer, "Migrating", held->instance, "to", name);
    status = held_move(transfer, held, target, err);
    *moved = status == STATUS_OK;
    return status;
}

/* Stops, moves and starts the instance. If the move fails or is no longer confirmed, the instance is started again
 * where it is, even if an earlier leader stopped it. */
static int relocate_instance(struct transfer *transfer, struct held *held, uint64_t target, bool *moved,
                             struct error *err)
{
    const bool rested = transfer->again && held_rests(held);
    struct move_decision undo = {.relocation = {.instance = held->instance}, .operation = op_uuid(transfer->op)};
    int status = held->instance->member != target ? stop_and_move(transfer, held, target, moved, err) : STATUS_OK;
    if (status != STATUS_OK && transfer_continues(err)) {
        return status;
    }
    struct error start = ERROR_INIT;
    if ((held->ran || (rested && !held->stop_due)) && held_start(transfer, held, &start) != STATUS_OK &&
        (status == STATUS_OK || transfer_continues(&start))) {
        *err = start;
        status = (int)start.code;
    }
    /* Delete the decision only after the start, because the next leader finds the instance through it. */
    if (!*moved && !transfer_continues(&start)) {
        daemon_write(the_daemon, NULL, write_forget, &undo, NULL, NULL, NULL, ERROR_IGNORED);
    }
    return status;
}

/* Moves the instance if it is still on `from` (0: any member), and sets *moved. An instance that cannot be moved is
 * skipped; only errors after which the next run continues are returned. */
static int move_one(struct transfer *transfer, const struct instance_name *name, uint64_t from, uint64_t target,
                    bool *moved, struct error *err)
{
    struct held held;
    *moved = false;
    int status = held_take(transfer, name, &held, err);
    if (status == STATUS_OK && (from == 0 || held.instance->member == from)) {
        Outcome *entry = outcomes_entry(&transfer->outcomes, held.instance);
        entry->was_running |= held_ran(transfer, &held);
        status = relocate_instance(transfer, &held, target, moved, err);
        if (status != STATUS_OK && str_empty(entry->why)) {
            outcomes_explain(&transfer->outcomes, held.instance, err->text);
        }
    }
    held_release(&held);
    if (status != STATUS_OK && !transfer_continues(err)) {
        log_warn("rebalance.stays", "instance=%s project=%s error=\"%s\"", name->name, name->project, err->text);
        return STATUS_OK;
    }
    return status;
}

static int finish_interrupted(struct transfer *transfer, struct error *err)
{
    struct interrupted_moves in = {.operation = op_uuid(transfer->op), .arena = op_arena(transfer->op)};
    int status = daemon_read(the_daemon, DB_LINEARIZABLE, read_interrupted, &in, NULL, err);
    transfer->again = true;
    for (size_t i = 0; i < in.count && status == STATUS_OK; i++) {
        bool moved = false;
        status = move_one(transfer, &in.items[i].name, 0, in.items[i].target, &moved, err);
    }
    transfer->again = false;
    return status;
}

/* The state of a run across plans. An instance whose move has failed is not stopped again for a later plan. */
struct rebalance_state {
    struct transfer transfer;
    struct instance_name *stayed;
    size_t stayed_count, moved;
    bool more; /* the plan reached BALANCE_MOVES_MAX */
};

static bool has_stayed(const struct rebalance_state *round, const struct instance_name *name)
{
    for (size_t i = 0; i < round->stayed_count; i++) {
        if (strcmp(round->stayed[i].name, name->name) == 0 && strcmp(round->stayed[i].project, name->project) == 0) {
            return true;
        }
    }
    return false;
}

static int execute_plan(struct rebalance_state *round, const struct fleet *fleet, struct error *err)
{
    struct arena *arena = op_arena(round->transfer.op);
    int status = STATUS_OK;
    for (size_t i = 0; i < fleet->move_count && status == STATUS_OK; i++) {
        const struct balance_move *move = &fleet->moves[i];
        const struct balance_instance *instance = &fleet->instances[move->instance];
        const struct instance_name name = {instance->project_name, instance->name};
        bool moved = false;
        if (op_cancelled(round->transfer.op)) {
            return error_set(err, STATUS_CANCELLED, "Cancelled after %zu of %zu moves", i, fleet->move_count);
        }
        if (has_stayed(round, &name)) {
            continue;
        }
        status = move_one(&round->transfer, &name, fleet->members[move->from].place.id,
                          fleet->members[move->to].place.id, &moved, err);
        if (moved) {
            round->moved++;
            crash_point("rebalance:moved");
        } else {
            round->stayed = arena_grow(arena, round->stayed, round->stayed_count, sizeof name);
            round->stayed[round->stayed_count++] =
                (struct instance_name){arena_strdup(arena, name.project), arena_strdup(arena, name.name)};
        }
    }
    return status;
}

static int plan_and_execute(struct rebalance_state *round, struct error *err)
{
    struct arena arena;
    struct fleet fleet;
    arena_init(&arena);
    int status = fleet_plan(&fleet, &arena, err);
    round->moved = 0;
    round->more = status == STATUS_OK && fleet.move_count == BALANCE_MOVES_MAX;
    if (status == STATUS_OK) {
        status = execute_plan(round, &fleet, err);
    }
    arena_clear(&arena);
    return status;
}

static int rebalance_run(struct op *op, struct error *err)
{
    struct rebalance_state round = {
        .transfer = {.op = op, .outcomes = {op_arena(op)}, .name = "", .mode = "", .progress = "rebalance_progress"}};
    if (outcomes_recover(&round.transfer.outcomes, op, "", err) != STATUS_OK ||
        finish_interrupted(&round.transfer, err) != STATUS_OK) {
        return (int)err->code;
    }
    int status = STATUS_OK;
    do {
        status = plan_and_execute(&round, err);
    } while (status == STATUS_OK && round.more && round.moved > 0);
    return transfer_end(&round.transfer, status, err);
}

static const struct op_kind rebalance_kind = {.type = KIND_REBALANCE,
                                              .description = "Rebalancing cluster",
                                              .class = OP_TASK,
                                              .may_cancel = true,
                                              .run = rebalance_run};

/* Two rebalances at once would undo each other's work. */
static int check_alone(struct sql *sql, void *ud, const char *uuid, struct error *err)
{
    int64_t others = 0;
    int status =
        sql_get_int(sql, &others, err, "SELECT count(*) FROM operations WHERE type = ?1 AND status = ?2 AND uuid <> ?3",
                    "iis", (int64_t)KIND_REBALANCE, (int64_t)OP_RUNNING, uuid);
    if (status != STATUS_OK || others == 0) {
        return status;
    }
    return error_set(err, STATUS_FAILED_PRECONDITION, "The cluster is being rebalanced already");
}

static int rebalance_cluster(struct rpc_call *call, const Covey__V1__RebalanceClusterRequest *request,
                             Covey__V1__Operation **response, struct error *err, void *ud)
{
    if (request->dry_run) {
        Covey__V1__RebalancePlan *plan = NULL;
        if (get_rebalance_plan(call, NULL, &plan, err, NULL) != STATUS_OK) {
            return (int)err->code;
        }
        return op_dry_run(&plan->base, rpc_arena(call), (ProtobufCMessage **)response, err);
    }
    const struct op_spec spec = {.kind = &rebalance_kind, .request = &request->base, .prepare = check_alone};
    return op_create(call, &spec, response, err);
}

static const struct rpc_binding bindings[] = {
    RPC_METHOD(Api_Cluster, GetRebalancePlan, get_rebalance_plan),
    RPC_METHOD(Api_Cluster, RebalanceCluster, rebalance_cluster),
};

void rebalance_bind(void)
{
    rpc_bind("covey.v1.Cluster", bindings, sizeof bindings / sizeof *bindings, NULL);
    op_register(&rebalance_kind);
}
