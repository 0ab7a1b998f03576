/* Custom volumes as owners of snapshots (server/services/snapshots): the hooks, and the handlers for changes. */
#include "admission.h"
#include "snapshots.h"

#include "proto/core/url.h"
#include "server/cluster/members.h"
#include "server/core/base/etag.h"
#include "server/core/base/mask.h"
#include "server/core/base/project.h"
#include "server/model/sql_values.h"
#include <stdcountof.h>

/* ---- hooks ---- */

static struct volume_filter filter_of(const struct snapshot_request *request)
{
    return (struct volume_filter){
        .pool = request->pool, .project = request->project, .name = request->object, .member = request->member};
}

static void set_object(struct snapshot_target *target, struct volume *volume)
{
    target->object = (struct snapshot_object){.id = volume->id,
                                              .member = volume->member,
                                              .name = volume->name,
                                              .config = &volume->config,
                                              .uuid = volume->volume,
                                              .record = volume};
}

static int find_volume(struct sql *sql, const struct snapshot_request *request, struct snapshot_target *target,
                       struct error *err)
{
    const struct volume_filter filter = filter_of(request);
    struct volume *volume = NULL;
    if (volume_find(sql, &filter, target->arena, &volume, err) != STATUS_OK) {
        return (int)err->code;
    }
    set_object(target, volume);
    return STATUS_OK;
}

static int load_volume(struct sql *sql, int64_t id, struct snapshot_target *target, struct error *err)
{
    struct volume *volume = NULL;
    if (volume_load(sql, id, target->arena, &volume, err) != STATUS_OK) {
        return (int)err->code;
    }
    set_object(target, volume);
    return STATUS_OK;
}

static int load_volumes(struct sql *sql, struct snapshot_target *target, struct error *err)
{
    const struct volume_snapshot_filter filter = {.id = target->row.id};
    struct volume_snapshot *snapshot = NULL;
    size_t count = 0;
    if (volume_spec(sql, target->object.record, target->arena, &target->volume, err) != STATUS_OK ||
        volume_snapshots_load(sql, &filter, target->arena, &snapshot, &count, err) != STATUS_OK) {
        return (int)err->code;
    }
    covey_assert(count == 1); /* the row was found in this transaction */
    target->snapshot_volume = volume_snapshot_spec(snapshot, target->volume, target->arena);
    return STATUS_OK;
}

static int check_create(struct sql *sql, const struct snapshot_object *object, struct error *err)
{
    bool serves = false;
    if (volume_serves(sql, object->id, &serves, err) != STATUS_OK) {
        return (int)err->code;
    }
    return serves ? error_set(err, STATUS_INVALID_ARGUMENT, "Volumes used by LXD itself cannot have snapshots")
                  : STATUS_OK;
}

static int insert_snapshot(struct sql *sql, const struct snapshot_request *request,
                           const struct snapshot_target *target, const char *operation, struct error *err)
{
    const struct volume *volume = target->object.record;
    struct volume_snapshot snapshot = {.volume_id = volume->id,
                                       .created_ns = target->row.created_ns,
                                       .expires_ns = target->row.expires_ns,
                                       .name = target->row.name,
                                       .description =
                                           str_empty(request->description) ? volume->description : request->description,
                                       .volume = target->row.volume,
                                       .config = volume->config};
    const struct volume_admission admission = {
        .next = volume, .current = volume, .snapshots = &snapshot, .snapshot_count = 1, .project = request->project};
    if (volume_admit(sql, &admission, err) != STATUS_OK) {
        return (int)err->code;
    }
    return volume_snapshot_add(sql, &snapshot, operation, err);
}

static int update_description(struct sql *sql, const struct snapshot_request *request,
                              const struct snapshot_target *target, struct error *err)
{
    struct volume_snapshot *snapshot = NULL;
    if (!str_empty(request->if_match) &&
        (volume_snapshot_load(sql, target->object.id, target->row.name, target->arena, &snapshot, err) != STATUS_OK ||
         etag_check(request->if_match, volume_snapshot_show(target->object.record, snapshot, target->arena)->etag,
                    err) != STATUS_OK)) {
        return (int)err->code;
    }
    return sql_exec(sql, err,
                    "UPDATE storage_volumes_snapshots SET description = coalesce(?2, description) WHERE id = ?1", "is",
                    target->row.id, request->description);
}

static void emit_event(const struct snapshot_target *target, const char *action, const struct caller *requestor,
                       const char *context_json)
{
    volume_lifecycle(requestor, arena_printf(target->arena, "storage-volume-snapshot-%s", action),
                     target->object.record, target->row.name, context_json);
}

static int name_conflict(const char *volume, const char *name, bool renaming, struct error *err)
{
    return error_set(err, STATUS_ALREADY_EXISTS, "Snapshot \"%s\" already in use", name);
}

static char *list_resources(const struct snapshot_request *request, struct arena *arena)
{
    const struct volume_filter filter = filter_of(request);
    return volume_resources(&filter, arena);
}

static char *url_of(const struct snapshot_target *target)
{
    const struct volume *volume = target->object.record;
    const char *path = url_format(target->arena, "/1.0/storage-pools/%s/volumes/custom/%s/snapshots/%s", volume->pool,
                                  volume->name, target->row.name);
    return project_url(target->arena, path, volume->project);
}

/* ---- snapshots.schedule ---- */

static int add_scheduled(struct sql *sql, int64_t id, int64_t minute, struct timetable_round *round, struct error *err)
{
    struct volume *volume = NULL;
    if (volume_load(sql, id, round->arena, &volume, err) != STATUS_OK) {
        return (int)err->code;
    }
    Covey__V1__CreateStorageVolumeSnapshotRequest *request = arena_alloc(round->arena, sizeof *request);
    covey__v1__create_storage_volume_snapshot_request__init(request);
    request->pool = (char *)volume->pool;
    request->type = "custom";
    request->volume = (char *)volume->name;
    request->project = (char *)volume->project;
    request->target = (char *)(daemon_clustered(the_daemon) ? volume->member_name : "");
    timetable_add(round, (struct timetable_entry){id, minute, volume->project, volume->name, &request->base});
    return STATUS_OK;
}

static int list_scheduled(struct sql *sql, struct timetable_round *round, struct error *err)
{
    struct sql_stmt *s =
        sql_query(sql,
                  "SELECT v.id, v.creation_date, c.value FROM storage_volumes_config c"
                  " JOIN storage_volumes v ON v.id = c.storage_volume_id"
                  " WHERE c.key = 'snapshots.schedule' AND v.type = " SQL_VOLUME_CUSTOM " AND v.term = 0",
                  "");
    while (sql_next(s)) {
        const int64_t minute = timetable_due(round, sql_text(s, 2), sql_int(s, 0), sql_int(s, 1));
        if (minute != 0 && add_scheduled(sql, sql_int(s, 0), minute, round, err) != STATUS_OK) {
            sql_done(s, ERROR_IGNORED);
            return (int)err->code;
        }
    }
    return sql_done(s, err);
}

static bool is_volume_busy(int64_t id)
{
    AUTO(job_end) struct job *job = job_try(JOB_VOLUME_SNAPSHOT, id);
    return job == NULL;
}

static struct timetable timetable = {.event = "volumes.schedule",
                                     .noun = "volume",
                                     .key_prefix = "schedule volume",
                                     .service = "covey.v1.StorageVolumes",
                                     .method = "CreateStorageVolumeSnapshot",
                                     .list = list_scheduled,
                                     .is_busy = is_volume_busy};

/* ---- the owner ---- */

static int run_create(struct op *op, struct error *err)
{
    return snapshot_run_create(&volume_snapshot_owner, op, err);
}

static int run_rename(struct op *op, struct error *err)
{
    return snapshot_run_rename(&volume_snapshot_owner, op, err);
}

static int run_delete(struct op *op, struct error *err)
{
    return snapshot_run_delete(&volume_snapshot_owner, op, err);
}

const struct snapshot_owner volume_snapshot_owner = {
    .noun = "volume",
    .table = &volume_snapshot_table,
    .job_kind = JOB_VOLUME_SNAPSHOT,
    .copy_ms = VOLUME_COPY_MS,
    .create_kind = &(const struct op_kind){KIND_VOLUME_SNAPSHOT_CREATE, "Creating storage volume snapshot", OP_TASK,
                                           .run = run_create},
    .rename_kind = &(const struct op_kind){KIND_VOLUME_SNAPSHOT_RENAME, "Renaming storage volume snapshot", OP_TASK,
                                           .run = run_rename},
    .delete_kind = &(const struct op_kind){KIND_VOLUME_SNAPSHOT_DELETE, "Deleting storage volume snapshot", OP_TASK,
                                           .run = run_delete},
    .hides_deleted = true,
    .timetable = &timetable,
    .find = find_volume,
    .load = load_volume,
    .load_volumes = load_volumes,
    .check_create = check_create,
    .insert = insert_snapshot,
    .update = update_description,
    .emit = emit_event,
    .name_conflict = name_conflict,
    .resources = list_resources,
    .resource_key = "storage_volume_snapshots",
    .url = url_of,
    .store_consistency = volume_snapshot_store_consistency,
    .check_mounted = volume_check_pool_mounted,
};

/* ---- handlers ---- */

/* The members of a struct snapshot_request that name the volume. */
#define VOLUME_OF(request)                                                                                             \
    .project = project_or_default((request)->project), .object = (request)->volume, .pool = (request)->pool

static int resolve_volume(const char *type, const char *target, struct snapshot_request *change, struct error *err)
{
    if (volume_changeable(type, err) != STATUS_OK) {
        return (int)err->code;
    }
    return target_resolve(the_daemon, target, &change->member, err);
}

static int create_snapshot(struct rpc_call *call, const Covey__V1__CreateStorageVolumeSnapshotRequest *request,
                           Covey__V1__Operation **response, struct error *err, void *ud)
{
    struct snapshot_request change = {VOLUME_OF(request), .name = request->name, .description = request->description,
                                      .expires_at = request->expires_at};
    if (resolve_volume(request->type, request->target, &change, err) != STATUS_OK) {
        return (int)err->code;
    }
    return snapshot_create(&volume_snapshot_owner, call, &change, response, err);
}

static int update_snapshot(struct rpc_call *call, const Covey__V1__UpdateStorageVolumeSnapshotRequest *request,
                           Covey__V1__Empty **response, struct error *err, void *ud)
{
    struct snapshot_request change = {VOLUME_OF(request),
                                      .name = request->name,
                                      .description =
                                          mask_has(request->update_mask, "description") ? request->description : NULL,
                                      .if_match = request->if_match,
                                      .expires_at = request->expires_at,
                                      .keeps_expiry = !mask_has(request->update_mask, "expires_at")};
    if (volume_type_is_root(request->type)) {
        return volume_of_instance_snapshot_update(call, request, err);
    }
    if (resolve_volume(request->type, request->target, &change, err) != STATUS_OK) {
        return (int)err->code;
    }
    return snapshot_update(&volume_snapshot_owner, call, &change, NULL, err);
}

static int rename_snapshot(struct rpc_call *call, const Covey__V1__RenameStorageVolumeSnapshotRequest *request,
                           Covey__V1__Operation **response, struct error *err, void *ud)
{
    struct snapshot_request change = {VOLUME_OF(request), .name = request->old_name, .new_name = request->name};
    if (resolve_volume(request->type, request->target, &change, err) != STATUS_OK) {
        return (int)err->code;
    }
    const struct volume_filter filter = filter_of(&change);
    return request->migration ? volume_offer_snapshot(call, request, &filter, response, err)
                              : snapshot_rename(&volume_snapshot_owner, call, &change, response, err);
}

static int delete_snapshot(struct rpc_call *call, const Covey__V1__StorageVolumeSnapshotRequest *request,
                           Covey__V1__Operation **response, struct error *err, void *ud)
{
    struct snapshot_request change = {VOLUME_OF(request), .name = request->name};
    if (resolve_volume(request->type, request->target, &change, err) != STATUS_OK) {
        return (int)err->code;
    }
    return snapshot_delete(&volume_snapshot_owner, call, &change, response, err);
}

void volume_snapshots_bind(void)
{
    static const struct rpc_binding bindings[] = {
        RPC_METHOD(Api_StorageVolumes, ListStorageVolumeSnapshots, list_storage_volume_snapshots),
        RPC_METHOD(Api_StorageVolumes, GetStorageVolumeSnapshot, get_storage_volume_snapshot),
        RPC_METHOD(Api_StorageVolumes, CreateStorageVolumeSnapshot, create_snapshot),
        RPC_METHOD(Api_StorageVolumes, UpdateStorageVolumeSnapshot, update_snapshot),
        RPC_METHOD(Api_StorageVolumes, RenameStorageVolumeSnapshot, rename_snapshot),
        RPC_METHOD(Api_StorageVolumes, DeleteStorageVolumeSnapshot, delete_snapshot),
    };
    snapshot_owner_register(&volume_snapshot_owner);
    rpc_bind("covey.v1.StorageVolumes", bindings, countof(bindings), NULL);
}
