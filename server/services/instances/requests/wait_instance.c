/* Instances.WaitInstance, on the member that receives it. It reads the state at growing intervals, because nothing
 * announces a guest's addresses or its agent. The leader then confirms that a state which meets the condition is not a
 * passing one. One step runs at a time, so a wait needs no lock. */
#include "own_call.h"

#include "covey/internal/v1/instance.pb-c.h"
#include "proto/rpc/later.h"
#include "server/services/instances/handlers.h"
#include "server/services/instances/instance.h"
#include <stdatomic.h>
#include <sys/param.h>

enum {
    TIMEOUT_S_DEFAULT = 300,
    TIMEOUT_S_MAX = 24 * 3600,
    PAUSE_MS_MIN = 50,
    PAUSE_MS_MAX = 1000,
    READ_MS_MIN = 3000, /* even the last reading of the state gets this much time */
    WAITS_MAX = 4096,   /* on this member; more than restricted clients may have open together */
};

static atomic_uint wait_count;

/* Lives in the call's arena, and holds the handler's reference. */
struct instance_wait {
    struct rpc_call *call;
    Covey__V1__GetInstanceStateRequest request;
    Covey__V1__InstanceCondition condition;
    int64_t until_ms, pause_ms;
    struct arena state_arena;
    const ProtobufCMessage *state; /* the last one that has met the condition */
};

static bool has_global_address(const Covey__V1__InstanceState *state)
{
    for (size_t i = 0; state->network != NULL && i < state->network->n_interfaces; i++) {
        const Covey__V1__NetworkState *interface = state->network->interfaces[i]->value;
        for (size_t j = 0; interface != NULL && j < interface->n_addresses; j++) {
            if (str_eq(interface->addresses[j]->scope, "global")) {
                return true;
            }
        }
    }
    return false;
}

/* Returns why the state does not meet the condition, or NULL if it does. */
static const char *find_obstacle(const Covey__V1__InstanceState *state, Covey__V1__InstanceCondition condition)
{
    const bool announced = str_eq(state->status, "Ready");
    if (condition == COVEY__V1__INSTANCE_CONDITION__INSTANCE_CONDITION_STOPPED) {
        return state->status_code == CODE_STOPPED ? NULL : "The instance has not stopped";
    }
    if (state->status_code != CODE_RUNNING && !announced) {
        return "The instance is not running";
    }
    if (condition == COVEY__V1__INSTANCE_CONDITION__INSTANCE_CONDITION_ANNOUNCED) {
        return announced ? NULL : "The guest has not announced the end of its boot";
    }
    if (state->processes < 0) {
        return "The agent of the virtual machine does not respond";
    }
    if (!str_empty(state->health) && !str_eq(state->health, "healthy")) {
        return "The application is not healthy";
    }
    if (condition == COVEY__V1__INSTANCE_CONDITION__INSTANCE_CONDITION_ADDRESS && !has_global_address(state)) {
        return "The instance has no global IP address";
    }
    return NULL;
}

static void finish_wait(struct instance_wait *wait, const ProtobufCMessage *state, int status, const struct error *err)
{
    const ProtobufCMessage *response = state != NULL ? codec_copy(state, rpc_arena(wait->call)) : NULL;
    arena_clear(&wait->state_arena);
    atomic_fetch_sub(&wait_count, 1);
    rpc_settle(wait->call, response, status, err);
}

static void read_state(void *ud);

static void wait_longer(struct instance_wait *wait, const char *obstacle)
{
    const int64_t left_ms = MIN(wait->until_ms - time_mono_ms(), rpc_call_deadline_left_ms(wait->call));
    if (left_ms <= 0) {
        struct error late = ERROR_INIT;
        error_set(&late, STATUS_DEADLINE_EXCEEDED, "Timed out waiting for \"%s\": %s", wait->request.name, obstacle);
        finish_wait(wait, NULL, STATUS_DEADLINE_EXCEEDED, &late);
        return;
    }
    const int64_t pause_ms = MIN(wait->pause_ms, left_ms);
    wait->pause_ms = MIN(wait->pause_ms + wait->pause_ms / 4, PAUSE_MS_MAX);
    rpc_run_later(pause_ms, read_state, wait);
}

static void handle_failure(struct instance_wait *wait, int status, const struct error *err)
{
    if (own_call_may_recover(status) && !rpc_call_cancelled(wait->call)) {
        wait_longer(wait, err->text);
    } else {
        finish_wait(wait, NULL, status, err);
    }
}

static int64_t step_timeout_ms(const struct instance_wait *wait)
{
    return MIN(MAX(wait->until_ms - time_mono_ms(), READ_MS_MIN), RPC_DEADLINE_MS_DEFAULT);
}

static void on_transition(int status, const ProtobufCMessage *response, const struct error *err, void *ud)
{
    struct instance_wait *wait = ud;
    const Covey__Internal__V1__FindTransitionResponse *found = (const void *)response;
    if (status != STATUS_OK) {
        handle_failure(wait, status, err);
    } else if (!str_empty(found->transition)) {
        wait_longer(wait, found->transition);
    } else {
        finish_wait(wait, wait->state, STATUS_OK, NULL);
    }
}

static void confirm_state(struct instance_wait *wait, const ProtobufCMessage *state)
{
    Covey__Internal__V1__FindTransitionRequest request = COVEY__INTERNAL__V1__FIND_TRANSITION_REQUEST__INIT;
    request.project = wait->request.project;
    request.name = wait->request.name;
    request.is_stopped = wait->condition == COVEY__V1__INSTANCE_CONDITION__INSTANCE_CONDITION_STOPPED;
    arena_clear(&wait->state_arena);
    wait->state = codec_copy(state, &wait->state_arena);
    own_call_start(wait->call, "/covey.internal.v1.Power/FindTransition", &request.base, step_timeout_ms(wait),
                   on_transition, wait);
}

static void on_state(int status, const ProtobufCMessage *response, const struct error *err, void *ud)
{
    struct instance_wait *wait = ud;
    if (status != STATUS_OK) {
        handle_failure(wait, status, err);
        return;
    }
    const char *obstacle = find_obstacle((const Covey__V1__InstanceState *)response, wait->condition);
    if (obstacle != NULL) {
        wait_longer(wait, obstacle);
    } else {
        confirm_state(wait, response);
    }
}

static void read_state(void *ud)
{
    struct instance_wait *wait = ud;
    own_call_start(wait->call, "/covey.v1.Instances/GetInstanceState", &wait->request.base, step_timeout_ms(wait),
                   on_state, wait);
}

int wait_instance(struct rpc_call *call, const Covey__V1__WaitInstanceRequest *request,
                  Covey__V1__InstanceState **response, struct error *err, void *ud)
{
    if (str_empty(request->name)) {
        return error_invalid(err, "name", "name must be the name of an instance");
    }
    if (protobuf_c_enum_descriptor_get_value(&covey__v1__instance_condition__descriptor, (int)request->condition) ==
        NULL) {
        return error_invalid(err, "condition", "condition must be a value of InstanceCondition");
    }
    if (request->timeout_seconds < 0 || request->timeout_seconds > TIMEOUT_S_MAX) {
        return error_invalid(err, "timeout_seconds", "timeout_seconds must be from 0 to %d", TIMEOUT_S_MAX);
    }
    if (atomic_fetch_add(&wait_count, 1) >= WAITS_MAX) {
        atomic_fetch_sub(&wait_count, 1);
        return error_because(err, CAUSE_OVERLOADED, STATUS_RESOURCE_EXHAUSTED,
                             "More than %d calls are waiting for instances on this member", WAITS_MAX);
    }
    const int64_t timeout_s = request->timeout_seconds > 0 ? request->timeout_seconds : TIMEOUT_S_DEFAULT;
    struct instance_wait *wait = arena_alloc(rpc_arena(call), sizeof *wait);
    *wait = (struct instance_wait){.call = call,
                                   .request = COVEY__V1__GET_INSTANCE_STATE_REQUEST__INIT,
                                   .condition = request->condition,
                                   .until_ms = time_mono_ms() + timeout_s * 1000,
                                   .pause_ms = PAUSE_MS_MIN};
    arena_init(&wait->state_arena);
    wait->request.name = request->name;
    wait->request.project = request->project;
    read_state(wait);
    return RPC_LATER;
}
