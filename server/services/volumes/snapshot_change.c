/* Removing, renaming and changing snapshots of custom volumes. */
#include "server/services/transfer/failure.h"
#include "snapshot_names.h"
#include "volumes.h"

#include "server/core/base/etag.h"
#include "server/core/base/mask.h"
#include "server/core/base/project.h"
#include "server/core/base/timestamp.h"
#include "server/cluster/members.h"
#include <string.h>

struct change {
    struct arena *arena;
    const struct caller *requestor;
    struct volume_filter filter;
    const char *name;
    struct op_spec *op;
    struct volume *volume; /* after the transaction; NULL: an earlier try has done it */
    struct volume_snapshot *snapshot;
    const char *next; /* rename */
    const Covey__V1__UpdateStorageVolumeSnapshotRequest *update;
    int64_t expires_ns;
};

static int find(struct sql *sql, struct change *in, struct error *err)
{
    int status = volume_find(sql, &in->filter, in->arena, &in->volume, err);
    return status == STATUS_OK ? volume_snapshot_load(sql, in->volume->id, in->name, in->arena, &in->snapshot, err)
                               : status;
}

/* ---- removing: the row is the operation's, and so nobody sees it any more, until it goes ---- */

static int delete_prepare(struct sql *sql, void *ud, const char *uuid, struct error *err)
{
    struct change *in = ud;
    if (find(sql, in, err) != STATUS_OK ||
        sql_exec(sql, err, "UPDATE storage_volumes_snapshots SET operation = ?2 WHERE id = ?1", "is", in->snapshot->id,
                 uuid) != STATUS_OK) {
        return (int)err->code;
    }
    return volume_op_place(sql, uuid, in->op, in->volume->member, err);
}

struct removal {
    struct arena *arena;
    const struct op *op;
    Covey__Internal__V1__VolumeSpec *spec;
    const struct caller *requestor;
    const char *operation;
    struct volume_snapshot *snapshot;
    struct volume *volume;
    size_t count;
};

static int read_removal(struct sql *sql, void *ud, struct error *err)
{
    struct removal *in = ud;
    const struct volume_snapshot_filter filter = {.operation = in->operation};
    if (volume_op_earlier_failure(sql, in->op, err) != STATUS_OK ||
        volume_snapshots_load(sql, &filter, in->arena, &in->snapshot, &in->count, err) != STATUS_OK || in->count == 0 ||
        volume_load(sql, in->snapshot->volume_id, in->arena, &in->volume, err) != STATUS_OK) {
        return (int)err->code;
    }
    return volume_spec(sql, in->volume, in->arena, &in->spec, err);
}

static int write_removed(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct removal *in = ud;
    int status = volume_snapshots_drop(sql, &(struct volume_snapshot_filter){.operation = in->operation}, NULL, err);
    if (status == STATUS_OK) {
        volume_lifecycle(in->requestor, "storage-volume-snapshot-deleted", in->volume, in->snapshot->name, NULL);
    }
    return status;
}

static int write_kept(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    return sql_exec(sql, err, "UPDATE storage_volumes_snapshots SET operation = '' WHERE operation = ?1", "s", ud);
}

/* The volume may be copied or restored at the moment: one after the other. */
static int delete_run(struct op *op, struct error *err)
{
    struct removal in = {.arena = op_arena(op), .op = op, .requestor = op_requestor(op), .operation = op_uuid(op)};
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_removal, &in, NULL, err) != STATUS_OK || in.count == 0) {
        return (int)err->code; /* without a row: done by an earlier run, or gone with its volume */
    }
    if (volume_check_pool_mounted(in.volume->member, in.spec, err) != STATUS_OK ||
        busy_enter(BUSY_VOLUME, in.volume->id, "snapshot", NULL, err) != STATUS_OK) {
        volume_op_undo(op, write_kept, err);
        return (int)err->code;
    }
    int status = op_write(op, "removed", write_removed, &in, NULL, err);
    busy_leave(BUSY_VOLUME, in.volume->id);
    if (status == STATUS_OK) {
        copies_remove(in.volume->volume);
    }
    return status;
}

/* ---- a new name: done with the operation's row ---- */

static int rename_prepare(struct sql *sql, void *ud, const char *uuid, struct error *err)
{
    struct change *in = ud;
    if (find(sql, in, err) != STATUS_OK) {
        return (int)err->code;
    }
    int status = sql_exec(sql, err, "UPDATE storage_volumes_snapshots SET name = ?2 WHERE id = ?1", "is",
                          in->snapshot->id, in->next);
    if (status == STATUS_ALREADY_EXISTS) {
        return error_set(err, STATUS_ALREADY_EXISTS, "Snapshot \"%s\" already in use", in->next);
    }
    if (status == STATUS_OK) {
        volume_renamed(in->requestor, "storage-volume-snapshot-renamed", in->volume, in->next, in->name);
    }
    return status == STATUS_OK ? volume_op_place(sql, uuid, in->op, in->volume->member, err) : status;
}

static int rename_run(struct op *op, struct error *err)
{
    return STATUS_OK;
}

static const struct op_kind delete_kind = {.type = KIND_VOLUME_SNAPSHOT_DELETE,
                                           .description = "Deleting storage volume snapshot",
                                           .class = OP_TASK,
                                           .run = delete_run};
static const struct op_kind rename_kind = {.type = KIND_VOLUME_SNAPSHOT_RENAME,
                                           .description = "Renaming storage volume snapshot",
                                           .class = OP_TASK,
                                           .run = rename_run};

/* ---- handlers ---- */

static int begin(struct rpc_call *call, struct change *in, const struct op_kind *kind,
                 int (*prepare)(struct sql *sql, void *ud, const char *uuid, struct error *err),
                 ProtobufCMessage **response, struct error *err)
{
    struct op_spec op = {.kind = kind,
                         .project = in->filter.project,
                         .resources_json = volume_resources(&in->filter, in->arena),
                         .prepare = prepare,
                         .ud = in};
    Covey__V1__Operation *operation = NULL;
    in->op = &op;
    int status = op_create(call, &op, &operation, err);
    *response = operation != NULL ? &operation->base : NULL;
    return status;
}

int delete_storage_volume_snapshot(struct rpc_call *call, const ProtobufCMessage *message, ProtobufCMessage **response,
                                   struct error *err, void *ud)
{
    const Covey__V1__StorageVolumeSnapshotRequest *request = (const Covey__V1__StorageVolumeSnapshotRequest *)message;
    struct change in = {
        .arena = rpc_arena(call),
        .requestor = rpc_caller(call),
        .name = request->name,
        .filter = {.pool = request->pool, .project = project_or_default(request->project), .name = request->volume}};
    if (volume_changeable(request->type, err) != STATUS_OK ||
        target_resolve(the_daemon, request->target, &in.filter.member, err) != STATUS_OK) {
        return (int)err->code;
    }
    return begin(call, &in, &delete_kind, delete_prepare, response, err);
}

int rename_storage_volume_snapshot(struct rpc_call *call, const ProtobufCMessage *message, ProtobufCMessage **response,
                                   struct error *err, void *ud)
{
    const Covey__V1__RenameStorageVolumeSnapshotRequest *request =
        (const Covey__V1__RenameStorageVolumeSnapshotRequest *)message;
    struct change in = {
        .arena = rpc_arena(call),
        .requestor = rpc_caller(call),
        .name = request->old_name,
        .next = request->name,
        .filter = {.pool = request->pool, .project = project_or_default(request->project), .name = request->volume}};
    if (volume_changeable(request->type, err) != STATUS_OK ||
        target_resolve(the_daemon, request->target, &in.filter.member, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (request->migration) {
        Covey__V1__Operation *operation = NULL;
        const int status = volume_offer_snapshot(call, request, &in.filter, &operation, err);
        *response = operation != NULL ? &operation->base : NULL;
        return status;
    }
    if (snapshot_name_check(request->name, err) != STATUS_OK) {
        return (int)err->code;
    }
    return begin(call, &in, &rename_kind, rename_prepare, response, err);
}

static int write_update(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    struct change *in = ud;
    const Covey__V1__UpdateStorageVolumeSnapshotRequest *update = in->update;
    if (find(sql, in, err) != STATUS_OK ||
        (!str_empty(update->if_match) &&
         etag_check(update->if_match, volume_snapshot_show(in->volume, in->snapshot, in->arena)->etag, err) !=
             STATUS_OK)) {
        return (int)err->code;
    }
    int status =
        sql_exec(sql, err, "UPDATE storage_volumes_snapshots SET description = ?2, expiry_date = ?3 WHERE id = ?1",
                 "isi", in->snapshot->id,
                 mask_has(update->update_mask, "description") ? update->description : in->snapshot->description,
                 mask_has(update->update_mask, "expires_at") ? in->expires_ns : in->snapshot->expires_ns);
    if (status == STATUS_OK) {
        volume_lifecycle(in->requestor, "storage-volume-snapshot-updated", in->volume, in->name, NULL);
    }
    return status;
}

int update_storage_volume_snapshot(struct rpc_call *call, const ProtobufCMessage *message, ProtobufCMessage **response,
                                   struct error *err, void *ud)
{
    const Covey__V1__UpdateStorageVolumeSnapshotRequest *request =
        (const Covey__V1__UpdateStorageVolumeSnapshotRequest *)message;
    struct change in = {
        .arena = rpc_arena(call),
        .requestor = rpc_caller(call),
        .name = request->name,
        .update = request,
        .filter = {.pool = request->pool, .project = project_or_default(request->project), .name = request->volume}};
    if (strcmp(request->type, "container") == 0) {
        return volume_of_instance_snapshot_update(call, request, err);
    }
    if (volume_changeable(request->type, err) != STATUS_OK ||
        timestamp_read(request->expires_at, "expires_at", &in.expires_ns, err) != STATUS_OK ||
        target_resolve(the_daemon, request->target, &in.filter.member, err) != STATUS_OK) {
        return (int)err->code;
    }
    return daemon_write_call(call, "update", write_update, &in, NULL, NULL, err);
}

void volume_snapshot_change_register(void)
{
    op_register(&delete_kind);
    op_register(&rename_kind);
}
