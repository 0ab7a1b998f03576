/* Instances.StopInstance and DestroyInstance. Both are sequences of ordinary operations. */
#include "own_call.h"
#include "sequence.h"

#include "covey/internal/v1/instance.pb-c.h"
#include "proto/core/hint.h"
#include "proto/rpc/later.h"
#include "server/core/base/data_guard.h"
#include "server/core/scheduler/self_request.h"
#include "server/services/instances/handlers.h"
#include "server/services/instances/instance.h"
#include "server/services/instances/run/transition.h"

enum { TIMEOUT_S_DEFAULT = 300, TIMEOUT_S_MAX = 24 * 3600 };
enum { BUSY_WAIT_MS = 10 * 1000, BUSY_PAUSE_MS = 100, KILLS_MAX = 20 };

/* ---- waiting for a launch ---- */

/* An instance looks stopped until its launch has started it, and would run after a stop in that time. */
struct after_creation {
    struct sequence sequence; /* first, so that a step can convert its argument */
    void (*next)(struct sequence *sequence);
    int64_t until_ms;
    bool is_being_created; /* the wait has ended in vain */
};

static void look_for_creation(void *ud);

/* The following step reports any failure, and may be a retry that concerns an earlier instance. */
static void on_transition(int status, const ProtobufCMessage *response, const struct error *err, void *ud)
{
    struct after_creation *wait = ud;
    const Covey__Internal__V1__FindTransitionResponse *found = (const void *)response;
    wait->is_being_created = status == STATUS_OK && str_eq(found->transition, TRANSITION_CREATION);
    if (wait->is_being_created && time_mono_ms() < wait->until_ms) {
        rpc_run_later(BUSY_PAUSE_MS, look_for_creation, wait);
    } else {
        wait->next(&wait->sequence);
    }
}

static void look_for_creation(void *ud)
{
    struct after_creation *wait = ud;
    Covey__Internal__V1__FindTransitionRequest request = COVEY__INTERNAL__V1__FIND_TRANSITION_REQUEST__INIT;
    request.project = wait->sequence.instance.project;
    request.name = wait->sequence.instance.name;
    request.is_stopped = true;
    own_call_start(wait->sequence.call, "/covey.internal.v1.Power/FindTransition", &request.base, BUSY_WAIT_MS,
                   on_transition, wait);
}

static void await_creation(struct after_creation *wait, void (*next)(struct sequence *sequence))
{
    wait->next = next;
    wait->until_ms = time_mono_ms() + BUSY_WAIT_MS;
    look_for_creation(wait);
}

/* ---- stopping ---- */

static void request_stop(struct sequence *sequence, Covey__V1__UpdateInstanceStateRequest stop, const char *request_id,
                         sequence_step *next)
{
    stop.name = sequence->instance.name;
    stop.project = sequence->instance.project;
    stop.action = "stop";
    sequence_run(sequence, "/covey.v1.Instances/UpdateInstanceState", &stop.base, request_id, next);
}

/* A frozen instance refuses a shutdown with the same cause as a stopped one. */
static void on_not_running(int status, const ProtobufCMessage *response, const struct error *err, void *ud)
{
    struct sequence *sequence = ud;
    struct error refusal = ERROR_INIT;
    if (status != STATUS_OK) {
        sequence_answer(sequence, NULL); /* which reads it again */
    } else if (((const Covey__V1__Instance *)response)->status_code == CODE_FROZEN) {
        error_because(&refusal, CAUSE_NOT_RUNNING, STATUS_FAILED_PRECONDITION, "Instance is frozen");
        error_hint(&refusal, "unfreeze it first, or set force");
        sequence_answer(sequence, &refusal);
    } else {
        rpc_settle(sequence->call, response, STATUS_OK, NULL);
    }
}

static void on_stopped(struct sequence *sequence, const struct error *failure)
{
    const Covey__V1__StopInstanceRequest *request = (const Covey__V1__StopInstanceRequest *)sequence->client_request;
    /* An instance that was already stopped has saved no state. */
    if (failure == NULL || failure->cause != CAUSE_NOT_RUNNING || request->stateful) {
        sequence_answer(sequence, failure);
    } else if (((const struct after_creation *)sequence)->is_being_created) {
        struct error busy = ERROR_INIT;
        error_because(&busy, CAUSE_IN_PROGRESS, STATUS_FAILED_PRECONDITION, TRANSITION_CREATION);
        sequence_answer(sequence, &busy);
    } else {
        own_call_start(sequence->call, "/covey.v1.Instances/GetInstance", &sequence->instance.base, 0, on_not_running,
                       sequence);
    }
}

static void begin_stop(struct sequence *sequence)
{
    const Covey__V1__StopInstanceRequest *request = (const Covey__V1__StopInstanceRequest *)sequence->client_request;
    Covey__V1__UpdateInstanceStateRequest stop = COVEY__V1__UPDATE_INSTANCE_STATE_REQUEST__INIT;
    stop._timeout_case = COVEY__V1__UPDATE_INSTANCE_STATE_REQUEST___TIMEOUT_TIMEOUT;
    stop.timeout = request->timeout_seconds > 0 ? request->timeout_seconds : TIMEOUT_S_DEFAULT;
    stop.force = request->force;
    stop.stateful = request->stateful;
    request_stop(sequence, stop, NULL, on_stopped);
}

int stop_instance(struct rpc_call *call, const Covey__V1__StopInstanceRequest *request, Covey__V1__Instance **response,
                  struct error *err, void *ud)
{
    if (str_empty(request->name)) {
        return error_invalid(err, "name", "name must be the name of an instance");
    }
    if (request->timeout_seconds < 0 || request->timeout_seconds > TIMEOUT_S_MAX) {
        return error_invalid(err, "timeout_seconds", "timeout_seconds must be from 0 to %d", TIMEOUT_S_MAX);
    }
    if (request->force && request->stateful) {
        return error_invalid(err, "stateful", "A stop cannot have both force and stateful");
    }
    struct after_creation *wait = arena_alloc(rpc_arena(call), sizeof *wait);
    sequence_init(&wait->sequence, call, &request->base, request->name, request->project);
    wait->sequence.may_vanish = true;
    await_creation(wait, begin_stop);
    return RPC_LATER;
}

/* ---- destroying ---- */

/* The operation that deletes the instance has the client's request ID, and the deletion is requested before the kill.
 * A retry therefore finds that operation first, and spares a new instance with the same name. */
struct destruction {
    struct after_creation wait; /* first, so that a step can convert its argument */
    bool is_protected, is_ephemeral;
    unsigned kills;     /* a start that was under way may outlast the first */
    unsigned overtaken; /* the accepted deletions that such a start has made fail */
};

static void on_deleted(struct sequence *sequence, const struct error *failure);

static bool keeps_ports(const struct sequence *sequence)
{
    return ((const Covey__V1__DestroyInstanceRequest *)sequence->client_request)->keep_ports;
}

/* NULL stands for the client's ID. A retry follows the same chain of failed operations. */
static const char *choose_deletion_id(struct sequence *sequence)
{
    const unsigned overtaken = ((const struct destruction *)sequence)->overtaken;
    struct arena *arena = rpc_arena(sequence->call);
    return overtaken > 0
               ? self_request_id(arena_printf(arena, "delete %u %s", overtaken, rpc_request_id(sequence->call)), arena)
               : NULL;
}

static void request_deletion(struct sequence *sequence)
{
    Covey__V1__DeleteInstanceRequest deletion = COVEY__V1__DELETE_INSTANCE_REQUEST__INIT;
    deletion.name = sequence->instance.name;
    deletion.project = sequence->instance.project;
    deletion.keep_ports = keeps_ports(sequence);
    sequence->operation.wait.id = NULL; /* until the deletion is accepted */
    sequence_run(sequence, "/covey.v1.Instances/DeleteInstance", &deletion.base, choose_deletion_id(sequence),
                 on_deleted);
}

static void on_killed(struct sequence *sequence, const struct error *failure)
{
    if (failure == NULL || failure->cause == CAUSE_NOT_RUNNING) {
        request_deletion(sequence);
    } else {
        sequence_answer(sequence, failure);
    }
}

/* The stop of an ephemeral instance is also its deletion, so the request that follows only finds that operation. */
static void request_kill(void *ud)
{
    struct destruction *destruction = ud;
    struct sequence *sequence = &destruction->wait.sequence;
    struct arena *arena = rpc_arena(sequence->call);
    const char *purpose = arena_printf(arena, "kill %u %s", ++destruction->kills, rpc_request_id(sequence->call));
    const char *own_id = self_request_id(purpose, arena);
    Covey__V1__UpdateInstanceStateRequest stop = COVEY__V1__UPDATE_INSTANCE_STATE_REQUEST__INIT;
    stop.force = true;
    request_stop(sequence, stop, destruction->is_ephemeral ? choose_deletion_id(sequence) : own_id, on_killed);
}

static void on_deleted(struct sequence *sequence, const struct error *failure)
{
    struct destruction *destruction = (struct destruction *)sequence;
    if (failure == NULL) {
        Covey__V1__Empty empty = COVEY__V1__EMPTY__INIT;
        rpc_settle(sequence->call, &empty.base, STATUS_OK, NULL);
    } else if (failure->cause == CAUSE_RUNNING && sequence->operation.wait.id != NULL &&
               destruction->overtaken < KILLS_MAX) {
        destruction->overtaken++;
        request_deletion(sequence);
    } else if (failure->cause != CAUSE_RUNNING || destruction->kills == KILLS_MAX) {
        sequence_answer(sequence, failure);
    } else if (destruction->is_protected) {
        struct error refusal = ERROR_INIT;
        data_guard_refuse(project_or_default(sequence->instance.project), sequence->instance.name, LOSS_DELETION,
                          &refusal);
        sequence_answer(sequence, &refusal);
    } else {
        rpc_run_later(destruction->kills > 0 ? BUSY_PAUSE_MS : 0, request_kill, destruction);
    }
}

static const char *find_key(const Covey__V1__Instance *instance, const char *key)
{
    for (size_t i = 0; i < instance->n_expanded_config; i++) {
        if (str_eq(instance->expanded_config[i]->key, key)) {
            return instance->expanded_config[i]->value;
        }
    }
    return "";
}

static void begin_destruction(struct sequence *sequence);

static void on_persistent(int status, const ProtobufCMessage *response, const struct error *err, void *ud)
{
    if (status != STATUS_OK) {
        sequence_answer(ud, err);
    } else {
        begin_destruction(ud);
    }
}

/* The kill would delete an ephemeral instance, and withdraw its ports. */
static void make_persistent(struct sequence *sequence)
{
    struct arena *arena = rpc_arena(sequence->call);
    char *paths[] = {"ephemeral"};
    Google__Protobuf__FieldMask mask = GOOGLE__PROTOBUF__FIELD_MASK__INIT;
    Covey__V1__UpdateInstanceRequest update = COVEY__V1__UPDATE_INSTANCE_REQUEST__INIT;
    mask.paths = paths;
    mask.n_paths = 1;
    update.name = sequence->instance.name;
    update.project = sequence->instance.project;
    update.update_mask = &mask;
    const char *purpose = arena_printf(arena, "persist %s", rpc_request_id(sequence->call));
    own_call_write(sequence->call, "/covey.v1.Instances/UpdateInstance", &update.base, self_request_id(purpose, arena),
                   on_persistent, sequence);
}

static void on_inspected(int status, const ProtobufCMessage *response, const struct error *err, void *ud)
{
    struct destruction *destruction = ud;
    const Covey__V1__Instance *instance = (const Covey__V1__Instance *)response;
    if (status == STATUS_NOT_FOUND) { /* this may be a retry; an instance that appears now is not killed unseen */
        destruction->kills = KILLS_MAX;
        request_deletion(&destruction->wait.sequence);
        return;
    }
    if (status != STATUS_OK) {
        sequence_answer(&destruction->wait.sequence, err);
        return;
    }
    bool is_protected = false;
    destruction->is_protected =
        parse_bool(find_key(instance, DELETE_PROTECTION_KEY), &is_protected) == 0 && is_protected;
    if (instance->ephemeral && !destruction->is_ephemeral && !destruction->is_protected &&
        keeps_ports(&destruction->wait.sequence)) {
        destruction->is_ephemeral = true; /* a retry that meets a new instance changes nothing, and must not loop */
        make_persistent(&destruction->wait.sequence);
        return;
    }
    destruction->is_ephemeral = instance->ephemeral;
    /* A move or a restart may have stopped the instance, and would start it again. */
    const bool will_start =
        instance->status_code == CODE_STOPPED && str_eq(find_key(instance, "volatile.last_state.power"), "RUNNING");
    if (will_start && !destruction->is_protected) {
        request_kill(destruction);
    } else {
        request_deletion(&destruction->wait.sequence);
    }
}

static void begin_destruction(struct sequence *sequence)
{
    own_call_start(sequence->call, "/covey.v1.Instances/GetInstance", &sequence->instance.base, 0, on_inspected,
                   sequence);
}

int destroy_instance(struct rpc_call *call, const Covey__V1__DestroyInstanceRequest *request,
                     Covey__V1__Empty **response, struct error *err, void *ud)
{
    if (str_empty(request->name)) {
        return error_invalid(err, "name", "name must be the name of an instance");
    }
    struct destruction *destruction = arena_alloc(rpc_arena(call), sizeof *destruction);
    sequence_init(&destruction->wait.sequence, call, &request->base, request->name, request->project);
    await_creation(&destruction->wait, begin_destruction);
    return RPC_LATER;
}
