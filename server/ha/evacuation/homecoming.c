/* See homecoming.h. */
#include "homecoming.h"

#include "departure.h"
#include "server/cluster/failover_mark.h"
#include "server/cluster/members.h"
#include "server/services/instances/relocation/stop_order.h"
#include "server/services/instances/run/due_start.h"
#include "server/services/volumes/devices.h"
#include "sharing.h"

/* ---- the member ---- */

int homecoming_is_due(struct sql *sql, uint64_t member, bool *due, struct error *err)
{
    bool marked = false, failed_over = false;
    int64_t away = 0;
    if (member_has_shutdown_mark(sql, member, &marked, err) != STATUS_OK ||
        member_has_failover_mark(sql, member, &failed_over, err) != STATUS_OK ||
        sql_get_int(sql, &away, err,
                    "SELECT count(*) FROM instances_config WHERE key = '" EVACUATION_ORIGIN "'"
                    " AND value = (SELECT name FROM nodes WHERE id = ?1)",
                    "i", (int64_t)member) != STATUS_OK) {
        return (int)err->code;
    }
    *due = marked || failed_over || away > 0;
    return STATUS_OK;
}

/* An operation with metadata has changed the member's state already. */
static int write_in_service(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    int64_t in_service = 0;
    const int status = sql_get_int(sql, &in_service, err,
                                   "SELECT count(*) FROM operations o JOIN nodes n ON n.id = o.node_id"
                                   " WHERE o.uuid = ?1 AND o.metadata = '' AND n.state = ?2",
                                   "si", op_uuid(ud), (int64_t)MEMBER_CREATED);
    buf_puts(result, in_service > 0 ? "1" : "0");
    return status;
}

int homecoming_note_state(struct op *op, enum member_state *state, struct error *err)
{
    struct buf stored = {0};
    const int status = op_write(op, "in-service", write_in_service, op, &stored, err);
    *state = stored.len > 0 && stored.data[0] == '1' ? MEMBER_CREATED : MEMBER_EVACUATED;
    buf_free(&stored);
    return status;
}

/* ---- instances that have stayed ---- */

int held_may_restart(struct transfer *transfer, struct held *held, const struct placement_assumptions *assumed,
                     bool *may, struct error *err)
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

static int name_instance(const struct held *held, struct error *err)
{
    return error_prefix(err, "Failed to restore instance \"%s\" in project \"%s\"", held->instance->name,
                        held->instance->project);
}

/* After a boot, a start that waits for a pool or device is left to the reconciler, and leaves no restore to repeat. */
static int start_stayed(const struct transfer *transfer, struct held *held, struct error *err)
{
    const int status = held_start(held, err);
    if (status == STATUS_FAILED_PRECONDITION && transfer->cause == TRANSFER_AFTER_SHUTDOWN &&
        due_start_is_recorded(held->id)) {
        *err = (struct error)ERROR_INIT;
        return STATUS_OK;
    }
    return status;
}

static int restart_one(struct transfer *transfer, struct held *held, struct error *err)
{
    const bool marked = str_eq(settings_get(&held->instance->own.config, EVACUATION_ORIGIN), transfer->name);
    bool starts = false;
    if (held->instance->member != transfer->member ||
        (transfer->persists && !member_online(the_daemon, transfer->member))) {
        return STATUS_OK;
    }
    const int64_t code = held_status(held);
    if (op_taken_up(transfer->op) && code_alive(code)) { /* the former leader may just have started it */
        stop_order_note_up(held);
    }
    if (transfer->cause == TRANSFER_AFTER_SHUTDOWN && !marked) {
        return STATUS_OK; /* its member starts it, as after any boot */
    }
    if (code == CODE_STOPPED && power_should_run(held->instance->power.state) &&
        (held_may_restart(transfer, held, NULL, &starts, err) != STATUS_OK ||
         (starts ? start_stayed(transfer, held, err) : due_start_cancel(held->id, err)) != STATUS_OK)) {
        held->home = transfer->member;
        held_mark_home(held, ERROR_IGNORED); /* without the mark, the restore cannot be repeated, but a start can */
        return name_instance(held, err);
    }
    /* A daemon that does not answer needs the mark to start the instance when it returns. */
    return marked && code != CODE_ERROR ? held_forget_home(held, err) : STATUS_OK;
}

static bool is_left_stopped(const struct transfer *transfer, const struct instance *instance)
{
    return str_eq(settings_get(&instance->own.config, EVACUATION_ORIGIN), transfer->name) ||
           (transfer->cause != TRANSFER_AFTER_SHUTDOWN && !transfer->undoes &&
            power_should_run(instance->power.state) &&
            !code_alive(instance_status(the_daemon, instance->member, instance->project, instance->name, NULL)));
}

static enum busy_action postpone_if_stopped(const struct transfer *transfer, const struct instance *instance)
{
    return is_left_stopped(transfer, instance) ? BUSY_POSTPONE : BUSY_SKIP;
}

static enum busy_action wait_if_stopped(const struct transfer *transfer, const struct instance *instance)
{
    return is_left_stopped(transfer, instance) ? BUSY_WAIT : BUSY_SKIP;
}

/* A promotion may have taken a shared volume away. It comes back with the promoted instance. */
static int restart_if_complete(struct transfer *transfer, struct held *held, struct error *err)
{
    const struct device_set *devices = &held->instance->expanded.devices;
    size_t attached = 0;
    for (size_t i = 0; i < devices->count; i++) {
        attached += volume_of_device(&devices->items[i], &held->arena) != NULL;
    }
    if (attached > held->spec->n_volumes) {
        transfer->postponed = true;
        return STATUS_OK;
    }
    return restart_one(transfer, held, err);
}

int homecoming_restart(struct transfer *transfer, struct error *err)
{
    int64_t *list = NULL;
    size_t count = 0;
    if (transfer_list(transfer, false, &list, &count, err) != STATUS_OK) {
        return (int)err->code;
    }
    /* In a restore's first call, a busy instance must not hold up those that return. */
    const bool is_last = transfer->postponed || transfer->undoes;
    transfer->if_busy = is_last ? wait_if_stopped : postpone_if_stopped;
    const int status = transfer_each(transfer, list, count, is_last ? restart_one : restart_if_complete, err);
    transfer->if_busy = NULL;
    return status;
}

static int write_released(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct transfer *transfer = ud;
    for (size_t i = 0; i < transfer->failures.count; i++) {
        if (sql_exec(sql, err,
                     "DELETE FROM instances_config WHERE instance_id = ?1 AND key = '" EVACUATION_ORIGIN "'"
                     " AND value = (SELECT name FROM nodes WHERE id = ?2)"
                     " AND (SELECT node_id FROM instances WHERE id = ?1) = ?2",
                     "ii", transfer->failures.instances[i], (int64_t)transfer->member) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

int homecoming_release_failed(struct transfer *transfer, struct error *err)
{
    return daemon_write(the_daemon, NULL, write_released, transfer, NULL, NULL, NULL, err);
}

/* ---- instances that are away ---- */

struct homecoming {
    struct transfer *transfer;
    struct target_choice choice;
    struct error why; /* the instance stays away; STATUS_OK if it returns */
    bool starts;
    bool is_postponed; /* the host lacks something for now, so the instance keeps its mark for the next restore */
};

static int read_homecoming(struct sql *sql, void *ud, struct error *err)
{
    struct homecoming *in = ud;
    const struct placement_query *query = &in->choice.query;
    int status = target_choice_decide(sql, &in->choice, query->assumed == NULL ? op_uuid(in->transfer->op) : NULL, err);
    if (status != STATUS_OK) {
        return status;
    }
    const struct placement_member *home = placement_member_of(query, query->target);
    if (home == NULL) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "The cluster member has been removed");
    }
    struct sharing sharing = {.to = home->id};
    if (sharing_find_obstacle(sql, in->choice.instance, &sharing, in->choice.arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (sharing.obstacle != NULL) {
        error_set(&in->why, STATUS_FAILED_PRECONDITION, "%s", sharing.obstacle);
    } else if (!home->project_may) {
        error_because(&in->why, CAUSE_RESTRICTED, STATUS_PERMISSION_DENIED,
                      "Project isn't allowed to use this cluster member: \"%s\"", home->name);
    } else if (placement_check_rules(home, &in->why) == STATUS_OK && home->name_taken) {
        error_set(&in->why, STATUS_FAILED_PRECONDITION, "%s has an instance of the same name in the same network",
                  home->name);
    }
    in->is_postponed = in->why.code == STATUS_OK && home->fit.answer == FIT_NO && home->fit.need != NULL &&
                       (in->starts || home->fit.cause != FIT_SOURCE);
    if (in->is_postponed) {
        error_set(&in->why, STATUS_FAILED_PRECONDITION, "it cannot run on %s: %s", home->name,
                  fit_explain(&home->fit, in->choice.arena));
    }
    return STATUS_OK;
}

static int write_homecoming(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct homecoming *in = ud;
    if (read_homecoming(sql, ud, err) != STATUS_OK) {
        return (int)err->code;
    }
    return in->why.code != STATUS_OK ? placement_forget(sql, in->choice.instance->id, op_uuid(in->transfer->op), err)
                                     : STATUS_OK;
}

static int decide_homecoming(struct homecoming *in, struct error *err)
{
    return in->choice.query.assumed != NULL
               ? daemon_read(the_daemon, DB_LINEARIZABLE, read_homecoming, in, NULL, err)
               : daemon_write(the_daemon, NULL, write_homecoming, in, NULL, NULL, NULL, err);
}

/* An instance that may not return, as after another one has taken its place, belongs where it is from now on. */
int held_may_return(struct transfer *transfer, struct held *held, struct placement_assumptions *assumed, bool *may,
                    struct error *err)
{
    struct homecoming in = {
        .transfer = transfer, .choice = {.instance = held->instance, .arena = &held->arena}, .why = ERROR_INIT};
    in.starts = held_ran(transfer, held);
    in.choice.query.reason = REASON_RESTORATION;
    in.choice.query.target = in.choice.query.home = transfer->member;
    in.choice.query.group = settings_get(&held->instance->own.config, "volatile.cluster.group");
    in.choice.query.assumed = assumed;
    online_members(&in.choice.query.online, &held->arena);
    target_choice_measure(&in.choice);
    int status = decide_homecoming(&in, err);
    if (status == STATUS_OK && in.choice.awaits_facts) {
        placement_refresh(&in.choice.query, &held->arena);
        in.why = (struct error)ERROR_INIT;
        status = decide_homecoming(&in, err);
    }
    *may = status == STATUS_OK && in.why.code == STATUS_OK;
    if (status != STATUS_OK || *may) {
        return status;
    }
    outcomes_explain(&transfer->outcomes, held->instance, in.why.text);
    outcomes_entry(&transfer->outcomes, held->instance)->was_running = in.starts;
    if (assumed != NULL) {
        return STATUS_OK;
    }
    if (in.is_postponed) {
        *err = in.why;
        return (int)err->code;
    }
    log_warn("evacuation.stays", "instance=%s project=%s why=\"%s\"", held->instance->name, held->instance->project,
             in.why.text);
    return held_forget_home(held, err);
}

static int confirm_home(struct relocation *relocation, struct error *err)
{
    struct held *held = relocation->held;
    bool returns = false;
    if (held_may_return(held->ud, held, NULL, &returns, err) != STATUS_OK) {
        return (int)err->code;
    }
    relocation->state.no_target = !returns;
    if (!returns) {
        return STATUS_OK;
    }
    held_show_progress(held, "Migrating", "from", held->instance->member_name);
    return instance_reachable(held->instance, err);
}

/* The instance ran until its move, and its home may be unable to start any. It keeps its mark for the next restore.
 * `err` has the failure of the start, and is replaced only if the operation runs again. */
static void leave_again(struct transfer *transfer, struct held *held, struct error *err)
{
    struct error why = ERROR_INIT;
    if (departure_move(transfer, held, &transfer->member, 1, &why) == RELOCATION_RESUMES) {
        *err = why;
        return;
    }
    transfer_explain_failure(transfer, held,
                             arena_printf(&held->arena, "the start failed on %s: %s", transfer->name, err->text));
}

static int (*reclaim)(struct held *held, struct error *err);

void homecoming_reclaims_with(int (*step)(struct held *held, struct error *err))
{
    reclaim = step;
}

int homecoming_run(struct transfer *transfer, struct held *held, struct error *err)
{
    if (held->instance->member == transfer->member) {
        return STATUS_OK;
    }
    if (reclaim(held, err) != STATUS_OK) {
        return name_instance(held, err);
    }
    if (held->instance->member == transfer->member) {
        outcomes_entry(&transfer->outcomes, held->instance)->was_running = held_rests(held);
        return !held_rests(held) || held_start(held, err) == STATUS_OK ? STATUS_OK : name_instance(held, err);
    }
    struct relocation relocation = {.held = held,
                                    .to = {.member = transfer->member, .restored = true},
                                    .state = {.starts = held_ran(transfer, held)},
                                    .choose = confirm_home};
    const bool was_alive = code_alive(held_status(held));
    outcomes_entry(&transfer->outcomes, held->instance)->was_running = relocation.state.starts;
    const enum relocation_result result = transfer_relocate(transfer, &relocation, err);
    if (result == RELOCATION_MOVED) {
        return held_forget_home(held, err);
    }
    if (result == RELOCATION_STAYED && op_taken_up(transfer->op) && held->instance->member_state == MEMBER_CREATED &&
        held_rests(held)) {
        return held_start(held, err); /* an earlier leader has stopped it */
    }
    if (result != RELOCATION_FAILED) {
        return relocation_status(result, err);
    }
    if (relocation.state.place == PLACE_TARGET && was_alive && held_rests(held)) {
        leave_again(transfer, held, err);
    }
    /* As homecoming_release_failed() does, but at once, because a new leader would not know of this failure. */
    if (held->instance->member == transfer->member && transfer->cause == TRANSFER_REQUESTED &&
        relocation_target_is_lost(transfer->member)) {
        held_forget_home(held, ERROR_IGNORED);
    }
    return name_instance(held, err);
}
