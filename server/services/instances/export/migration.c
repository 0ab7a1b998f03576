/* See migration.h. */
#include "migration.h"

#include "sent_volumes.h"
#include "server/core/base/project.h"
#include "server/services/instances/create/copy_source.h"
#include "server/services/instances/move/root_transfer.h"
#include "server/services/transfer/migration.h"
#include "server/services/transfer/source_claim.h"
#include "server/services/volumes/volumes.h"
#include <string.h>

struct sending {
    struct transfer transfer;
    struct copy_source from;
    bool keeps_source;
};

static int read_volume_settings(struct sql *sql, void *ud, struct error *err)
{
    struct sending *in = ud;
    struct transfer *transfer = &in->transfer;
    struct arena *arena = op_arena(transfer->op);
    const int64_t id = in->from.instance->id;
    for (size_t i = 0; i < transfer->snapshot_count; i++) {
        struct transfer_part *part = &transfer->snapshots[i];
        if (volume_settings_read(sql, id, part->name, arena, &part->config, &part->description, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return volume_settings_read(sql, id, in->from.snapshot != NULL ? in->from.snapshot->name : NULL, arena,
                                &transfer->volume.config, &transfer->volume.description, err);
}

static int write_kept(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct sending *in = ud;
    return copy_source_keep(sql, op_uuid(in->transfer.op), JOB_SEND, &in->from, err);
}

/* If the client may delete the instance afterwards, later changes would be lost. A running container therefore stays
 * frozen instead of being read from a hidden snapshot, and a stopped instance admits no change. */
static int shorten_claim(struct sending *in, struct source_claim *claim, struct error *err)
{
    if (op_write(in->transfer.op, "keep", write_kept, in, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    const bool is_machine = in->from.instance->type == INSTANCE_TYPE_MACHINE;
    if (in->from.snapshot != NULL || (in->keeps_source && !is_machine)) {
        return source_claim_shorten(claim, err);
    }
    const bool runs = code_alive(instance_live_status(in->from.instance, in->from.spec, op_arena(in->transfer.op)));
    if (runs && is_machine && claim->volume_count > 0) { /* its member would copy only the root by itself */
        return source_claim_shorten(claim, err);
    }
    in->transfer.freezes_source = true;
    const bool admits_changes = runs ? source_claim_admits_changes(claim) : in->keeps_source;
    return admits_changes ? job_enter_phase(claim->job, JOB_PHASE_COPY, claim->id, err) : STATUS_OK;
}

static int claim_and_send(struct sending *in, const Covey__V1__RenameInstanceRequest *request, struct error *err)
{
    struct arena *arena = op_arena(in->transfer.op);
    Covey__V1__InstanceSource source = COVEY__V1__INSTANCE_SOURCE__INIT;
    in->keeps_source = request->keeps_source;
    source.source = request->old_name;
    source.instance_only = request->instance_only || request->container_only;
    struct job_request claims = {.wait = JOB_WAIT_USER};
    AUTO(job_end) struct job *job = NULL;
    if (copy_source_add_claim(&claims, JOB_SEND, request->project, &source, in->transfer.op, err) != STATUS_OK ||
        job_begin(&claims, &job, err) != STATUS_OK ||
        copy_source_open(&in->transfer, request->project, &source, job, &in->from, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (in->transfer.from != op_member(in->transfer.op)) {
        return error_set(err, STATUS_ABORTED, "The instance has moved to another member: start the migration again");
    }
    for (size_t i = 0; i < in->from.other_count; i++) {
        transfer_add_snapshot(&in->transfer, root_transfer_snapshot(&in->from.others[i], in->from.spec, arena));
    }
    struct sent_volumes sent = {&in->transfer, &in->from, !source.instance_only};
    AUTO(job_end) struct job *volume_job = NULL;
    if (!request->share_volumes && sent_volumes_open(&sent, &volume_job, err) != STATUS_OK) {
        return (int)err->code;
    }
    /* Without hidden snapshots, the member pauses the instance while it sends the root and the volumes. */
    AUTO(source_claim_end)
    struct source_claim claim = {&in->transfer,
                                 job,
                                 JOB_SEND,
                                 in->from.instance->id,
                                 in->from.instance->pool_id,
                                 .volumes = sent.carried.volumes,
                                 .volume_count = sent.carried.count,
                                 .volume_job = volume_job,
                                 .accepts_inconsistent = true};
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_volume_settings, in, NULL, err) != STATUS_OK ||
        shorten_claim(in, &claim, err) != STATUS_OK ||
        migration_send_instance(&in->transfer, request->push, &sent.carried, err) != STATUS_OK) {
        return (int)err->code;
    }
    sent_volumes_report(&sent);
    return STATUS_OK;
}

static int send_run(struct op *op, struct error *err)
{
    struct sending in = {0};
    const Covey__V1__RenameInstanceRequest *request =
        (const Covey__V1__RenameInstanceRequest *)op_request(op, &covey__v1__rename_instance_request__descriptor, err);
    transfer_init(&in.transfer, op);
    in.transfer.from = op_member(op);
    if (request == NULL || migration_await_receiver(&in.transfer, request->push, err) != STATUS_OK) {
        return (int)err->code;
    }
    const int status = claim_and_send(&in, request, err);
    if (status != STATUS_OK) {
        migration_cancel(op_member(op), op_uuid(op));
    }
    return status;
}

static const struct op_kind send_kind = {
    .type = KIND_SEND, .description = "Migrating instance", .class = OP_WEBSOCKET, .may_cancel = true, .run = send_run};
static const struct op_kind push_kind = {.type = KIND_SEND_PUSHING,
                                         .description = "Migrating instance",
                                         .class = OP_TASK,
                                         .may_cancel = true,
                                         .run = send_run};

int snapshot_send(struct rpc_call *call, const Covey__V1__RenameInstanceSnapshotRequest *request,
                  Covey__V1__Operation **out, struct error *err)
{
    Covey__V1__RenameInstanceRequest sent = COVEY__V1__RENAME_INSTANCE_REQUEST__INIT;
    sent.old_name = arena_printf(rpc_arena(call), "%s/%s", request->instance, request->old_name);
    sent.project = request->project;
    sent.push = request->push;
    sent._live_case = COVEY__V1__RENAME_INSTANCE_REQUEST___LIVE_LIVE; /* explicitly false: a snapshot never runs */
    return instance_send(call, &sent, out, err);
}

static int check_sendable(const Covey__V1__RenameInstanceRequest *request, const char *name, struct op_spec *op,
                          struct arena *arena, struct error *err)
{
    const bool live = request->_live_case == COVEY__V1__RENAME_INSTANCE_REQUEST___LIVE__NOT_SET || request->live;
    struct instance *instance = NULL;
    Covey__Internal__V1__InstanceSpec *spec = NULL;
    if (instance_find(op->project, name, arena, &instance, &spec, err) != STATUS_OK ||
        instance_reachable(instance, err) != STATUS_OK) {
        return (int)err->code;
    }
    op->member = instance->member;
    if (live && code_alive(instance_live_status(instance, spec, arena))) {
        return error_because(err, CAUSE_RUNNING, STATUS_FAILED_PRECONDITION,
                             "Unable to perform container live migration. CRIU isn't installed on the source server");
    }
    return STATUS_OK;
}

int instance_send(struct rpc_call *call, const Covey__V1__RenameInstanceRequest *request, Covey__V1__Operation **out,
                  struct error *err)
{
    struct arena *arena = rpc_arena(call);
    const char *project = project_or_default(request->project);
    const char *name = arena_printf(arena, "%.*s", (int)strcspn(request->old_name, "/"), request->old_name);
    Covey__V1__RenameInstanceRequest stored = COVEY__V1__RENAME_INSTANCE_REQUEST__INIT;
    struct op_spec op = {.kind = request->push != NULL ? &push_kind : &send_kind,
                         .project = project,
                         .resources_json = instance_resources(arena, project, name),
                         .request = &stored.base};
    stored.old_name = request->old_name;
    stored.project = (char *)project;
    stored.instance_only = request->instance_only;
    stored.container_only = request->container_only;
    stored.keeps_source = request->keeps_source;
    stored.share_volumes = request->share_volumes;
    stored.push = migration_target(request->push, &op.metadata_json, arena, err);
    if (stored.push == NULL) {
        return (int)err->code;
    }
    const int checks = check_sendable(request, name, &op, arena, err);
    return op_create_checked(call, &op, checks, out, err);
}

void migration_register(void)
{
    op_register(&send_kind);
    op_register(&push_kind);
}
