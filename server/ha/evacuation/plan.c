/* See plan.h. */
#include "plan.h"

#include "departure.h"
#include "homecoming.h"
#include "machines.h"
#include "server/services/instances/move/relocate.h"
#include "server/services/instances/policy/start_protection.h"
#include "server/services/placement/turn.h"
#include "start_order.h"

struct planning {
    struct transfer *transfer;
    struct placement_assumptions assumed;
    const Outcome *first_unasked; /* of the running instances that would be left stopped without anybody's consent */
    size_t unasked_count;
};

typedef int plan_step(struct planning *planning, struct held *held, struct error *err);

static void assume_move(struct planning *planning, const struct instance *instance, uint64_t to, const char *name)
{
    struct outcomes *outcomes = &planning->transfer->outcomes;
    placement_assume_move(&planning->assumed, (struct assumed_move){instance->id, instance->member, to},
                          outcomes->arena);
    outcomes_entry(outcomes, instance)->to = arena_strdup(outcomes->arena, name);
}

/* A move keeps a pause. */
static void predict_running(Outcome *entry, struct held *held, bool running)
{
    entry->running = running;
    entry->frozen = running && held_status(held) == CODE_FROZEN;
}

static void note_stop(struct planning *planning, const struct held *held, const Outcome *entry, enum evacuation_way way)
{
    if (entry->was_running && !held_may_be_left_stopped(planning->transfer, held, way) &&
        planning->unasked_count++ == 0) {
        planning->first_unasked = entry;
    }
}

static int plan_departure(struct planning *planning, struct held *held, struct error *err)
{
    struct transfer *transfer = planning->transfer;
    Outcome *entry = outcomes_entry(&transfer->outcomes, held->instance);
    struct target_choice choice = {.instance = held->instance, .arena = &held->arena};
    entry->was_running = held_ran(transfer, held);
    enum evacuation_way way = EVACUATION_STOP;
    if (held_way(transfer, held, &way, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (way != EVACUATION_MIGRATE) {
        note_stop(planning, held, entry, way);
        return STATUS_OK;
    }
    choice.query.assumed = &planning->assumed;
    if (held_find_target(transfer, &choice, err) != STATUS_OK) {
        return (int)err->code;
    }
    const uint64_t target = choice.query.member;
    if (target != 0) {
        if (held_predict_move(transfer, held, target)) {
            assume_move(planning, held->instance, target, placement_member_of(&choice.query, target)->name);
        }
        predict_running(entry, held, held_starts(held, entry->was_running));
        if (entry->running && !entry->live && start_protection_is_on(&held->instance->expanded.config)) {
            predict_running(entry, held, false);
            outcomes_explain(&transfer->outcomes, held->instance, "it has " START_PROTECTION_KEY);
            note_stop(planning, held, entry, way);
        }
    } else if (held_blocks_evacuation(transfer, held, &choice.query)) {
        predict_running(entry, held, true);
        outcomes_explain(&transfer->outcomes, held->instance,
                         arena_printf(&held->arena, "the evacuation would fail: %s",
                                      placement_refusals(&choice.query, &held->arena)));
    } else {
        note_stop(planning, held, entry, way);
    }
    return STATUS_OK;
}

static const char skip_text[] = "the action \"skip\" moves and starts nothing";

static int plan_restart(struct planning *planning, struct held *held, struct error *err)
{
    struct transfer *transfer = planning->transfer;
    bool may = false;
    if (!held_rests(held)) {
        return STATUS_OK;
    }
    Outcome *entry = outcomes_entry(&transfer->outcomes, held->instance);
    entry->was_running = true;
    if (str_eq(transfer->mode, "skip")) {
        entry->why = (char *)skip_text;
    } else if (held_may_restart(transfer, held, &planning->assumed, &may, err) != STATUS_OK) {
        return (int)err->code;
    }
    entry->running = may;
    return STATUS_OK;
}

static int plan_return(struct planning *planning, struct held *held, struct error *err)
{
    struct transfer *transfer = planning->transfer;
    Outcome *entry = outcomes_entry(&transfer->outcomes, held->instance);
    bool may = false;
    entry->was_running = held_ran(transfer, held);
    if (str_eq(transfer->mode, "skip")) {
        entry->why = (char *)skip_text;
    } else if (held_may_return(transfer, held, &planning->assumed, &may, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (!may) {
        predict_running(entry, held, code_alive(held_status(held)));
        placement_assume_move(&planning->assumed,
                              (struct assumed_move){held->instance->id, held->instance->member, held->instance->member},
                              transfer->outcomes.arena);
        return STATUS_OK;
    }
    struct error offline = ERROR_INIT;
    if (instance_reachable(held->instance, &offline) != STATUS_OK) { /* the member returns to service nevertheless */
        outcomes_explain(&transfer->outcomes, held->instance,
                         arena_printf(&held->arena, "its move would fail: %s", offline.text));
        return STATUS_OK;
    }
    if (held_predict_move(transfer, held, transfer->member)) {
        assume_move(planning, held->instance, transfer->member, transfer->name);
    }
    predict_running(entry, held, entry->was_running);
    return STATUS_OK;
}

/* The instances are not locked, so a plan waits for no operation. */
static int plan_each(struct planning *planning, bool elsewhere, plan_step *step, struct error *err)
{
    int64_t *list = NULL;
    struct start_slot *order = NULL;
    size_t count = 0;
    if (transfer_list(planning->transfer, elsewhere, &list, &count, err) != STATUS_OK ||
        start_order_load(list, count, planning->transfer->outcomes.arena, &order, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < count; i++) {
        struct held held = {.id = order[i].instance};
        arena_init(&held.arena);
        int status = held_load(&held, err);
        if (status == STATUS_OK && held.instance != NULL) {
            status = held_forgive_deletion(&held, step(planning, &held, err), err);
        }
        held_release(&held);
        if (status != STATUS_OK) {
            return status;
        }
    }
    return STATUS_OK;
}

int transfer_plan(struct transfer *transfer, enum member_state state, struct error *err)
{
    struct planning planning = {transfer, {.member = transfer->member, .state = state, .turn = placement_turn()}};
    if (state == MEMBER_EVACUATED) {
        return transfer_find_pools(transfer, err) == STATUS_OK ? plan_each(&planning, false, plan_departure, err)
                                                               : (int)err->code;
    }
    if (plan_each(&planning, false, plan_restart, err) != STATUS_OK ||
        plan_each(&planning, true, plan_return, err) != STATUS_OK) {
        return (int)err->code;
    }
    return transfer->postponed ? plan_each(&planning, false, plan_restart, err) : STATUS_OK;
}

/* An obstacle to the plan is left to the evacuation, which reports it for its instance, and checks each stop again. */
int transfer_check_stops(const struct transfer *transfer, struct error *err)
{
    struct transfer trial = *transfer;
    trial.outcomes = (struct outcomes){.arena = transfer->outcomes.arena};
    struct planning planning = {&trial,
                                {.member = transfer->member, .state = MEMBER_EVACUATED, .turn = placement_turn()}};
    struct error why = ERROR_INIT;
    if (transfer->allows_stop || transfer_check(&trial, MEMBER_EVACUATED, &why) != STATUS_OK ||
        transfer_find_pools(&trial, &why) != STATUS_OK ||
        plan_each(&planning, false, plan_departure, &why) != STATUS_OK || planning.unasked_count == 0) {
        return STATUS_OK;
    }
    return departure_refuse_stop(planning.first_unasked, planning.unasked_count, err);
}

static int note_undone(struct planning *planning, struct held *held, struct error *err)
{
    struct transfer *transfer = planning->transfer;
    const bool away = held->instance->member != transfer->member;
    if (!away && !held_rests(held)) {
        return STATUS_OK;
    }
    Outcome *entry = outcomes_entry(&transfer->outcomes, held->instance);
    entry->was_running |= !away || held_ran(transfer, held);
    if (str_empty(entry->why)) {
        entry->why = away ? "the restore failed before it was moved" : "the restore failed before it was started";
    }
    return STATUS_OK;
}

int transfer_list_undone(struct transfer *transfer, struct error *err)
{
    struct planning planning = {.transfer = transfer};
    if (plan_each(&planning, false, note_undone, err) != STATUS_OK) {
        return (int)err->code;
    }
    return plan_each(&planning, true, note_undone, err);
}
