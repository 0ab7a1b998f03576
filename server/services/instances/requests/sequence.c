/* See sequence.h. */
#include "sequence.h"

#include "own_call.h"
#include "proto/rpc/error_details.h"
#include "proto/rpc/later.h"
#include "proto/rpc/response_warnings.h"
#include "server/core/audit/audit.h"
#include "server/core/operations/typed.h"
#include "server/services/instances/instance.h"
#include <string.h>

enum {
    RETRY_PAUSE_MS = 500,
    RETRIES_MAX = 20, /* of a step after the operation has begun; each may search for a leader */
};

/* The work has begun, so the client must not get an error that says nothing was done. */
static void retry_or_fail(struct sequence *sequence, void (*step)(void *ud), int status, const struct error *err)
{
    struct error unknown = ERROR_INIT;
    if (!own_call_may_recover(status) || rpc_call_cancelled(sequence->call) ||
        rpc_call_deadline_left_ms(sequence->call) == 0) {
        rpc_settle(sequence->call, NULL, status, err);
    } else if (++sequence->operation.retries <= RETRIES_MAX) {
        rpc_run_later(RETRY_PAUSE_MS, step, sequence);
    } else {
        error_set(&unknown, STATUS_UNKNOWN, "The result of operation %s is not known: %s", sequence->operation.wait.id,
                  err->text);
        rpc_settle(sequence->call, NULL, STATUS_UNKNOWN, &unknown);
    }
}

static void fetch_instance(void *ud);

/* An ephemeral instance may have run, and been deleted, before it can be fetched. */
static void answer_with_stopped(struct sequence *sequence)
{
    Covey__V1__Instance instance = COVEY__V1__INSTANCE__INIT;
    instance.name = sequence->instance.name;
    instance.project = (char *)sequence->operation.project;
    instance.ephemeral = true;
    instance.status = "Stopped";
    instance.status_code = CODE_STOPPED;
    rpc_settle(sequence->call, &instance.base, STATUS_OK, NULL);
}

static void on_fetched(int status, const ProtobufCMessage *response, const struct error *err, void *ud)
{
    struct sequence *sequence = ud;
    if (status == STATUS_OK) {
        rpc_settle(sequence->call, response, STATUS_OK, NULL);
    } else if (status == STATUS_NOT_FOUND && sequence->may_vanish) {
        answer_with_stopped(sequence);
    } else {
        retry_or_fail(sequence, fetch_instance, status, err);
    }
}

static void fetch_instance(void *ud)
{
    struct sequence *sequence = ud;
    own_call_start(sequence->call, "/covey.v1.Instances/GetInstance", &sequence->instance.base, 0, on_fetched,
                   sequence);
}

static void await_operation(void *ud);

/* The failure is final, so it must not look like a lost connection, after which clients repeat the call. */
static void read_failure(const Covey__V1__Operation *operation, struct error *failure)
{
    if (operation->error == NULL) { /* version 0.3 stored only the text */
        error_set(failure, STATUS_FAILED_PRECONDITION, "%s", operation->err);
        return;
    }
    const int code = error_details_read(operation->error, failure);
    if (code == STATUS_UNAVAILABLE || code == STATUS_UNKNOWN || code == STATUS_DEADLINE_EXCEEDED) {
        failure->code = STATUS_ABORTED;
    }
    failure->retry_ms = 0;
}

static void on_ended(int status, const ProtobufCMessage *response, const struct error *err, void *ud)
{
    struct sequence *sequence = ud;
    const Covey__V1__Operation *operation = (const Covey__V1__Operation *)response;
    struct error failure = ERROR_INIT;
    if (status != STATUS_OK) {
        retry_or_fail(sequence, await_operation, status, err);
        return;
    }
    if (operation->status_code != OP_SUCCESS) {
        read_failure(operation, &failure);
        sequence->operation.next(sequence, &failure);
        return;
    }
    for (size_t i = 0; i < operation->n_warnings; i++) {
        rpc_warn(sequence->call, "%s", operation->warnings[i]);
    }
    if (str_empty(sequence->instance.name)) {
        sequence->instance.name = op_instance_name(operation, rpc_arena(sequence->call));
    }
    sequence->operation.next(sequence, NULL);
}

static void await_operation(void *ud)
{
    struct sequence *sequence = ud;
    own_call_start(sequence->call, "/covey.v1.Operations/WaitOperation", &sequence->operation.wait.base, 0, on_ended,
                   sequence);
}

/* The call's own record is written at its end, which the operation may outlive. */
static void audit_acceptance(const struct sequence *sequence)
{
    const char *name = sequence->instance.name;
    audit_record(&(struct audit_event){
        .caller = rpc_caller(sequence->call),
        .method = strrchr(rpc_call_method(sequence->call)->path, '.') + 1,
        .result = "accepted",
        .project = sequence->operation.project,
        .detail = str_empty(name) ? NULL : arena_printf(rpc_arena(sequence->call), "instance=%s", name),
        .operation = sequence->operation.wait.id});
}

static void on_accepted(int status, const ProtobufCMessage *response, const struct error *err, void *ud)
{
    struct sequence *sequence = ud;
    if (status != STATUS_OK) {
        sequence->operation.next(sequence, err);
        return;
    }
    sequence->operation.wait.id = arena_strdup(rpc_arena(sequence->call), ((const Covey__V1__Operation *)response)->id);
    audit_acceptance(sequence);
    await_operation(sequence);
}

void sequence_init(struct sequence *sequence, struct rpc_call *call, const ProtobufCMessage *client_request, char *name,
                   char *project)
{
    *sequence = (struct sequence){
        .call = call,
        .client_request = client_request,
        .instance = COVEY__V1__GET_INSTANCE_REQUEST__INIT,
        .operation = {.project = project_or_default(codec_get_string(client_request, "project")),
                      .wait = COVEY__V1__WAIT_OPERATION_REQUEST__INIT},
    };
    sequence->instance.name = name;
    sequence->instance.project = project;
}

void sequence_run(struct sequence *sequence, const char *path, const ProtobufCMessage *request, const char *request_id,
                  sequence_step *next)
{
    sequence->operation.next = next;
    sequence->operation.retries = 0;
    own_call_write(sequence->call, path, request, request_id != NULL ? request_id : rpc_request_id(sequence->call),
                   on_accepted, sequence);
}

void sequence_answer(struct sequence *sequence, const struct error *failure)
{
    if (failure != NULL) {
        rpc_settle(sequence->call, NULL, (int)failure->code, failure);
        return;
    }
    sequence->operation.retries = 0;
    fetch_instance(sequence);
}
