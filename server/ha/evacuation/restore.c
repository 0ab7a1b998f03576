/* Restoring a member: what stayed starts again, what was moved away comes home. */
#include "server/services/instances/move/relocate.h"
#include "parallel.h"
#include "plan.h"
#include "server/cluster/members.h"
#include "sharing.h"
#include "stop_order.h"
#include "unattended.h"

int held_may_restart(struct transfer *transfer, struct held *held, const struct placement_assumptions *assumed, bool *may, struct error *err)
{
    struct sharing sharing = {.to = transfer->member, .assumed = assumed};
    if (held_find_obstacle(held, &sharing, err) != STATUS_OK) {
        return (int)err->code;
    }
    *may = sharing.obstacle == NULL;
    Outcome *entry = outcomes_entry(&transfer->outcomes, held->instance);
    entry->was_running = true;
    if (!*may || transfer->postponed) { /* otherwise the reason why an evacuation has failed stays */
        outcomes_explain(&transfer->outcomes, held->instance, *may ? "" : sharing.obstacle);
    }
    transfer->postponed |= !*may;
    return STATUS_OK;
}

static int restart_one(struct transfer *transfer, const struct instance_name *name, struct error *err)
{
    struct held held;
    int status = held_take(transfer, name, &held, err);
    if (status == STATUS_OK && op_taken_up(transfer->op) && transfer->again && !held_rests(&held)) { /* the former leader may just have started it */
        stop_order_note_up(&held);
    }
    const bool autostarts = status == STATUS_OK && transfer->cause == TRANSFER_AFTER_SHUTDOWN && /* its member starts it, as after any boot */
                            !str_eq(settings_get(&held.instance->own.config, EVACUATION_ORIGIN), transfer->name);
    if (status == STATUS_OK && held.instance->member == transfer->member && !autostarts) {
        bool unknown = instance_live_status(held.instance, held.spec, &held.arena) == CODE_ERROR; /* then its daemon needs the mark: it starts it */
        bool starts = false;
        status = held_rests(&held) ? held_may_restart(transfer, &held, NULL, &starts, err) : STATUS_OK;
        status = status == STATUS_OK && starts ? held_start(transfer, &held, err) : status;
        if (status == STATUS_OK && !unknown && str_eq(settings_get(&held.instance->own.config, EVACUATION_ORIGIN), transfer->name)) { /* it came home in an earlier run, or by hand */
            status = held_forget_origin(transfer, &held, err);
        }
    }
    held_release(&held);
    return status == STATUS_NOT_FOUND ? STATUS_OK : status;
}

int restart_stopped(struct transfer *transfer, bool all, struct error *err)
{
    struct instance_name *list = NULL;
    size_t count = 0;
    int status = transfer_list(transfer, false, &list, &count, err);
    for (size_t i = 0; i < count && (status == STATUS_OK || (all && member_online(the_daemon, transfer->member) && daemon_leads(the_daemon))); i++) {
        status = restart_one(transfer, &list[i], err);
        if (status != STATUS_OK && all) {
            log_warn("evacuation.restart", "instance=%s project=%s error=\"%s\"", list[i].name, list[i].project, err->text);
        }
    }
    return status;
}

struct homecoming {
    struct transfer *transfer;
    struct relocation relocation;
    struct error why; /* it stays away; code 0: it comes */
};

static int read_homecoming(struct sql *sql, void *ud, struct error *err)
{
    struct homecoming *in = ud;
    const struct placement_query *query = &in->relocation.query;
    int status = relocation_decide(sql, &in->relocation, query->assumed == NULL ? op_uuid(in->transfer->op) : NULL, err);
    if (status != STATUS_OK) {
        return status;
    }
    const struct placement_member *home = placement_member_of(query, query->target);
    if (home == NULL) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "The cluster member has been removed");
    }
    struct sharing sharing = {.to = home->id};
    if (sharing_find_obstacle(sql, in->relocation.instance, &sharing, in->relocation.arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (sharing.obstacle != NULL) {
        error_set(&in->why, STATUS_FAILED_PRECONDITION, "%s", sharing.obstacle);
    } else if (!home->project_may) {
        error_set(&in->why, STATUS_PERMISSION_DENIED, "Project isn't allowed to use this cluster member: \"%s\"", home->name);
    } else if (placement_check_rules(home, &in->why) == STATUS_OK && home->name_taken) {
        error_set(&in->why, STATUS_FAILED_PRECONDITION, "%s has an instance of the same name in the same network", home->name);
    }
    return STATUS_OK;
}

static int write_homecoming(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct homecoming *in = ud;
    int status = read_homecoming(sql, ud, err);
    return status == STATUS_OK && in->why.code != STATUS_OK ? placement_forget(sql, in->relocation.instance->id, op_uuid(in->transfer->op), err) : status;
}

/* Another instance may have taken its place, and a strict rule keeps the two apart: then it belongs where it is from now on. */
int held_may_return(struct transfer *transfer, struct held *held, struct placement_assumptions *assumed, bool *may, struct error *err)
{
    struct homecoming in = {.transfer = transfer,
                            .relocation = {.instance = held->instance, .arena = &held->arena},
                            .why = ERROR_INIT};
    in.relocation.query.reason = REASON_RESTORATION;
    in.relocation.query.target = in.relocation.query.home = transfer->member;
    in.relocation.query.group = settings_get(&held->instance->own.config, "volatile.cluster.group");
    in.relocation.query.assumed = assumed;
    online_members(&in.relocation.query.online, &held->arena);
    int status = assumed != NULL ? daemon_read(the_daemon, DB_LINEARIZABLE, read_homecoming, &in, NULL, err)
                                 : daemon_write(the_daemon, NULL, write_homecoming, &in, NULL, NULL, NULL, err);
    *may = status == STATUS_OK && in.why.code == STATUS_OK;
    if (status != STATUS_OK || *may) {
        return status;
    }
    outcomes_explain(&transfer->outcomes, held->instance, in.why.text);
    outcomes_entry(&transfer->outcomes, held->instance)->was_running = held_ran(transfer, held);
    if (assumed != NULL) {
        return STATUS_OK;
    }
    log_warn("evacuation.stays", "instance=%s project=%s why=\"%s\"", held->instance->name, held->instance->project, in.why.text);
    return held_forget_origin(transfer, held, err);
}

/* An instance that cannot be moved runs again where it is. */
static int move_home(struct transfer *transfer, struct held *held, struct error *err)
{
    const int status = held_move(transfer, held, transfer->member, err);
    if (status != STATUS_OK && status != STATUS_NOT_FOUND && held->ran && !transfer_continues(err)) {
        struct error ignored = ERROR_INIT; /* the outcome names it */
        held_start(transfer, held, &ignored);
    }
    return status;
}

static int bring_home(struct transfer *transfer, const struct instance_name *name, struct error *err)
{
    struct held held;
    bool comes = false;
    int status = held_take(transfer, name, &held, err);
    if (status == STATUS_OK && held.instance->member != transfer->member) {
        status = held_may_return(transfer, &held, NULL, &comes, err);
    }
    if (status == STATUS_OK && comes) {
        transfer_progress(transfer, "Migrating", held.instance, "from", held.instance->member_name);
        status = instance_reachable(held.instance, err);
        status = status == STATUS_OK ? held_plan_stop(transfer, &held, false, err) : status;
        status = status == STATUS_OK ? move_home(transfer, &held, err) : status;
        status = status == STATUS_OK && held.ran ? held_start(transfer, &held, err) : status;
        status = status == STATUS_OK ? held_forget_origin(transfer, &held, err) : status;
    }
    held_release(&held);
    return status == STATUS_NOT_FOUND ? STATUS_OK : status;
}

static int write_forget_all(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct transfer *transfer = ud;
    return sql_exec(sql, err, "DELETE FROM instances_config WHERE key = '" EVACUATION_ORIGIN "' AND value = (SELECT name FROM nodes WHERE id = ?1)", "i",
        (int64_t)transfer->member);
}

int restore_run(struct op *op, struct error *err)
{
    struct transfer transfer;
    struct instance_name *list = NULL;
    size_t count = 0;
    int status = transfer_open(op, &transfer, err);
    status = status == STATUS_OK ? transfer_begin(&transfer, MEMBER_CREATED, err) : status;
    if (status != STATUS_OK) {
        return status;
    }
    if (str_eq(transfer.mode, "skip")) { /* a later evacuation sets fresh marks */
        status = transfer_plan(&transfer, MEMBER_CREATED, err); /* it lists what is left undone */
        status = status == STATUS_OK ? daemon_write(the_daemon, NULL, write_forget_all, &transfer, NULL, NULL, NULL, err) : status;
    } else {
        status = outcomes_recover(&transfer.outcomes, op, "", err);
        status = status == STATUS_OK && transfer.cause == TRANSFER_AFTER_SHUTDOWN ? unattended_await_holders(&transfer, err) : status;
        status = status == STATUS_OK ? restart_stopped(&transfer, false, err) : status;
        status = status == STATUS_OK ? transfer_list(&transfer, true, &list, &count, err) : status;
        status = status == STATUS_OK ? transfer_each(&transfer, list, count, bring_home, err) : status;
        status = status == STATUS_OK && transfer.postponed ? restart_stopped(&transfer, false, err) : status;
        status = status == STATUS_OK && transfer.cause == TRANSFER_AFTER_SHUTDOWN ? unattended_finish(&transfer, err) : status;
        if (status != STATUS_OK && !transfer_continues(err)) {
            struct error ignored = ERROR_INIT; /* the operation reports its first failure */
            transfer_list_undone(&transfer, &ignored);
        }
    }
    if (status != STATUS_OK) {
        return transfer_end(&transfer, transfer_undo(&transfer, MEMBER_EVACUATED, err), err);
    }
    transfer_event(&transfer, "cluster-member-restored");
    return transfer_end(&transfer, STATUS_OK, err);
}
