/* Instances.LaunchInstance and MoveInstance, on the member that receives them. Each requests an operation as a client
 * would, waits for its end, and fetches the instance. One step runs at a time, so a sequence needs no lock. */
#include "own_call.h"

#include "proto/core/hint.h"
#include "proto/rpc/error_details.h"
#include "proto/rpc/later.h"
#include "proto/rpc/response_warnings.h"
#include "server/core/audit/audit.h"
#include "server/core/operations/typed.h"
#include "server/services/instances/handlers.h"
#include "server/services/instances/instance.h"
#include <string.h>

enum {
    RETRY_PAUSE_MS = 500,
    RETRIES_MAX = 20, /* of a step after the operation has begun; each may search for a leader */
    FINGERPRINT_DIGITS_MIN = 12,
    FINGERPRINT_DIGITS_MAX = 64,
};

/* Adapts an error about the operation's request to the client's request, which has other fields. */
typedef void error_adapter(const ProtobufCMessage *client_request, struct error *err);

/* Lives in the call's arena, and holds the handler's reference. */
struct sequence {
    struct rpc_call *call;
    const ProtobufCMessage *client_request;
    error_adapter *adapt;
    const char *project;                    /* of the operation */
    Covey__V1__WaitOperationRequest wait;   /* for it */
    Covey__V1__GetInstanceRequest instance; /* as it is afterwards; no name if the operation generates one */
    bool ephemeral;
    unsigned retries;
};

static void fail(const struct sequence *sequence, int status, const struct error *err)
{
    struct error adapted = *err;
    sequence->adapt(sequence->client_request, &adapted);
    rpc_settle(sequence->call, NULL, status, &adapted);
}

/* The work has begun, so the client must not get an error that says nothing was done. */
static void retry_or_fail(struct sequence *sequence, void (*step)(void *ud), int status, const struct error *err)
{
    struct error unknown = ERROR_INIT;
    if (!own_call_may_recover(status) || rpc_call_cancelled(sequence->call) ||
        rpc_call_deadline_left_ms(sequence->call) == 0) {
        rpc_settle(sequence->call, NULL, status, err);
    } else if (++sequence->retries <= RETRIES_MAX) {
        rpc_run_later(RETRY_PAUSE_MS, step, sequence);
    } else {
        error_set(&unknown, STATUS_UNKNOWN, "The result of operation %s is not known: %s", sequence->wait.id,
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
    instance.project = (char *)sequence->project;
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
    } else if (status == STATUS_NOT_FOUND && sequence->ephemeral) {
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
static int read_failure(const Covey__V1__Operation *operation, struct error *failure)
{
    if (operation->error == NULL) { /* a leader of version 0.3 reports only the text */
        return error_set(failure, STATUS_FAILED_PRECONDITION, "%s", operation->err);
    }
    const int code = error_details_read(operation->error, failure);
    if (code == STATUS_UNAVAILABLE || code == STATUS_UNKNOWN || code == STATUS_DEADLINE_EXCEEDED) {
        failure->code = STATUS_ABORTED;
    }
    failure->retry_ms = 0;
    return (int)failure->code;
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
        fail(sequence, read_failure(operation, &failure), &failure);
        return;
    }
    for (size_t i = 0; i < operation->n_warnings; i++) {
        rpc_warn(sequence->call, "%s", operation->warnings[i]);
    }
    if (str_empty(sequence->instance.name)) {
        sequence->instance.name = op_instance_name(operation, rpc_arena(sequence->call));
    }
    sequence->retries = 0;
    fetch_instance(sequence);
}

static void await_operation(void *ud)
{
    struct sequence *sequence = ud;
    own_call_start(sequence->call, "/covey.v1.Operations/WaitOperation", &sequence->wait.base, 0, on_ended, sequence);
}

/* The call's own record is written at its end, which the operation may outlive. */
static void audit_acceptance(const struct sequence *sequence)
{
    const char *name = sequence->instance.name;
    audit_record(&(struct audit_event){
        .caller = rpc_caller(sequence->call),
        .method = strrchr(rpc_call_method(sequence->call)->path, '.') + 1,
        .result = "accepted",
        .project = sequence->project,
        .detail = str_empty(name) ? NULL : arena_printf(rpc_arena(sequence->call), "instance=%s", name),
        .operation = sequence->wait.id});
}

static void on_accepted(int status, const ProtobufCMessage *response, const struct error *err, void *ud)
{
    struct sequence *sequence = ud;
    if (status != STATUS_OK) {
        fail(sequence, status, err);
        return;
    }
    sequence->wait.id = arena_strdup(rpc_arena(sequence->call), ((const Covey__V1__Operation *)response)->id);
    audit_acceptance(sequence);
    await_operation(sequence);
}

/* `name` and `project` identify the instance after the operation. */
static struct sequence *sequence_create(struct rpc_call *call, const ProtobufCMessage *client_request,
                                        error_adapter *adapt, char *name, char *project)
{
    struct sequence *sequence = arena_alloc(rpc_arena(call), sizeof *sequence);
    *sequence = (struct sequence){.call = call,
                                  .client_request = client_request,
                                  .adapt = adapt,
                                  .project = project_or_default(codec_get_string(client_request, "project")),
                                  .wait = COVEY__V1__WAIT_OPERATION_REQUEST__INIT,
                                  .instance = COVEY__V1__GET_INSTANCE_REQUEST__INIT};
    sequence->ephemeral = codec_get_int(client_request, "ephemeral") != 0;
    sequence->instance.name = name;
    sequence->instance.project = project;
    return sequence;
}

/* ---- launching ---- */

static bool is_fingerprint(const char *image)
{
    const size_t digits = strspn(image, "0123456789abcdef");
    return image[digits] == '\0' && digits >= FINGERPRINT_DIGITS_MIN && digits <= FINGERPRINT_DIGITS_MAX;
}

static int read_source(const Covey__V1__LaunchInstanceRequest *request, Covey__V1__InstanceSource *source,
                       struct error *err)
{
    if (str_empty(request->image)) {
        return error_invalid(err, "image", "image must be the alias or the fingerprint of an image");
    }
    if (str_empty(request->image_server) && !str_empty(request->image_protocol)) {
        return error_invalid(err, "image_protocol", "image_protocol needs image_server");
    }
    source->type = "image";
    if (is_fingerprint(request->image)) {
        source->fingerprint = request->image;
    } else {
        source->alias = request->image;
    }
    if (!str_empty(request->image_server)) {
        source->server = request->image_server;
        source->protocol = str_empty(request->image_protocol) ? "simplestreams" : request->image_protocol;
        source->mode = "pull";
    }
    return STATUS_OK;
}

static int read_type(const Covey__V1__LaunchInstanceRequest *request, char **name, struct error *err)
{
    switch (request->type) {
    case COVEY__V1__INSTANCE_TYPE__INSTANCE_TYPE_UNSPECIFIED:
        return STATUS_OK;
    case COVEY__V1__INSTANCE_TYPE__INSTANCE_TYPE_CONTAINER:
        *name = "container";
        return STATUS_OK;
    case COVEY__V1__INSTANCE_TYPE__INSTANCE_TYPE_VIRTUAL_MACHINE:
        *name = "virtual-machine";
        return STATUS_OK;
    default:
        return error_invalid(err, "type", "type must be a value of InstanceType");
    }
}

static void adapt_launch_error(const ProtobufCMessage *client_request, struct error *err)
{
    if (str_eq(err->field, "source.server")) {
        error_field(err, "image_server");
    } else if (str_eq(err->field, "source.protocol")) {
        error_field(err, "image_protocol");
    } else if (str_prefix(err->field, "source") || err->cause == CAUSE_NO_IMAGE) {
        error_field(err, "image");
    }
}

int launch_instance(struct rpc_call *call, const Covey__V1__LaunchInstanceRequest *request,
                    Covey__V1__Instance **response, struct error *err, void *ud)
{
    Covey__V1__CreateInstanceRequest create = COVEY__V1__CREATE_INSTANCE_REQUEST__INIT;
    Covey__V1__InstanceSource source = COVEY__V1__INSTANCE_SOURCE__INIT;
    Covey__V1__StringList profiles = COVEY__V1__STRING_LIST__INIT;
    if (read_source(request, &source, err) != STATUS_OK || read_type(request, &create.type, err) != STATUS_OK) {
        return (int)err->code;
    }
    profiles.values = request->profiles;
    profiles.n_values = request->n_profiles;
    create.name = request->name;
    create.project = request->project;
    create.source = &source;
    create.profiles = request->n_profiles > 0 ? &profiles : NULL;
    /* The entries of maps with the same types have the same layout and encoding. */
    create.config = (Covey__V1__CreateInstanceRequest__ConfigEntry **)request->config;
    create.n_config = request->n_config;
    create.devices = (Covey__V1__CreateInstanceRequest__DevicesEntry **)request->devices;
    create.n_devices = request->n_devices;
    create.target = request->target;
    create.ephemeral = request->ephemeral;
    create.description = request->description;
    create.start = true;
    struct sequence *sequence =
        sequence_create(call, &request->base, adapt_launch_error, request->name, request->project);
    own_call_start(call, "/covey.v1.Instances/CreateInstance", &create.base, 0, on_accepted, sequence);
    return RPC_LATER;
}

/* ---- moving ---- */

static void adapt_move_error(const ProtobufCMessage *client_request, struct error *err)
{
    const Covey__V1__MoveInstanceRequest *request = (const Covey__V1__MoveInstanceRequest *)client_request;
    if (str_eq(err->field, "name") && !str_empty(request->new_name)) {
        error_field(err, "new_name");
    } else if (err->cause == CAUSE_NO_POOL && !str_empty(request->pool)) {
        error_field(err, "pool");
    } else if (err->cause == CAUSE_RUNNING && !request->restart) {
        error_hint(err, "in MoveInstance, set the field restart");
    }
}

int move_instance(struct rpc_call *call, const Covey__V1__MoveInstanceRequest *request, Covey__V1__Instance **response,
                  struct error *err, void *ud)
{
    Covey__V1__RenameInstanceRequest move = COVEY__V1__RENAME_INSTANCE_REQUEST__INIT;
    if (str_empty(request->name)) {
        return error_invalid(err, "name", "name must be the name of an instance");
    }
    if (str_empty(request->target) && str_empty(request->pool) && str_empty(request->target_project)) {
        return error_invalid(err, "target", "A move needs target, pool or target_project");
    }
    move.migration = true;
    move.old_name = request->name;
    move.project = request->project;
    move.name = str_empty(request->new_name) ? request->name : request->new_name;
    move.target = request->target;
    move.pool = request->pool;
    move.target_project = request->target_project;
    move._live_case = COVEY__V1__RENAME_INSTANCE_REQUEST___LIVE_LIVE;
    move.live = !request->restart;
    char *project = str_empty(request->target_project) ? request->project : request->target_project;
    struct sequence *sequence = sequence_create(call, &request->base, adapt_move_error, move.name, project);
    own_call_start(call, "/covey.v1.Instances/RenameInstance", &move.base, 0, on_accepted, sequence);
    return RPC_LATER;
}
