/* Instances as owners of snapshots (server/services/snapshots): the hooks, and the handlers that change snapshots. */
#include "attached_volumes.h"
#include "server/core/scheduler/results.h"
#include "server/services/instances/export/migration.h"
#include "server/services/instances/machines/mobility.h"
#include "server/services/instances/machines/saved_state.h"
#include "server/services/instances/machines/state_files.h"
#include "server/services/instances/read/pending_items.h"
#include "server/services/instances/read/scheduled.h"
#include "server/services/instances/read/snapshots.h"
#include "snapshot_restore.h"

#include "proto/rpc/omitted.h"
#include "server/cluster/agents.h"
#include "server/cluster/members.h"
#include "server/core/base/etag.h"
#include "server/core/base/restrictions.h"
#include "server/core/base/timestamp.h"
#include "server/model/schedule.h"
#include "server/services/instances/read/unfinished.h"
#include "server/services/volumes/devices.h"
#include "server/services/volumes/volumes.h"
#include <stdcountof.h>

/* ---- hooks ---- */

static void set_object(struct snapshot_target *target, struct instance *instance)
{
    struct snapshot_instance *record = arena_alloc(target->arena, sizeof *record);
    record->instance = instance;
    target->object = (struct snapshot_object){.id = instance->id,
                                              .member = instance->member,
                                              .name = instance->name,
                                              .config = &instance->expanded.config,
                                              .uuid = instance_uuid(instance),
                                              .record = record};
}

static struct instance *instance_of(const struct snapshot_object *object)
{
    const struct snapshot_instance *record = object->record;
    return record->instance;
}

static int find_instance(struct sql *sql, const struct snapshot_request *request, struct snapshot_target *target,
                         struct error *err)
{
    struct instance *instance = NULL;
    if (instance_load(sql, request->project, request->object, target->arena, &instance, err) != STATUS_OK) {
        return (int)err->code;
    }
    set_object(target, instance);
    return STATUS_OK;
}

static int load_instance(struct sql *sql, int64_t id, struct snapshot_target *target, struct error *err)
{
    struct instance *instance = NULL;
    if (instance_load_id(sql, id, target->arena, &instance, err) != STATUS_OK) {
        return (int)err->code;
    }
    set_object(target, instance);
    return STATUS_OK;
}

static int load_volumes(struct sql *sql, struct snapshot_target *target, struct error *err)
{
    struct snapshot_instance *record = target->object.record;
    if (instance_agent_spec(sql, record->instance, target->arena, &record->spec, err) != STATUS_OK) {
        return (int)err->code;
    }
    target->volume = root_volume(record->spec, target->arena);
    if (target->row.id != 0) {
        target->snapshot_volume =
            named_snapshot_volume(target->row.volume, target->row.name, record->spec, target->arena);
    }
    return STATUS_OK;
}

static int check_reachable(const struct snapshot_object *object, struct error *err)
{
    return instance_reachable(instance_of(object), err);
}

static int check_create(struct sql *sql, const struct snapshot_object *object, struct error *err)
{
    const struct instance *instance = instance_of(object);
    if (instance_reachable(instance, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (instance->phase != PHASE_CREATED) {
        return unfinished_refuse(instance, err);
    }
    bool blocked = false;
    if (project_blocks(sql, instance->project_id, "restricted.snapshots", &blocked, err) != STATUS_OK) {
        return (int)err->code;
    }
    return blocked ? error_because(err, CAUSE_RESTRICTED, STATUS_PERMISSION_DENIED,
                                   "Project \"%s\" doesn't allow for snapshot creation", instance->project)
                   : STATUS_OK;
}

Covey__V1__InstanceSnapshot *snapshot_describe_instance(const struct instance *instance, struct arena *arena)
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

/* NULL removes the key. */
static void set_key(Covey__V1__InstanceSnapshot *was, const char *key, const char *value, struct arena *arena)
{
    struct settings config = {0};
    settings_from_map(&config, was->config, was->n_config, arena);
    settings_set(&config, key, value, arena);
    was->config =
        settings_to_map(&config, &covey__v1__instance_snapshot__config_entry__descriptor, &was->n_config, arena);
}

/* The snapshot gets a run of its own, so that the machine never takes the snapshot's state for that of a stop. */
static void mark_stateful(Covey__V1__InstanceSnapshot *was, struct arena *arena)
{
    char run[37];
    uuid_new(run);
    set_key(was, MACHINE_RUN_KEY, arena_strdup(arena, run), arena);
    was->stateful = true;
}

static int reserve_state(struct sql *sql, const struct snapshot_target *target, int64_t bytes, struct error *err)
{
    int64_t id = 0;
    if (sql_get_int(sql, &id, err, "SELECT id FROM instances_snapshots WHERE volume = ?1", "s", target->row.volume) !=
        STATUS_OK) {
        return (int)err->code;
    }
    return saved_state_reserve(sql, instance_of(&target->object), id, bytes, err);
}

static enum volumes_mode mode_of(const struct snapshot_request *request)
{
    if (!request->with_companions) {
        return VOLUMES_ROOT;
    }
    return request->with_all_exclusive ? VOLUMES_ALL : VOLUMES_DEFAULT;
}

static int read_mode(const char *field, const char *text, struct snapshot_request *change, struct error *err)
{
    enum volumes_mode mode = VOLUMES_DEFAULT;
    const int status = attached_volumes_read_mode(field, text, &mode, err);
    change->with_companions = mode != VOLUMES_ROOT;
    change->with_all_exclusive = mode == VOLUMES_ALL;
    return status;
}

static int insert_snapshot(struct sql *sql, const struct snapshot_request *request,
                           const struct snapshot_target *target, const char *operation, struct error *err)
{
    /* A restore must not enforce a root size that does not hold the snapshot's files. */
    const struct instance *described = pending_with_kept_size(instance_of(&target->object), target->arena);
    const struct snapshot snapshot = {.instance_id = target->object.id,
                                      .name = target->row.name,
                                      .volume = target->row.volume,
                                      .created_ns = target->row.created_ns,
                                      .expires_ns = target->row.expires_ns,
                                      .was = snapshot_describe_instance(described, target->arena)};
    const char *volumes = NULL;
    if (attached_volumes_insert(sql, target, mode_of(request), operation, &volumes, err) != STATUS_OK) {
        return (int)err->code;
    }
    set_key(snapshot.was, ATTACHED_VOLUMES_KEY, volumes, target->arena);
    if (request->stateful) {
        mark_stateful(snapshot.was, target->arena);
    }
    if (snapshot_insert(sql, &snapshot, operation, err) != STATUS_OK ||
        (request->stateful && reserve_state(sql, target, request->state_bytes, err) != STATUS_OK)) {
        return (int)err->code;
    }
    return sql_exec(sql, err,
                    "UPDATE instances_snapshots SET volume_settings ="
                    " (SELECT volume_settings FROM instances i WHERE i.id = instance_id) WHERE volume = ?1",
                    "s", snapshot.volume);
}

/* Two packed messages in a row are read as one. A load would replace the recorded names. */
static int store_consistency(struct sql *sql, const struct snapshot_target *target, const char *consistency,
                             struct error *err)
{
    Covey__V1__InstanceSnapshot addition = COVEY__V1__INSTANCE_SNAPSHOT__INIT;
    addition.consistency = (char *)consistency;
    uint8_t *packed = arena_alloc(target->arena, protobuf_c_message_get_packed_size(&addition.base));
    const size_t len = protobuf_c_message_pack(&addition.base, packed);
    return sql_exec(sql, err, "UPDATE instances_snapshots SET instance = CAST(instance || ?2 AS BLOB) WHERE id = ?1",
                    "ib", target->row.id, packed, len);
}

static int check_etag(struct sql *sql, const struct snapshot_request *request, const struct snapshot_target *target,
                      struct error *err)
{
    struct snapshot *snapshot = NULL;
    if (str_empty(request->if_match)) {
        return STATUS_OK;
    }
    if (snapshot_load(sql, target->object.id, target->row.name, target->arena, &snapshot, err) != STATUS_OK) {
        return (int)err->code;
    }
    return etag_check(request->if_match, snapshot_etag(snapshot, target->arena), err);
}

static void emit_event(const struct snapshot_target *target, const char *action, const struct caller *requestor,
                       const char *context_json)
{
    const struct instance *instance = instance_of(&target->object);
    events_lifecycle(arena_printf(target->arena, "instance-snapshot-%s", action),
                     snapshot_url(instance->project, instance->name, target->row.name, target->arena),
                     instance->project, requestor, context_json, instance->member_name);
}

static int name_conflict(const char *instance, const char *name, bool renaming, struct error *err)
{
    return renaming ? error_set(err, STATUS_ALREADY_EXISTS, "Name \"%s/%s\" already in use", instance, name)
                    : error_set(err, STATUS_ALREADY_EXISTS, "Snapshot \"%s/%s\" already exists", instance, name);
}

static char *list_resources(const struct snapshot_request *request, struct arena *arena)
{
    return instance_resources(arena, request->project, request->object);
}

static char *url_of(const struct snapshot_target *target)
{
    const struct instance *instance = instance_of(&target->object);
    return snapshot_url(instance->project, instance->name, target->row.name, target->arena);
}

struct taking {
    const struct snapshot_target *target;
    const char *run; /* NULL unless the snapshot is stateful */
};

static int read_run(struct sql *sql, void *ud, struct error *err)
{
    struct taking *in = ud;
    struct snapshot *found = NULL;
    size_t count = 0;
    const int status = snapshots_load(sql, &(struct snapshot_filter){.id = in->target->row.id}, in->target->arena,
                                      &found, &count, err);
    in->run = status == STATUS_OK && count == 1 ? snapshot_run(found) : NULL;
    return status;
}

static int take_snapshot(const struct snapshot_target *target, struct agent_route route,
                         const Covey__Internal__V1__SnapshotVolumeRequest *volumes,
                         Covey__Internal__V1__SnapshotVolumeResponse **response, struct error *err)
{
    const struct snapshot_instance *record = target->object.record;
    Covey__Internal__V1__SnapshotMachineRequest request = COVEY__INTERNAL__V1__SNAPSHOT_MACHINE_REQUEST__INIT;
    struct taking in = {.target = target};
    if (record->instance->type == INSTANCE_TYPE_MACHINE &&
        daemon_read(the_daemon, DB_LINEARIZABLE, read_run, &in, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (record->instance->type == INSTANCE_TYPE_MACHINE) {
        route.timeout_ms = VOLUME_COPY_MS; /* its disks have any size, and the member gives up a copy that stalls */
    }
    if (in.run == NULL) {
        return agent_snapshot_volume(route, volumes, response, err) == STATUS_OK
                   ? state_files_discard(record->instance, volumes->snapshot, target->arena, err)
                   : (int)err->code;
    }
    if (saved_state_check(record->instance, attached_volumes_omit(record->spec, volumes, target->arena), true,
                          target->arena, err) != STATUS_OK ||
        machine_follow_devices(record->instance, target->arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    request.spec = record->spec;
    request.run = (char *)in.run;
    request.snapshot = (Covey__Internal__V1__SnapshotVolumeRequest *)volumes;
    return agent_snapshot_machine(route, &request, NULL, err);
}

static void link_snapshot(const struct snapshot_target *target)
{
    const struct snapshot_instance *record = target->object.record;
    const struct snapshot snapshot = {.name = target->row.name, .volume = target->row.volume};
    if (record->spec->pool != NULL) {
        instance_name_snapshot(record->instance, record->spec, &snapshot, target->arena);
    }
}

/* ---- snapshots.schedule ---- */

#define SCHEDULED_VOLUMES_KEY "snapshots.schedule.disk_volumes"

static const char *scheduled_mode(const struct instance *instance)
{
    const char *mode = settings_get(&instance->expanded.config, SCHEDULED_VOLUMES_KEY);
    return mode != NULL ? mode : "";
}

static const ProtobufCMessage *scheduled_request(const struct instance *instance, struct arena *arena)
{
    if (!config_flag(&instance->expanded.config, "snapshots.schedule.stopped", false) &&
        !code_alive(instance_status(the_daemon, instance->member, instance->project, instance->name, NULL))) {
        return NULL;
    }
    Covey__V1__CreateInstanceSnapshotRequest *request = arena_alloc(arena, sizeof *request);
    covey__v1__create_instance_snapshot_request__init(request);
    request->instance = (char *)instance->name;
    request->project = (char *)instance->project;
    request->disk_volumes_mode = (char *)scheduled_mode(instance);
    return &request->base;
}

static int list_scheduled(struct sql *sql, struct timetable_round *round, struct error *err)
{
    return instances_list_scheduled(sql, "snapshots.schedule", scheduled_request, round, err);
}

static bool is_instance_busy(int64_t id)
{
    AUTO(job_end) struct job *job = job_try(JOB_INSPECT, id);
    return job == NULL;
}

static struct timetable timetable = {.event = "snapshots.schedule",
                                     .noun = "instance",
                                     .key_prefix = "schedule",
                                     .service = "covey.v1.Instances",
                                     .method = "CreateInstanceSnapshot",
                                     .list = list_scheduled,
                                     .is_busy = is_instance_busy};

void snapshot_at_start(struct op *op, const struct instance *instance)
{
    const char *schedule = settings_get(&instance->expanded.config, "snapshots.schedule");
    struct snapshot_request request = {.project = instance->project, .object = instance->name};
    struct error err = ERROR_INIT;
    if (str_empty(schedule) || !schedule_at_start(schedule)) {
        return;
    }
    struct schedule_result result = {.key = "snapshots.schedule",
                                     .project = instance->project,
                                     .url = instance_url(op_arena(op), "instances", instance->project, instance->name)};
    if (read_mode(SCHEDULED_VOLUMES_KEY, scheduled_mode(instance), &request, &err) != STATUS_OK ||
        snapshot_create_in_step(&instance_snapshot_owner, op, instance->id, &request, &err) != STATUS_OK) {
        log_warn("snapshots.schedule", "instance=%s project=%s error=\"%s\"", instance->name, instance->project,
                 err.text);
        result.failure = err.text;
    }
    schedule_result_store(&result);
}

/* ---- the owner ---- */

static int run_create(struct op *op, struct error *err)
{
    return snapshot_run_create(&instance_snapshot_owner, op, err);
}

static int run_rename(struct op *op, struct error *err)
{
    return snapshot_run_rename(&instance_snapshot_owner, op, err);
}

static int run_delete(struct op *op, struct error *err)
{
    return snapshot_run_delete(&instance_snapshot_owner, op, err);
}

static int run_update(struct op *op, struct error *err)
{
    return STATUS_OK; /* the update was written together with the operation */
}

const struct snapshot_owner instance_snapshot_owner = {
    .noun = "instance",
    .table = &instance_snapshot_table,
    .job_kind = JOB_SNAPSHOT,
    .copy_ms = INSTANCE_CREATE_MS,
    .create_kind = &(const struct op_kind){KIND_SNAPSHOT_CREATE, "Snapshotting instance", OP_TASK, .run = run_create},
    .rename_kind = &(const struct op_kind){KIND_SNAPSHOT_RENAME, "Renaming snapshot", OP_TASK, .run = run_rename},
    .delete_kind = &(const struct op_kind){KIND_SNAPSHOT_DELETE, "Deleting snapshot", OP_TASK, .run = run_delete},
    .update_kind = &(const struct op_kind){KIND_SNAPSHOT_UPDATE, "Updating snapshot", OP_TASK, .run = run_update},
    .timetable = &timetable,
    .find = find_instance,
    .load = load_instance,
    .load_volumes = load_volumes,
    .check_create = check_create,
    .check_delete = check_reachable,
    .insert = insert_snapshot,
    .update = check_etag,
    .emit = emit_event,
    .name_conflict = name_conflict,
    .resources = list_resources,
    .resource_key = "instances_snapshots",
    .url = url_of,
    .store_consistency = store_consistency,
    .find_companions = attached_volumes_find,
    .find_dependents = attached_volumes_find_dependent,
    .check_mounted = volume_check_pool_mounted,
    .take = take_snapshot,
    .link = link_snapshot,
};

/* ---- handlers ---- */

static int prepare_stateful(struct snapshot_request *change, struct arena *arena, struct error *err)
{
    struct instance *instance = NULL;
    Covey__Internal__V1__InstanceSpec *spec = NULL;
    if (instance_find(change->project, change->object, arena, &instance, &spec, err) != STATUS_OK) {
        return (int)err->code;
    }
    /* take_snapshot() checks again with the volumes that are really included. */
    const bool has_volumes = change->with_companions || volumes_any_dependent(&instance->expanded.devices);
    if (saved_state_check(instance, has_volumes ? attached_volumes_omit(spec, NULL, arena) : spec, true, arena, err) !=
            STATUS_OK ||
        instance_reachable(instance, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (!code_alive(instance_live_status(instance, spec, arena))) {
        return error_because(err, CAUSE_NOT_RUNNING, STATUS_FAILED_PRECONDITION,
                             "Unable to create a stateful snapshot. The instance isn't running");
    }
    change->stateful = true;
    change->state_bytes = saved_state_bytes(instance, saved_state_host_memory(instance->member));
    return STATUS_OK;
}

static int create_snapshot(struct rpc_call *call, const Covey__V1__CreateInstanceSnapshotRequest *request,
                           Covey__V1__Operation **response, struct error *err, void *ud)
{
    struct snapshot_request change = {.project = project_or_default(request->project),
                                      .object = request->instance,
                                      .name = request->name,
                                      .expires_at = request->expires_at};
    if (read_mode("disk_volumes_mode", request->disk_volumes_mode, &change, err) != STATUS_OK ||
        (request->stateful && prepare_stateful(&change, rpc_arena(call), err) != STATUS_OK)) {
        return (int)err->code;
    }
    return snapshot_create(&instance_snapshot_owner, call, &change, response, err);
}

static int update_snapshot(struct rpc_call *call, const Covey__V1__UpdateInstanceSnapshotRequest *request,
                           Covey__V1__Operation **response, struct error *err, void *ud)
{
    const struct snapshot_request change = {.project = project_or_default(request->project),
                                            .object = request->instance,
                                            .name = request->name,
                                            .if_match = request->if_match,
                                            .expires_at = request->expires_at,
                                            .keeps_expiry =
                                                omitted_has(request->omitted, request->n_omitted, "expires_at")};
    return snapshot_update(&instance_snapshot_owner, call, &change, response, err);
}

static int rename_snapshot(struct rpc_call *call, const Covey__V1__RenameInstanceSnapshotRequest *request,
                           Covey__V1__Operation **response, struct error *err, void *ud)
{
    const struct snapshot_request change = {.project = project_or_default(request->project),
                                            .object = request->instance,
                                            .name = request->old_name,
                                            .new_name = request->name};
    return request->migration ? snapshot_send(call, request, response, err)
                              : snapshot_rename(&instance_snapshot_owner, call, &change, response, err);
}

static int delete_snapshot(struct rpc_call *call, const Covey__V1__InstanceSnapshotRequest *request,
                           Covey__V1__Operation **response, struct error *err, void *ud)
{
    struct snapshot_request change = {
        .project = project_or_default(request->project), .object = request->instance, .name = request->name};
    if (read_mode("disk-volumes", request->disk_volumes, &change, err) != STATUS_OK) {
        return (int)err->code;
    }
    return snapshot_delete(&instance_snapshot_owner, call, &change, response, err);
}

void instance_snapshots_bind(void)
{
    static const struct rpc_binding bindings[] = {
        RPC_METHOD(Api_Instances, ListInstanceSnapshots, list_instance_snapshots),
        RPC_METHOD(Api_Instances, GetInstanceSnapshot, get_instance_snapshot),
        RPC_METHOD(Api_Instances, CreateInstanceSnapshot, create_snapshot),
        RPC_METHOD(Api_Instances, UpdateInstanceSnapshot, update_snapshot),
        RPC_METHOD(Api_Instances, RenameInstanceSnapshot, rename_snapshot),
        RPC_METHOD(Api_Instances, DeleteInstanceSnapshot, delete_snapshot),
    };
    snapshot_owner_register(&instance_snapshot_owner);
    op_register(&snapshot_restore_kind);
    rpc_bind("covey.v1.Instances", bindings, countof(bindings), NULL);
}
