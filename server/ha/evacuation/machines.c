/* See machines.h. */
#include "machines.h"

#include "server/agent/runtimes.h"
#include "server/services/instances/machines/mobility.h"

bool transfer_prefers_live(const struct transfer *transfer, const struct instance *instance)
{
    return runtimes_can_move_live(instance->type) && !transfer->abandoned &&
           evacuation_allows_live(transfer->mode, &instance->expanded.config);
}

static void explain_fallback(struct transfer *transfer, struct held *held, const char *result, const struct error *why)
{
    const struct instance *instance = held->instance;
    outcomes_explain(&transfer->outcomes, instance, arena_printf(&held->arena, "%s: %s", result, why->text));
    if (transfer->op != NULL) {
        log_warn("evacuation.fallback", "instance=%s project=%s text=\"%s\" error=\"%s\"", instance->name,
                 instance->project, result, why->text);
    }
}

void held_predict_live(struct transfer *transfer, struct held *held, uint64_t target)
{
    struct error why = ERROR_INIT;
    if (!transfer_prefers_live(transfer, held->instance) ||
        !code_alive(instance_live_status(held->instance, held->spec, &held->arena))) {
        return;
    }
    if (machine_check_live_move(held->instance, held->spec, target, &held->arena, &why) == STATUS_OK) {
        outcomes_entry(&transfer->outcomes, held->instance)->live = true;
    } else {
        explain_fallback(transfer, held, "cold move", &why);
    }
}

void held_explain_live(struct transfer *transfer, struct held *held, const struct relocation_state *state)
{
    outcomes_entry(&transfer->outcomes, held->instance)->live = state->live == LIVE_DONE;
    if (state->live == LIVE_FAILED_AFTER_SWITCH) {
        outcomes_explain(&transfer->outcomes, held->instance, state->live_failure.text);
    } else if (state->live == LIVE_FAILED) {
        explain_fallback(transfer, held, "cold move", &state->live_failure);
    }
}

int held_stop_with_state(struct transfer *transfer, struct held *held, struct error *err)
{
    if (runtimes_can_save(held->instance->type)) {
        const int status = held_stop(held, HELD_SAVE_STATE, err);
        if (status != STATUS_FAILED_PRECONDITION || relocation_resumes_after(err)) {
            return status;
        }
        explain_fallback(transfer, held, "stopped without its state", err);
        *err = (struct error)ERROR_INIT;
    }
    return held_stop(held, HELD_SHUT_DOWN, err);
}
