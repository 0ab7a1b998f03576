/* The request for an update of an instance's replicas, and its operation. send.c does the work. */
#include "replicas.h"

#include "server/core/base/names.h"
#include "server/core/operations/interrupt.h"

enum { TURN_MS = 24 * 3600 * 1000, TURN_POLL_MS = 100 };

int replicas_lock(const char *uuid, struct error *err)
{
    const int64_t until_ms = time_mono_ms() + TURN_MS;
    while (name_lock(REPLICAS_LOCK, uuid, ERROR_IGNORED) != STATUS_OK) { /* each try waits */
        if (!daemon_leads(the_daemon)) {
            return error_set(err, STATUS_UNAVAILABLE, "This member is no longer the leader");
        }
        if (time_mono_ms() >= until_ms) {
            return error_set(err, STATUS_FAILED_PRECONDITION,
                             "Another update or verification of the instance's replicas has run for more than a day");
        }
    }
    return STATUS_OK;
}

/* Unlike the wait for the lock itself, this one can be cancelled. */
static int await_turn(const struct op *op, const char *uuid, struct error *err)
{
    const int64_t until_ms = time_mono_ms() + TURN_MS;
    while (name_locked(REPLICAS_LOCK, uuid) && !op_cancelled(op) && daemon_leads(the_daemon) &&
           time_mono_ms() < until_ms && background_pause(TURN_POLL_MS)) {
    }
    return op_check_cancelled(op, err) == STATUS_OK ? replicas_lock(uuid, err) : (int)err->code;
}

static int replicate_run(struct op *op, struct error *err)
{
    const Covey__V1__InstanceReplicasRequest *request = (const Covey__V1__InstanceReplicasRequest *)op_request(
        op, &covey__v1__instance_replicas_request__descriptor, err);
    if (request == NULL) {
        return (int)err->code;
    }
    struct instance *instance = NULL;
    if (instance_find(project_or_default(request->project), request->instance, op_arena(op), &instance, NULL, err) !=
            STATUS_OK ||
        await_turn(op, instance_uuid(instance), err) != STATUS_OK) { /* scheduled and requested runs take turns */
        return (int)err->code;
    }
    const int status = replicas_send(op, request, instance_uuid(instance), err);
    name_unlock(REPLICAS_LOCK, instance_uuid(instance));
    return status;
}

static const struct op_kind replicate_kind = {.type = KIND_REPLICATE,
                                              .description = "Replicating instance",
                                              .class = OP_TASK,
                                              .may_cancel = true,
                                              .ends_at_stop = true,
                                              .run = replicate_run};

/* ---- the request ---- */

struct replication_request {
    const Covey__V1__InstanceReplicasRequest *request;
    const char *project;
    struct arena *arena;
    struct instance *instance;
};

static int check_request(struct sql *sql, void *ud, struct error *err)
{
    struct replication_request *in = ud;
    if (instance_load(sql, in->project, in->request->instance, in->arena, &in->instance, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (in->instance->phase != PHASE_CREATED) {
        return error_because(err, CAUSE_IN_PROGRESS, STATUS_FAILED_PRECONDITION,
                             "The instance is being created or deleted");
    }
    return replicas_wanted(in->instance) > 0
               ? STATUS_OK
               : error_set(err, STATUS_FAILED_PRECONDITION,
                           "The instance has no replicas: " REPLICA_MEMBERS " is not set");
}

int update_instance_replicas(struct rpc_call *call, const Covey__V1__InstanceReplicasRequest *request,
                             Covey__V1__Operation **response, struct error *err, void *ud)
{
    struct replication_request in = {
        .request = request, .project = project_or_default(request->project), .arena = rpc_arena(call)};
    int checks = daemon_read(the_daemon, DB_LINEARIZABLE, check_request, &in, NULL, err);
    if (checks == STATUS_OK) {
        checks = instance_reachable(in.instance, err);
    }
    const struct op_spec op = {.kind = &replicate_kind,
                               .project = in.project,
                               .member = in.instance != NULL ? in.instance->member : 0,
                               .resources_json = instance_resources(in.arena, in.project, request->instance),
                               .request = &request->base};
    return op_create_checked(call, &op, checks, response, err);
}

void replicas_send_register(void)
{
    op_register(&replicate_kind);
}
