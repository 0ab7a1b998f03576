/* See machines.h. */
#include "machines.h"

#include "proto/core/hint.h"
#include "server/agent/runtimes.h"
#include "server/services/instances/machines/mobility.h"

bool transfer_prefers_live(const struct transfer *transfer, const struct instance *instance)
{
    return runtimes_can_move_live(instance->type) && !transfer->abandoned &&
           evacuation_allows_live(transfer->mode, &instance->expanded.config);
}

/* Before its host's shutdown, a restart elsewhere is better than a stop in place. */
bool held_must_move_live(const struct transfer *transfer, struct held *held)
{
    return runtimes_can_move_live(held->instance->type) && !transfer->abandoned &&
           transfer->cause != TRANSFER_BEFORE_SHUTDOWN &&
           evacuation_asks_live(transfer->mode, &held->instance->expanded.config) && code_alive(held_status(held));
}

bool held_predict_move(struct transfer *transfer, struct held *held, uint64_t target)
{
    struct error why = ERROR_INIT;
    const bool must_be_live = held_must_move_live(transfer, held);
    if (!must_be_live && (!transfer_prefers_live(transfer, held->instance) || !code_alive(held_status(held)))) {
        return true;
    }
    if (machine_check_live_move(held->instance, held->spec, target, &held->arena, &why) == STATUS_OK) {
        outcomes_entry(&transfer->outcomes, held->instance)->live = true;
        return true;
    }
    outcomes_explain(
        &transfer->outcomes, held->instance,
        arena_printf(&held->arena, "%s: %s", must_be_live ? "its live move would fail" : "cold move", why.text));
    return !must_be_live;
}

void held_explain_live(struct transfer *transfer, struct held *held, const struct relocation_state *state)
{
    outcomes_entry(&transfer->outcomes, held->instance)->live = state->live == LIVE_DONE;
    if (state->live == LIVE_FAILED_AFTER_SWITCH) {
        outcomes_explain(&transfer->outcomes, held->instance, state->live_failure.text);
    } else if (state->live == LIVE_FAILED) {
        const char *why = state->live_failure.text;
        outcomes_explain(&transfer->outcomes, held->instance, arena_printf(&held->arena, "cold move: %s", why));
        log_warn("evacuation.fallback", "instance=%s project=%s text=\"cold move\" error=\"%s\"", held->instance->name,
                 held->instance->project, why);
    }
}

int held_stop_with_state(struct held *held, struct error *err)
{
    if (!runtimes_can_save(held->instance->type)) {
        return held_stop(held, HELD_SHUT_DOWN, err);
    }
    const int status = held_stop(held, HELD_SAVE_STATE, err);
    if (status != STATUS_FAILED_PRECONDITION || relocation_resumes_after(err)) {
        return status;
    }
    error_prefix(err, "The state of instance \"%s\" cannot be saved", held->instance->name);
    return error_hint(err, "the action \"stop\" shuts it down instead");
}
