/* Taking snapshots of custom volumes. The row is written with the operation, the member makes the volume, and the row
 * counts when that is there; whoever dies meanwhile, the next run goes on with the same volume, or the sweep removes it. */
#include "admission.h"
#include "server/services/transfer/failure.h"
#include "snapshot_names.h"

#include "server/core/base/project.h"
#include "server/core/base/timestamp.h"
#include "server/cluster/members.h"
#include <string.h>

struct taking {
    const Covey__V1__CreateStorageVolumeSnapshotRequest *request;
    struct arena *arena;
    struct volume_filter filter;
    int64_t expires_ns, now_ns;
    struct op_spec *op;
};

/* ---- with the operation ---- */

static int pick_name(struct sql *sql, const struct volume *volume, const struct taking *in,
                     char out[SNAPSHOT_NAME_BYTES_MAX + 1], struct error *err)
{
    static const char query[] = "SELECT name FROM storage_volumes_snapshots WHERE storage_volume_id = ?1";
    struct snapshot_names taken = {0};
    if (snapshot_names_load(sql, query, volume->id, in->arena, &taken, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (str_empty(in->request->name)) {
        return snapshot_name_new(settings_get(&volume->config, "snapshots.pattern"), in->now_ns, &taken, out, err);
    }
    snprintf(out, SNAPSHOT_NAME_BYTES_MAX + 1, "%s", in->request->name);
    return snapshot_names_has(&taken, out)
               ? error_set(err, STATUS_ALREADY_EXISTS, "Snapshot \"%s\" already in use", in->request->name)
               : STATUS_OK;
}

static int prepare(struct sql *sql, void *ud, const char *uuid, struct error *err)
{
    struct taking *in = ud;
    struct volume *volume = NULL;
    char name[SNAPSHOT_NAME_BYTES_MAX + 1], id[37];
    int64_t expires_ns = in->expires_ns;
    if (volume_snapshots_ready(sql, err) != STATUS_OK ||
        volume_find(sql, &in->filter, in->arena, &volume, err) != STATUS_OK ||
        pick_name(sql, volume, in, name, err) != STATUS_OK ||
        (in->request->expires_at == NULL && /* the year 1 says: never */
         snapshot_expiry(settings_get(&volume->config, "snapshots.expiry"), in->now_ns, &expires_ns, err) !=
             STATUS_OK)) {
        return (int)err->code;
    }
    bool serves = false;
    if (volume_serves(sql, volume->id, &serves, err) != STATUS_OK || serves) {
        return serves ? error_set(err, STATUS_INVALID_ARGUMENT, "Volumes used by LXD itself cannot have snapshots")
                      : (int)err->code;
    }
    uuid_new(id);
    struct volume_snapshot snapshot = {.volume_id = volume->id,
                                       .created_ns = in->now_ns,
                                       .expires_ns = expires_ns,
                                       .name = name,
                                       .description = str_empty(in->request->description) ? volume->description
                                                                                          : in->request->description,
                                       .volume = id,
                                       .config = volume->config};
    const struct volume_admission admission = {
        .next = volume, .current = volume, .snapshots = &snapshot, .snapshot_count = 1, .project = in->filter.project};
    if (volume_admit(sql, &admission, err) != STATUS_OK ||
        volume_snapshot_add(sql, &snapshot, uuid, err) != STATUS_OK) {
        return (int)err->code;
    }
    return volume_op_place(sql, uuid, in->op, volume->member, err);
}

/* ---- the operation ---- */

struct run {
    struct op *op;
    struct volume_snapshot *snapshot;
    struct volume *volume;
    Covey__Internal__V1__VolumeSpec *spec;
    size_t count;
};

static int read_run(struct sql *sql, void *ud, struct error *err)
{
    struct run *run = ud;
    struct arena *arena = op_arena(run->op);
    const struct volume_snapshot_filter filter = {.operation = op_uuid(run->op)};
    if (volume_op_earlier_failure(sql, run->op, err) != STATUS_OK) {
        return (int)err->code;
    }
    int status = volume_snapshots_load(sql, &filter, arena, &run->snapshot, &run->count, err);
    if (status != STATUS_OK || run->count == 0) {
        return status;
    }
    status = volume_load(sql, run->snapshot->volume_id, arena, &run->volume, err);
    return status == STATUS_OK ? volume_spec(sql, run->volume, arena, &run->spec, err) : status;
}

static int write_taken(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct run *run = ud;
    int status = sql_exec(sql, err, "UPDATE storage_volumes_snapshots SET operation = '' WHERE operation = ?1", "s",
                          op_uuid(run->op));
    if (status == STATUS_OK) {
        volume_lifecycle(op_requestor(run->op), "storage-volume-snapshot-created", run->volume, run->snapshot->name,
                         NULL);
    }
    return status;
}

static int write_given_up(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    return volume_snapshots_drop(sql, &(struct volume_snapshot_filter){.operation = ud}, NULL, err);
}

static int take(struct run *run, struct error *err)
{
    struct arena *arena = op_arena(run->op);
    ProtobufCMessage *answer = NULL;
    /* Whoever held it may have changed it. */
    int status = daemon_read(the_daemon, DB_LINEARIZABLE, read_run, run, NULL, err);
    if (status == STATUS_OK && run->count == 0) {
        status = error_set(err, STATUS_ABORTED, "The volume was deleted meanwhile");
    }
    if (status != STATUS_OK) {
        return status;
    }
    Covey__Internal__V1__SnapshotVolumeRequest request = COVEY__INTERNAL__V1__SNAPSHOT_VOLUME_REQUEST__INIT;
    request.volume = run->spec;
    request.snapshot = volume_snapshot_spec(run->snapshot, run->spec, arena);
    status = agent_call_leading(the_daemon, run->volume->member, "SnapshotVolume", &request.base, &answer, arena,
                                VOLUME_COPY_MS, err);
    crash_point("volume:snapshot");
    return status == STATUS_OK ? op_write(run->op, "taken", write_taken, run, NULL, err) : status;
}

static int create_run(struct op *op, struct error *err)
{
    struct run run = {.op = op};
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_run, &run, NULL, err) != STATUS_OK || run.count == 0) {
        return (int)err->code; /* without a row: done by an earlier run */
    }
    int64_t id = run.volume->id;
    int status = busy_enter(BUSY_VOLUME, id, "snapshot", NULL, err);
    if (status == STATUS_OK) {
        status = take(&run, err);
        busy_leave(BUSY_VOLUME, id);
    }
    if (status != STATUS_OK && status != STATUS_UNKNOWN && !err->not_leader) {
        volume_op_undo(op, write_given_up, err);
        copies_remove(run.volume->volume);
    }
    return status;
}

static const struct op_kind create_kind = {.type = KIND_VOLUME_SNAPSHOT_CREATE,
                                           .description = "Creating storage volume snapshot",
                                           .class = OP_TASK,
                                           .run = create_run};

int create_storage_volume_snapshot(struct rpc_call *call, const ProtobufCMessage *message, ProtobufCMessage **response,
                                   struct error *err, void *ud)
{
    const Covey__V1__CreateStorageVolumeSnapshotRequest *request =
        (const Covey__V1__CreateStorageVolumeSnapshotRequest *)message;
    struct taking in = {
        .request = request,
        .arena = rpc_arena(call),
        .now_ns = time_unix_ns(),
        .filter = {.pool = request->pool, .project = project_or_default(request->project), .name = request->volume}};
    struct op_spec op = {.kind = &create_kind,
                         .project = in.filter.project,
                         .resources_json = volume_resources(&in.filter, in.arena),
                         .prepare = prepare,
                         .ud = &in};
    Covey__V1__Operation *operation = NULL;
    in.op = &op;
    if (volume_changeable(request->type, err) != STATUS_OK ||
        target_resolve(the_daemon, request->target, &in.filter.member, err) != STATUS_OK ||
        timestamp_read(request->expires_at, "expires_at", &in.expires_ns, err) != STATUS_OK ||
        (!str_empty(request->name) && snapshot_name_check(request->name, err) != STATUS_OK) ||
        op_create(call, &op, &operation, err) != STATUS_OK) {
        return (int)err->code;
    }
    *response = &operation->base;
    return STATUS_OK;
}

void volume_snapshot_create_register(void)
{
    op_register(&create_kind);
}
