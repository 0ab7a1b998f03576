/* The request for an update of an instance's replicas, and its operation. send.c does the work. */
#include "replicas.h"

#include "queue.h"
#include "send_turn.h"

static int replicate_run(struct op *op, struct error *err)
{
    const Covey__V1__InstanceReplicasRequest *request = (const Covey__V1__InstanceReplicasRequest *)op_request(
        op, &covey__v1__instance_replicas_request__descriptor, err);
    if (request == NULL) {
        return (int)err->code;
    }
    struct instance *instance = NULL;
    if (instance_find(project_or_default(request->project), request->instance, op_arena(op), &instance, NULL, err) !=
        STATUS_OK) {
        return (int)err->code;
    }
    struct replica_turn turn = {.op = op,
                                .instance = instance->id,
                                .uuid = instance_uuid(instance),
                                .is_automatic = replicas_queue_awaits(instance->id, op_uuid(op))};
    const int status = replicas_send(&turn, request, err);
    replica_turn_release(&turn);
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
    const char *project, *id;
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

static int tell_queue(struct sql *sql, void *ud, const char *uuid, struct error *err)
{
    const struct replication_request *in = ud;
    replicas_queue_note_operation(in->instance->id, in->id, uuid);
    return STATUS_OK;
}

int update_instance_replicas(struct rpc_call *call, const Covey__V1__InstanceReplicasRequest *request,
                             Covey__V1__Operation **response, struct error *err, void *ud)
{
    struct replication_request in = {.request = request,
                                     .project = project_or_default(request->project),
                                     .id = rpc_request_id(call),
                                     .arena = rpc_arena(call)};
    int checks = daemon_read(the_daemon, DB_LINEARIZABLE, check_request, &in, NULL, err);
    if (checks == STATUS_OK) {
        checks = instance_reachable(in.instance, err);
    }
    const struct op_spec op = {.kind = &replicate_kind,
                               .project = in.project,
                               .member = in.instance != NULL ? in.instance->member : 0,
                               .resources_json = instance_resources(in.arena, in.project, request->instance),
                               .request = &request->base,
                               .prepare = tell_queue,
                               .ud = &in};
    return op_create_checked(call, &op, checks, response, err);
}

void replicas_send_register(void)
{
    op_register(&replicate_kind);
}
