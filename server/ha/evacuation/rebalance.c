/* Rebalances the cluster by making the moves of a plan. A new leader first completes the interrupted moves, which it
 * finds in the stored decisions, and then plans again. */
#include "departure.h"
#include "fleet.h"
#include "rebalance_schedule.h"
#include "server/cluster/members.h"
#include "sharing.h"
#include <inttypes.h>
#include <stdcountof.h>

struct planned_move {
    uint64_t from, target; /* `from` is 0 for an interrupted move */
    bool moved;
};

struct planned_moves {
    struct op *op;
    int64_t *instances;
    struct planned_move *items;
    size_t count;
};

static void add_move(struct planned_moves *moves, int64_t instance, uint64_t from, uint64_t target)
{
    struct arena *arena = op_arena(moves->op);
    moves->instances = arena_grow(arena, moves->instances, moves->count, sizeof *moves->instances);
    moves->items = arena_grow(arena, moves->items, moves->count, sizeof *moves->items);
    moves->instances[moves->count] = instance;
    moves->items[moves->count++] = (struct planned_move){.from = from, .target = target};
}

static int read_interrupted(struct sql *sql, void *ud, struct error *err)
{
    struct planned_moves *moves = ud;
    *moves = (struct planned_moves){.op = moves->op};
    struct sql_stmt *s = sql_query(sql,
                                   "SELECT instance_id, node_id FROM instances_placements"
                                   " WHERE operation = ?1 AND operation <> '' ORDER BY instance_id",
                                   "s", op_uuid(moves->op));
    while (sql_next(s)) {
        add_move(moves, sql_int(s, 0), 0, (uint64_t)sql_int(s, 1));
    }
    return sql_done(s, err);
}

struct move_decision {
    struct target_choice choice;
    const char *operation;
};

static int write_choice(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    struct move_decision *in = ud;
    return target_choice_decide(sql, &in->choice, in->operation, err);
}

static int write_forget(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct move_decision *in = ud;
    return placement_forget(sql, in->choice.instance->id, in->operation, err);
}

/* Stores the decision if the target may still take the instance and the user's scriptlet names no other member. */
static int confirm_target(struct transfer *transfer, struct held *held, uint64_t target, struct move_decision *out,
                          struct error *err)
{
    struct placement_query *query = &out->choice.query;
    *out = (struct move_decision){.choice = {.instance = held->instance, .arena = &held->arena},
                                  .operation = op_uuid(transfer->op)};
    query->reason = REASON_REBALANCE;
    query->group = settings_get(&held->instance->own.config, "volatile.cluster.group");
    online_members(&query->online, &held->arena);
    query->insists = evacuation_insists("", &held->instance->expanded.config);
    int status = target_choice_consult(&out->choice, NULL, err);
    if (status == STATUS_OK && query->named != 0 && query->named != target) {
        status = error_set(err, STATUS_FAILED_PRECONDITION, "The placement scriptlet chose another cluster member");
    }
    if (status != STATUS_OK) {
        return status;
    }
    query->named = target;
    return daemon_write(the_daemon, NULL, write_choice, out, NULL, NULL, NULL, err);
}

static int check_move(struct relocation *relocation, struct error *err)
{
    struct held *held = relocation->held;
    const uint64_t target = relocation->to.member;
    struct move_decision decision;
    struct sharing sharing = {.to = target};
    if (held_find_obstacle(held, &sharing, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (sharing.obstacle != NULL) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "%s", sharing.obstacle);
    }
    int status = confirm_target(held->ud, held, target, &decision, err);
    if (status != STATUS_OK) {
        return status;
    }
    if (decision.choice.query.member == 0) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "The planned member cannot take it: %s",
                         placement_refusal(&decision.choice.query, target, &held->arena));
    }
    held_show_progress(held, "Migrating", "to", placement_member_of(&decision.choice.query, target)->name);
    return STATUS_OK;
}

/* An instance that cannot be moved runs again where it is, even if an earlier leader has stopped it. The other moves go
 * on, and the operation fails at its end. */
static int move_one(struct transfer *transfer, struct held *held, struct error *err)
{
    struct planned_move *move = (struct planned_move *)transfer->ud + transfer->index;
    const struct instance *instance = held->instance;
    if (move->from != 0 && (instance->member != move->from || op_cancelled(transfer->op))) {
        return STATUS_OK;
    }
    const bool ran = held_ran(transfer, held);
    struct relocation relocation = {.held = held,
                                    .to = {.member = move->target},
                                    .state = {.starts = ran || move->from == 0,
                                              .place = instance->member == move->target ? PLACE_TARGET : PLACE_SOURCE},
                                    .choose = check_move};
    outcomes_entry(&transfer->outcomes, instance)->was_running = ran;
    if (transfer_relocate(transfer, &relocation, err) == RELOCATION_RESUMES) {
        return (int)err->code;
    }
    move->moved = relocation.state.place == PLACE_TARGET;
    if (move->moved) {
        crash_point("rebalance:moved");
        return STATUS_OK;
    }
    if (relocation.state.failed == RELOCATION_CHOOSE) {
        transfer_defer(transfer); /* it may depend on a move that comes later in the start order */
    }
    /* Delete the decision only now, because the next leader finds a stopped instance through it. */
    struct move_decision undo = {.choice = {.instance = instance}, .operation = op_uuid(transfer->op)};
    return daemon_write(the_daemon, NULL, write_forget, &undo, NULL, NULL, NULL, err);
}

static int run_moves(struct transfer *transfer, const struct planned_moves *moves, struct error *err)
{
    struct error why = ERROR_INIT;
    transfer->ud = moves->items;
    if (transfer_each(transfer, moves->instances, moves->count, move_one, &why) != STATUS_OK &&
        relocation_resumes_after(&why)) {
        *err = why;
        return (int)why.code;
    }
    if (op_cancelled(transfer->op)) {
        return error_set(err, STATUS_CANCELLED, "The rebalance was cancelled");
    }
    if (why.code != STATUS_OK || transfer_check_failures(transfer, &why) != STATUS_OK) {
        log_warn("rebalance.stays", "error=\"%s\"", why.text);
    }
    return STATUS_OK;
}

static int finish_interrupted(struct transfer *transfer, struct error *err)
{
    struct planned_moves moves = {.op = transfer->op};
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_interrupted, &moves, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    return run_moves(transfer, &moves, err);
}

/* The state of a run across plans. An instance whose move has failed is not stopped again for a later plan. */
struct rebalance_state {
    struct transfer transfer;
    struct fleet_limits limits;
    int64_t *stayed;
    size_t stayed_count, moved;
    bool more; /* the plan reached BALANCE_MOVES_MAX */
};

static bool has_stayed(const struct rebalance_state *round, int64_t instance)
{
    for (size_t i = 0; i < round->stayed_count; i++) {
        if (round->stayed[i] == instance) {
            return true;
        }
    }
    return false;
}

/* The cooldown begins before the moves, so that an instance whose move fails is not chosen again by every run. */
static int write_cooldowns(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct planned_moves *moves = ud;
    const char *now = arena_printf(op_arena(moves->op), "%" PRId64, time_unix_ns() / LAST_MOVE_UNIT_NS);
    for (size_t i = 0; i < moves->count; i++) {
        if (config_put(sql, moves->instances[i], REBALANCE_LAST_MOVE_KEY, now, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

static int execute_plan(struct rebalance_state *round, const struct fleet *fleet, struct error *err)
{
    struct planned_moves moves = {.op = round->transfer.op};
    for (size_t i = 0; i < fleet->move_count; i++) {
        const struct balance_move *move = &fleet->moves[i];
        const int64_t instance = fleet->instances[move->instance].id;
        if (!has_stayed(round, instance)) {
            add_move(&moves, instance, fleet->members[move->from].place.id, fleet->members[move->to].place.id);
        }
    }
    if (round->limits.cooldown != NULL &&
        daemon_write(the_daemon, NULL, write_cooldowns, &moves, NULL, NULL, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    const int status = run_moves(&round->transfer, &moves, err);
    for (size_t i = 0; i < moves.count; i++) {
        round->moved += moves.items[i].moved;
        if (!moves.items[i].moved) {
            round->stayed = arena_grow(op_arena(moves.op), round->stayed, round->stayed_count, sizeof *round->stayed);
            round->stayed[round->stayed_count++] = moves.instances[i];
        }
    }
    return status;
}

static int plan_and_execute(struct rebalance_state *round, struct error *err)
{
    struct arena arena;
    struct fleet fleet;
    arena_init(&arena);
    int status = fleet_plan(&fleet, &round->limits, &arena, err);
    round->moved = 0;
    round->more = status == STATUS_OK && fleet.move_count == BALANCE_MOVES_MAX;
    if (status == STATUS_OK) {
        status = execute_plan(round, &fleet, err);
    }
    arena_clear(&arena);
    return status;
}

/* The outcomes are complete only once they are published. */
static int end_rebalance(struct transfer *transfer, int status, struct error *err)
{
    const Outcome *stayed = NULL;
    size_t stayed_count = 0;
    if (transfer_end(transfer, status, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < transfer->outcomes.count; i++) {
        const Outcome *one = transfer->outcomes.items[i];
        if (one->was_running && !one->running) {
            return error_set(err, STATUS_ABORTED, "Instance \"%s\" in project \"%s\" did not start again: %s",
                             one->name, one->project, one->why);
        }
        if (str_eq(one->from, one->to) && !str_empty(one->why) && stayed_count++ == 0) {
            stayed = one;
        }
    }
    if (stayed == NULL) {
        return STATUS_OK;
    }
    return error_set(err, STATUS_ABORTED,
                     "%zu of %zu planned moves were not made. Instance \"%s\" in project \"%s\": %s", stayed_count,
                     transfer->outcomes.count, stayed->name, stayed->project, stayed->why);
}

static int rebalance_run(struct op *op, struct error *err)
{
    struct rebalance_state round = {.transfer = {.op = op,
                                                 .outcomes = {op_arena(op)},
                                                 .name = "",
                                                 .mode = "",
                                                 .progress = "rebalance_progress",
                                                 .persists = true}};
    if (outcomes_recover(&round.transfer.outcomes, op, "", err) != STATUS_OK ||
        finish_interrupted(&round.transfer, err) != STATUS_OK) {
        return (int)err->code;
    }
    const Covey__V1__RebalanceClusterRequest *request = (const Covey__V1__RebalanceClusterRequest *)op_request(
        op, &covey__v1__rebalance_cluster_request__descriptor, err);
    if (request == NULL) {
        return (int)err->code;
    }
    if (request->limited && round.transfer.outcomes.count > 0) { /* an earlier leader has begun the only batch */
        return end_rebalance(&round.transfer, STATUS_OK, err);
    }
    round.limits = fleet_limits_read(request->limited, op_arena(op));
    int status = STATUS_OK;
    do {
        status = plan_and_execute(&round, err);
    } while (status == STATUS_OK && round.more && round.moved > 0 && !request->limited);
    return end_rebalance(&round.transfer, status, err);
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
        const struct fleet_limits limits = fleet_limits_read(request->limited, rpc_arena(call));
        if (fleet_show_plan(&limits, rpc_arena(call), &plan, err) != STATUS_OK) {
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
    rpc_bind("covey.v1.Cluster", bindings, countof(bindings), NULL);
    op_register(&rebalance_kind);
    rebalance_schedule_register();
}
