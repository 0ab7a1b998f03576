/* See machines.h. */
#include "machines.h"

#include "parallel.h"
#include "server/cluster/members.h"
#include "server/services/instances/machines/mobility.h"
#include "server/services/instances/machines/saved_state.h"
#include "server/services/instances/move/destination.h"
#include "server/services/instances/run/power.h"
#include "stop_order.h"
#include <unistd.h>

enum { DETACH_MS = 200 }; /* the leader notices a member's death a moment after a call to it has failed */

bool transfer_prefers_live(const struct transfer *transfer, const struct instance *instance)
{
    return instance->type == INSTANCE_TYPE_MACHINE && !transfer->abandoned &&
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

/* Another target can then take the machine live. */
static bool target_is_gone(uint64_t target, const struct error *why)
{
    usleep(DETACH_MS * 1000);
    return why->code == STATUS_PERMISSION_DENIED || !attach_member_ready(target);
}

int held_move_live(struct transfer *transfer, struct held *held, uint64_t target, bool *moved, struct error *err)
{
    const struct destination to = {.member = target, .restored = target == transfer->member, .live = true};
    struct error why = ERROR_INIT;
    *moved = false;
    if (!held->stop_due || !transfer_prefers_live(transfer, held->instance)) {
        return STATUS_OK;
    }
    if (held->stop_home && held_mark_home(transfer, held, err) != STATUS_OK) {
        return (int)err->code;
    }
    transfer_decided(transfer);
    const int status = instance_move_to(transfer->op, held->instance, &to, &why);
    if (status != STATUS_OK && transfer_continues(&why)) {
        *err = why;
        return status;
    }
    if (held_reload(transfer, held, err) != STATUS_OK) {
        return (int)err->code;
    }
    *moved = held->instance->member == target;
    if (*moved) { /* after a failure too, if that came after the switch */
        held->stop_due = false;
        held->kept_running = status == STATUS_OK || !held_rests(held);
        held->ran = !held->kept_running;
        outcomes_entry(&transfer->outcomes, held->instance)->live = status == STATUS_OK;
        outcomes_explain(&transfer->outcomes, held->instance, why.text);
        if (held->kept_running) {
            stop_order_note_up(held);
        }
        return STATUS_OK;
    }
    if (target_is_gone(target, &why)) {
        explain_fallback(transfer, held, "the move failed", &why);
        *err = why;
        return status;
    }
    explain_fallback(transfer, held, "cold move", &why);
    return STATUS_OK;
}

int held_stop_with_state(struct transfer *transfer, struct held *held, bool *stopped, struct error *err)
{
    Covey__Internal__V1__StopInstanceRequest request = COVEY__INTERNAL__V1__STOP_INSTANCE_REQUEST__INIT;
    const struct instance *instance = held->instance;
    struct error why = ERROR_INIT;
    *stopped = false;
    if (instance->type != INSTANCE_TYPE_MACHINE) {
        return STATUS_OK;
    }
    request.spec = held->spec;
    const int status = saved_state_stop(instance, request,
                                        power_route(instance->member, held->spec, &held->arena, SAVED_STATE_MS), &why);
    *stopped = status == STATUS_OK;
    if (status == STATUS_FAILED_PRECONDITION && !transfer_continues(&why)) {
        explain_fallback(transfer, held, "stopped without its state", &why);
    } else if (status != STATUS_OK) {
        *err = why;
        return status;
    }
    return STATUS_OK;
}
