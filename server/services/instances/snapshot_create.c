/* Taking snapshots. The row is written with the operation, the member makes the volume, and the row counts when that is
 * there; whoever dies meanwhile, the next run goes on with the same volume, or the sweep removes it. */
#include "lifecycle.h"
#include "snapshots.h"

#include "server/core/base/project.h"
#include "server/core/base/restrictions.h"
#include "server/core/base/timestamp.h"
#include "server/cluster/members.h"
#include "server/model/schedule.h"
#include "server/services/volumes/volumes.h"
#include <string.h>

struct taking {
    const Covey__V1__CreateInstanceSnapshotRequest *request;
    struct arena *arena;
    const char *project;
    int64_t expires_ns, now_ns;
    char name[SNAPSHOT_NAME_BYTES_MAX + 1];
};

/* ---- with the operation ---- */

static int pick_name(struct sql *sql, const struct instance *instance, struct taking *in, struct error *err)
{
    static const char query[] = "SELECT name FROM instances_snapshots WHERE instance_id = ?1";
    struct snapshot_names taken = {0};
    if (snapshot_names_load(sql, query, instance->id, in->arena, &taken, err) != STATUS_OK) {
        return err->code;
    }
    if (str_empty(in->request->name)) {
        return snapshot_name_new(settings_get(&instance->expanded.config, "snapshots.pattern"), in->now_ns, &taken,
                                 in->name, err);
    }
    snprintf(in->name, sizeof in->name, "%s", in->request->name);
    return snapshot_names_has(&taken, in->name)
               ? error_set(err, STATUS_ALREADY_EXISTS, "Snapshot \"%s/%s\" already exists", instance->name, in->name)
               : STATUS_OK;
}

static int pick_expiry(const struct instance *instance, struct taking *in, struct error *err)
{
    return in->request->expires_at != NULL /* the year 1 says: never */
               ? STATUS_OK
               : snapshot_expiry(settings_get(&instance->expanded.config, "snapshots.expiry"), in->now_ns,
                                 &in->expires_ns, err);
}

static Covey__V1__InstanceSnapshot *describe(const struct instance *instance, struct arena *arena)
{
    Covey__V1__InstanceSnapshot *out = arena_alloc(arena, sizeof *out);
    covey__v1__instance_snapshot__init(out);
    out->architecture = (char *)architecture_name((int)instance->architecture);
    out->config = settings_to_map(&instance->own.config, &covey__v1__instance_snapshot__config_entry__descriptor,
                                  &out->n_config, arena);
    out->devices = devices_to_map(&instance->own.devices, &covey__v1__instance_snapshot__devices_entry__descriptor,
                                  &out->n_devices, arena);
    out->expanded_config =
        settings_to_map(&instance->expanded.config, &covey__v1__instance_snapshot__expanded_config_entry__descriptor,
                        &out->n_expanded_config, arena);
    out->expanded_devices =
        devices_to_map(&instance->expanded.devices, &covey__v1__instance_snapshot__expanded_devices_entry__descriptor,
                       &out->n_expanded_devices, arena);
    out->ephemeral = instance->ephemeral;
    out->profiles = instance->profiles;
    out->n_profiles = instance->profile_count;
    out->last_used_at = timestamp_make(instance->used_ns, arena);
    return out;
}

static int prepare(struct sql *sql, void *ud, const char *uuid, struct error *err)
{
    struct taking *in = ud;
    struct instance *instance = NULL;
    if (instance_load(sql, in->project, in->request->instance, in->arena, &instance, err) != STATUS_OK ||
        snapshots_ready(sql, err) != STATUS_OK) {
        return err->code;
    }
    if (instance->phase != PHASE_CREATED) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "Instance is busy running a \"%s\" operation",
                         instance->phase == PHASE_CREATING ? "create" : "delete");
    }
    bool blocked = false;
    if (project_blocks(sql, instance->project_id, "restricted.snapshots", &blocked, err) != STATUS_OK || blocked) {
        return blocked ? error_set(err, STATUS_PERMISSION_DENIED, "Project \"%s\" doesn't allow for snapshot creation",
                                   instance->project)
                       : (int)err->code;
    }
    if (pick_name(sql, instance, in, err) != STATUS_OK || pick_expiry(instance, in, err) != STATUS_OK) {
        return err->code;
    }
    const struct snapshot made = {.instance_id = instance->id,
                                  .name = in->name,
                                  .created_ns = in->now_ns,
                                  .expires_ns = in->expires_ns,
                                  .was = describe(instance, in->arena)};
    return snapshot_insert(sql, &made, uuid, err) == STATUS_OK ? volume_settings_keep(sql, uuid, err) : (int)err->code;
}

/* ---- the operation ---- */

struct run {
    struct op *op;
    struct arena *arena;
    struct snapshot_filter filter; /* finds the snapshot: a bulk start takes one of each instance */
    struct snapshot *snapshot;
    struct instance *instance;
    Covey__Internal__V1__InstanceSpec *spec;
    size_t count;
};

static int read_run(struct sql *sql, void *ud, struct error *err)
{
    struct run *run = ud;
    struct arena *arena = run->arena;
    int status = snapshots_load(sql, &run->filter, arena, &run->snapshot, &run->count, err);
    if (status != STATUS_OK || run->count == 0) {
        return status;
    }
    status = instance_load_id(sql, run->snapshot->instance_id, arena, &run->instance, err);
    return status == STATUS_OK ? instance_agent_spec(sql, run->instance, arena, &run->spec, err) : status;
}

static int write_taken(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct run *run = ud;
    return sql_exec(sql, err, "UPDATE instances_snapshots SET operation = '' WHERE id = ?1", "i", run->filter.id);
}

static int write_given_up(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    return snapshots_drop(sql, &((const struct run *)ud)->filter, NULL, err);
}

static int take(struct run *run, struct error *err)
{
    struct arena *arena = run->arena;
    ProtobufCMessage *answer = NULL;
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_run, run, NULL, err) !=
        STATUS_OK) { /* whoever held it may have changed it */
        return err->code;
    }
    if (run->count == 0) {
        return error_set(err, STATUS_ABORTED, "The instance was deleted meanwhile");
    }
    Covey__Internal__V1__SnapshotVolumeRequest request = COVEY__INTERNAL__V1__SNAPSHOT_VOLUME_REQUEST__INIT;
    request.volume = root_volume(run->spec, arena);
    request.snapshot = snapshot_volume(run->snapshot->volume, run->spec, arena);
    int status = agent_call_leading(the_daemon, run->instance->member, "SnapshotVolume", &request.base, &answer, arena,
                                    INSTANCE_CREATE_MS, err);
    crash_point("snapshot:made");
    return status == STATUS_OK ? instance_step(run->op, "taken", write_taken, run, run->instance->id, err) : status;
}

/* Makes the snapshot whose row names the operation; `instance` 0: of whichever instance. */
static int make_snapshot(struct op *op, int64_t instance, struct arena *arena, struct error *err)
{
    struct run run = {.op = op, .arena = arena, .filter = {.instance = instance, .operation = op_uuid(op)}};
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_run, &run, NULL, err) != STATUS_OK || run.count == 0) {
        return err->code; /* without a row: done by an earlier run */
    }
    int64_t id = run.instance->id;
    run.filter.id = run.snapshot->id;
    int status = instance_enter(id, "snapshot", false, err);
    if (status == STATUS_OK) {
        status = take(&run, err);
        if (status == STATUS_OK) { /* under the lock, so that no rename comes in between */
            instance_name_snapshot(run.instance, run.spec, run.snapshot, arena);
        }
        instance_leave(id);
    }
    if (status == STATUS_OK) {
        snapshot_event("instance-snapshot-created", run.instance, run.snapshot->name, op_requestor(op), NULL);
    } else if (status != STATUS_UNKNOWN && !err->not_leader) {
        struct error undone = ERROR_INIT;
        if (instance_step(op, "undo-snapshot", write_given_up, &run, id, &undone) != STATUS_OK) {
            log_warn("instance.snapshot", "instance=%s error=\"%s\"", run.instance->name,
                     undone.text); /* the sweep finds it without its operation */
        }
        copies_remove(instance_uuid(run.instance));
    }
    return status;
}

static int create_run(struct op *op, struct error *err)
{
    return make_snapshot(op, 0, op_arena(op), err);
}

struct startup {
    struct taking taking;
    const char *operation;
};

static int write_startup(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    struct startup *in = ud;
    return prepare(sql, &in->taking, in->operation, err);
}

void snapshot_at_start(struct op *op, const struct instance *instance)
{
    const char *schedule = settings_get(&instance->expanded.config, "snapshots.schedule");
    if (str_empty(schedule) || !schedule_at_start(schedule)) {
        return;
    }
    struct arena arena;
    struct error err = ERROR_INIT;
    Covey__V1__CreateInstanceSnapshotRequest request = COVEY__V1__CREATE_INSTANCE_SNAPSHOT_REQUEST__INIT;
    request.instance = (char *)instance->name;
    struct startup in = {
        .taking = {.request = &request, .arena = &arena, .project = instance->project, .now_ns = time_unix_ns()},
        .operation = op_uuid(op)};
    arena_init(&arena);
    if (instance_step(op, "startup-snapshot", write_startup, &in, instance->id, &err) != STATUS_OK ||
        make_snapshot(op, instance->id, &arena, &err) != STATUS_OK) {
        log_warn("snapshots.schedule", "instance=%s project=%s error=\"%s\"", instance->name, instance->project,
                 err.text);
    }
    arena_clear(&arena);
}

static const struct op_kind create_kind = {
    .type = KIND_SNAPSHOT_CREATE, .description = "Snapshotting instance", .class = OP_TASK, .run = create_run};

int create_instance_snapshot(struct rpc_call *call, const ProtobufCMessage *message, ProtobufCMessage **response,
                             struct error *err, void *ud)
{
    const Covey__V1__CreateInstanceSnapshotRequest *request = (const Covey__V1__CreateInstanceSnapshotRequest *)message;
    struct taking in = {.request = request,
                        .arena = rpc_arena(call),
                        .project = project_or_default(request->project),
                        .now_ns = time_unix_ns()};
    struct instance *instance = NULL;
    Covey__V1__Operation *operation = NULL;
    if (timestamp_read(request->expires_at, "expires_at", &in.expires_ns, err) != STATUS_OK ||
        (!str_empty(request->name) && snapshot_name_check(request->name, err) != STATUS_OK)) {
        return err->code;
    }
    if (request->stateful) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "Unable to create a stateful snapshot. CRIU isn't installed");
    }
    int checks = instance_find(in.project, request->instance, in.arena, &instance, NULL, err);
    checks = checks == STATUS_OK ? instance_reachable(instance, err) : checks;
    struct op_spec op = {.kind = &create_kind,
                         .project = in.project,
                         .member = instance != NULL ? instance->member : 0,
                         .resources_json = instance_resources(in.arena, in.project, request->instance),
                         .request = &request->base,
                         .prepare = prepare,
                         .ud = &in};
    int status = instance_op(call, &op, checks, &operation, err);
    *response = operation != NULL ? &operation->base : NULL;
    return status;
}

void snapshot_create_register(void)
{
    op_register(&create_kind);
}
