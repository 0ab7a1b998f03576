/* See departure.h. */
#include "departure.h"

#include "machines.h"
#include "proto/rpc/refusal.h"
#include "server/cluster/cluster.h"
#include "server/cluster/members.h"
#include "server/core/base/quota.h"
#include "server/core/operations/warn.h"
#include "server/services/backups/rehearse/rehearse.h"
#include "server/services/instances/relocation/stop_order.h"
#include "server/services/instances/run/due_start.h"
#include "server/services/instances/run/halted.h"
#include "server/services/instances/run/lost_data.h"
#include "server/services/placement/machine_hosts.h"
#include "sharing.h"
#include <unistd.h>

enum {
    TARGETS_MAX = 5, /* that may die while they take one instance */
    TARGET_POLL_MS = 200,
};

/* ---- decisions ---- */

struct choosing {
    const char *operation;
    struct target_choice *choice;
};

/* The member is evacuated, so it is no candidate itself. */
static int read_choice(struct sql *sql, void *ud, struct error *err)
{
    const struct choosing *in = ud;
    return target_choice_decide(sql, in->choice, in->operation, err);
}

static int write_choice(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    return read_choice(sql, ud, err);
}

/* Asks the scriptlet and decides, and repeats that if the member that it has named is no longer suitable. */
static int choose(struct transfer *transfer, struct target_choice *choice, struct error *err)
{
    struct choosing in = {transfer->op != NULL ? op_uuid(transfer->op) : NULL, choice};
    int status = STATUS_OK;
    unsigned tries = 0;
    do {
        if (target_choice_consult(choice, NULL, err) != STATUS_OK) {
            return (int)err->code;
        }
        status = in.operation != NULL ? daemon_write(the_daemon, NULL, write_choice, &in, NULL, NULL, NULL, err)
                                      : daemon_read(the_daemon, DB_LINEARIZABLE, read_choice, &in, NULL, err);
    } while (status == STATUS_OK && choice->unsuitable && ++tries < TARGET_CHOICE_TRIES_MAX);
    return status;
}

/* A machine that is running or has saved state goes to a member on which it can continue, if there is one. */
static int choose_for_state(struct transfer *transfer, struct target_choice *choice, struct error *err)
{
    const struct instance *instance = choice->instance;
    choice->continues =
        instance->stateful ||
        (transfer_prefers_live(transfer, instance) &&
         code_alive(instance_status(the_daemon, instance->member, instance->project, instance->name, NULL)));
    if (choice->continues &&
        (machine_hosts_refresh(choice->arena, err) != STATUS_OK || choose(transfer, choice, err) != STATUS_OK)) {
        return (int)err->code;
    }
    if (choice->continues && choice->query.member != 0) {
        return STATUS_OK;
    }
    choice->continues = false;
    return choose(transfer, choice, err);
}

/* Keeps the members that are connected to this leader, because one that has just died still counts as online.
 * Returns the number of the others. */
static size_t keep_ready(struct online_members *online)
{
    const size_t all = online->count;
    online->count = 0;
    for (size_t i = 0; i < all; i++) {
        if (attach_member_ready(online->ids[i])) {
            online->ids[online->count++] = online->ids[i];
        }
    }
    return all - online->count;
}

/* If no other member is suitable, an operation waits for those that are still looking for a new leader. */
int held_find_target(struct transfer *transfer, struct target_choice *choice, struct error *err)
{
    struct placement_query *query = &choice->query;
    int64_t until = transfer->op != NULL ? time_mono_ms() + config_int("cluster.offline_threshold") * 1000 : 0;
    query->reason = transfer->abandoned ? REASON_FAILOVER : REASON_EVACUATION;
    query->group = settings_get(&choice->instance->own.config, "volatile.cluster.group");
    query->insists = evacuation_insists(transfer->mode, &choice->instance->expanded.config);
    const enum power_state power = choice->instance->power.state;
    query->waives_sources = query->insists && !transfer->abandoned &&
                            !evacuation_starts(power_should_run(power), power, &choice->instance->expanded.config);
    for (;;) {
        online_members(&query->online, choice->arena);
        size_t away = keep_ready(&query->online);
        if (choose_for_state(transfer, choice, err) != STATUS_OK) {
            return (int)err->code;
        }
        if (choice->awaits_facts) {
            placement_refresh(query, choice->arena);
            continue;
        }
        if (query->member != 0 || away == 0 || time_mono_ms() >= until || op_cancelled(transfer->op)) {
            outcomes_explain(&transfer->outcomes, choice->instance,
                             query->member == 0 ? placement_refusals(query, choice->arena) : "");
            return STATUS_OK;
        }
        usleep(TARGET_POLL_MS * 1000);
    }
}

/* Such a copy serves nobody, so only an explicit action moves it. */
static bool held_is_lost_copy(const struct transfer *transfer, const struct held *held)
{
    return settings_get(&held->instance->own.config, QUOTA_LEFT) != NULL &&
           (str_empty(transfer->mode) || str_eq(transfer->mode, "auto"));
}

int held_way(struct transfer *transfer, struct held *held, enum evacuation_way *way, struct error *err)
{
    const char *blocking = NULL;
    const bool alone = cluster_of_one();
    struct sharing sharing = {.autostarts = true};
    struct spec bound;
    bool temporary = false;
    if (held_is_lost_copy(transfer, held)) {
        *way = EVACUATION_STOP;
        outcomes_explain(&transfer->outcomes, held->instance, "it is the copy that a failover has left behind");
        return STATUS_OK;
    }
    if (backup_rehearsal_owns(held->instance->project, &temporary, err) != STATUS_OK ||
        held_without_followers(held, &bound, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (temporary) { /* whatever the action is */
        *way = EVACUATION_FORCE_STOP;
        outcomes_explain(&transfer->outcomes, held->instance, "it is the temporary copy of a rehearsal");
        return STATUS_OK;
    }
    *way = evacuation_decide(transfer->mode, alone, &bound, transfer->remote_pools, &blocking);
    if (*way != EVACUATION_MIGRATE) {
        outcomes_explain(
            &transfer->outcomes, held->instance,
            evacuation_stay_reason(transfer->mode, alone, &held->instance->expanded, blocking, &held->arena));
        return STATUS_OK;
    }
    const int status = held_find_obstacle(held, &sharing, err);
    if (status == STATUS_OK && sharing.obstacle != NULL) {
        *way = EVACUATION_STOP;
        outcomes_explain(&transfer->outcomes, held->instance, sharing.obstacle);
    }
    return status;
}

bool held_ran(const struct transfer *transfer, struct held *held)
{
    const struct instance *instance = held->instance;
    return !instance_stays_stopped(instance) &&
           evacuation_ran(code_alive(held_status(held)) || instance_restarts_itself(instance), instance->power.state,
                          &instance->own.config, transfer->name);
}

bool held_starts(const struct held *held, bool ran)
{
    return !instance_stays_stopped(held->instance) &&
           evacuation_starts(ran, held->instance->power.state, &held->instance->expanded.config);
}

/* Only its own member may have that interface, and nobody has asked that it moves. */
static bool may_stay(const struct transfer *transfer, struct held *held)
{
    const struct spec *expanded = &held->instance->expanded;
    const struct needs needs = needs_of_devices(&expanded->devices, held->instance->type, &held->arena);
    for (size_t i = 0; i < needs.count; i++) {
        if (need_is_host_parent(&needs.items[i])) {
            return !evacuation_insists(transfer->mode, &expanded->config);
        }
    }
    return false;
}

bool held_blocks_evacuation(const struct transfer *transfer, struct held *held, const struct placement_query *query)
{
    bool any_unfit = false;
    for (size_t i = 0; i < query->count; i++) {
        any_unfit = any_unfit || query->members[i].verdict == VERDICT_UNFIT;
    }
    return query->member == 0 && any_unfit && !transfer->abandoned && held_ran(transfer, held) &&
           !may_stay(transfer, held);
}

bool held_may_be_left_stopped(const struct transfer *transfer, const struct held *held, enum evacuation_way way)
{
    return transfer->allows_stop || way == EVACUATION_FORCE_STOP || held_is_lost_copy(transfer, held) ||
           evacuation_asks_stop(transfer->mode, &held->instance->expanded.config);
}

int departure_refuse_stop(const Outcome *first, size_t count, struct error *err)
{
    error_set(err, STATUS_FAILED_PRECONDITION, "Instance \"%s\" in project \"%s\" would be left stopped: %.300s",
              first->name, first->project, first->why);
    if (count > 1) {
        error_prefix(err, "%zu running instances would not run again, the first", count);
    }
    return error_offer(err, OPTION_ALLOW_STOP,
                       "to accept that, [add {}, or ]set cluster.evacuate=stop for the instance");
}

/* ---- moving ---- */

static int choose_refuge(struct relocation *relocation, struct error *err)
{
    struct held *held = relocation->held;
    struct target_choice *choice = relocation->ud;
    if (held_find_target(held->ud, choice, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (held_blocks_evacuation(held->ud, held, &choice->query)) {
        return error_because(err, CAUSE_NO_PLACEMENT, STATUS_FAILED_PRECONDITION,
                             "Instance \"%s\" in project \"%s\" cannot move: %s", held->instance->name,
                             held->instance->project, placement_refusals(&choice->query, &held->arena));
    }
    relocation->to.member = choice->query.member;
    relocation->state.no_target = choice->query.member == 0;
    if (choice->query.member != 0) {
        held_show_progress(held, "Migrating", "to", placement_member_of(&choice->query, choice->query.member)->name);
    }
    return STATUS_OK;
}

/* On a member that has been evacuated since the switch, the instance waits for a restore. */
static int check_refuge(struct relocation *relocation, struct error *err)
{
    struct held *held = relocation->held;
    struct transfer *transfer = held->ud;
    if (held->instance->member_state == MEMBER_EVACUATED && relocation->state.activity != ACTIVITY_RUNNING) {
        relocation->state.starts = relocation->state.autostarts = false;
        outcomes_explain(&transfer->outcomes, held->instance,
                         arena_printf(&held->arena, "%s was evacuated, too", held->instance->member_name));
    }
    return STATUS_OK;
}

enum relocation_result departure_move(struct transfer *transfer, struct held *held, const uint64_t *failed,
                                      size_t failed_count, struct error *err)
{
    const bool starts = transfer->abandoned || held_starts(held, held_ran(transfer, held));
    for (unsigned tries = 1;; tries++) {
        const struct instance *instance = held->instance;
        const bool autostarts =
            !instance_stays_stopped(instance) && config_flag(&instance->expanded.config, "boot.autostart", false) != 0;
        struct target_choice choice = {
            .instance = instance, .arena = &held->arena, .query = {.failed = failed, .failed_count = failed_count}};
        struct relocation relocation = {
            .held = held,
            .to = {.abandoned = transfer->abandoned && instance->member == transfer->member},
            .state = {.starts = starts, .autostarts = autostarts},
            .choose = choose_refuge,
            .finish = check_refuge,
            .ud = &choice};
        const enum relocation_result result = transfer_relocate(transfer, &relocation, err);
        if (result != RELOCATION_FAILED || relocation.state.place != PLACE_SOURCE || relocation.to.member == 0) {
            return result;
        }
        if (tries == TARGETS_MAX || !relocation_target_is_lost(relocation.to.member)) {
            error_prefix(err, "Failed to migrate instance \"%s\" in project \"%s\"", instance->name, instance->project);
            lost_data_hint_move(instance, held->spec, &held->arena, err);
            return result;
        }
        *err = (struct error)ERROR_INIT;
    }
}

/* ---- an evacuation's steps ---- */

/* A shutdown stops the instance later, by its own rules. One that belongs to a group waits for all moves, so
 * that it serves while the others are down. A failed evacuation would start the instance again at its end. */
static int stop_in_place(struct transfer *transfer, struct held *held, enum evacuation_way way, struct error *err)
{
    if (transfer->cause == TRANSFER_BEFORE_SHUTDOWN) {
        return STATUS_OK;
    }
    if (transfer_has_failed(transfer)) {
        outcomes_explain(&transfer->outcomes, held->instance, "the evacuation failed before it was stopped");
        return STATUS_OK;
    }
    if (stop_order_enter(held, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (held->ticket != NULL && transfer_defer(transfer)) {
        return STATUS_OK;
    }
    if (stop_order_wait(held, false, err) != STATUS_OK ||
        (power_should_run(held->instance->power.state) && due_start_record(held->op, held->id, err) != STATUS_OK)) {
        return (int)err->code;
    }
    const bool is_paused = held_status(held) == CODE_FROZEN;
    const int status = way == EVACUATION_STATEFUL_STOP
                           ? held_stop_with_state(held, err)
                           : held_stop(held, way == EVACUATION_FORCE_STOP ? HELD_KILL : HELD_SHUT_DOWN, err);
    if (status == STATUS_OK && is_paused) {
        op_warn(held->op, "The paused instance %s has been stopped, and will not be paused when it starts again.",
                held->instance->name);
    }
    return status;
}

int departure_run(struct transfer *transfer, struct held *held, struct error *err)
{
    const struct instance *instance = held->instance;
    const bool hurried = transfer->cause == TRANSFER_BEFORE_SHUTDOWN, ran = held_ran(transfer, held);
    enum evacuation_way way = EVACUATION_STOP;
    if (instance->member != transfer->member || (hurried && !ran && transfer_defer(transfer))) {
        return STATUS_OK;
    }
    Outcome *entry = outcomes_entry(&transfer->outcomes, instance);
    entry->was_running = ran;
    held->home = transfer->member;
    if (held_way(transfer, held, &way, err) != STATUS_OK) {
        return (int)err->code;
    }
    const enum relocation_result result =
        way == EVACUATION_MIGRATE ? departure_move(transfer, held, NULL, 0, err) : RELOCATION_STAYED;
    if (result != RELOCATION_STAYED) {
        return relocation_status(result, err);
    }
    if (way == EVACUATION_MIGRATE && hurried && ran && !may_stay(transfer, held)) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "Instance \"%s\" in project \"%s\" cannot move: %s",
                         instance->name, instance->project, entry->why);
    }
    if (ran && !hurried && !held_may_be_left_stopped(transfer, held, way)) {
        return departure_refuse_stop(entry, 1, err);
    }
    log_warn("evacuation.stays", "instance=%s project=%s why=\"%s\"", instance->name, instance->project, entry->why);
    return stop_in_place(transfer, held, way, err);
}

static int start_moved(struct transfer *transfer, struct held *held, struct error *err)
{
    if (held->instance->member_state == MEMBER_CREATED && held_rests(held)) {
        return held_start(held, err);
    }
    if (op_taken_up(transfer->op)) { /* the former leader may just have started it */
        stop_order_note_up(held);
    }
    return STATUS_OK;
}

/* The reconciler starts the instance if its holder does not. */
static enum busy_action skip_busy(const struct transfer *transfer, const struct instance *instance)
{
    return BUSY_SKIP;
}

int departure_start_moved(struct transfer *transfer, struct error *err)
{
    int64_t *list = NULL;
    size_t count = 0;
    if (transfer_list(transfer, true, &list, &count, err) != STATUS_OK) {
        return (int)err->code;
    }
    transfer->if_busy = skip_busy;
    const int status = transfer_each(transfer, list, count, start_moved, err);
    transfer->if_busy = NULL;
    return status;
}
