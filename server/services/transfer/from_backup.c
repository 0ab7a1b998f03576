/* An uploaded backup as the source of a transfer. The destination has the file and unpacks it. */
#include "proto/core/hint.h"
#include "route.h"
#include "server/core/base/restrictions.h"
#include "server/core/operations/warn.h"
#include "server/model/storage/omissions.h"
#include "source.h"

static int read_trust(struct sql *sql, void *ud, struct error *err)
{
    const struct transfer *transfer = ud;
    int64_t project = 0;
    bool is_blocked = true;
    if (sql_get_int(sql, &project, err, "SELECT coalesce((SELECT id FROM projects WHERE name = ?1), 0)", "s",
                    op_project(transfer->op)) != STATUS_OK ||
        (project != 0 && project_blocks_for(sql, project, op_requestor(transfer->op)->restricted,
                                            "restricted.containers.privilege", &is_blocked, err) != STATUS_OK)) {
        return (int)err->code;
    }
    transfer->volume.target->allows_privileged = !is_blocked;
    return STATUS_OK;
}

/* An upload is untrusted, so the project of the request decides which metadata it may set. */
static int load_trust(struct transfer *transfer, struct error *err)
{
    return daemon_read(the_daemon, DB_LINEARIZABLE, read_trust, transfer, NULL, err);
}

struct rehearsal_lookup {
    const char *project;
    int64_t count;
};

static int count_rehearsals(struct sql *sql, void *ud, struct error *err)
{
    struct rehearsal_lookup *in = ud;
    return sql_get_int(
        sql, &in->count, err,
        "SELECT count(*) FROM backup_rehearsal_projects JOIN projects ON id = project_id WHERE name = ?1", "s",
        in->project);
}

/* The project of a rehearsal is always restricted, and its copy is discarded. The other omissions are no loss: a host's
 * labels mean nothing on another host, an unprivileged container cannot use device nodes, and a host that is itself
 * unprivileged can set neither attributes nor flags. */
static int check_omissions(const struct transfer *transfer, unsigned omitted, struct error *err)
{
    struct arena *arena = op_arena(transfer->op);
    const unsigned refused =
        transfer->volume.target->allows_privileged ? 0 : omitted & (OMITTED_ATTRIBUTES | OMITTED_FLAGS);
    struct rehearsal_lookup rehearsals = {.project = op_project(transfer->op)};
    if (refused != 0 &&
        daemon_read(the_daemon, DB_LINEARIZABLE, count_rehearsals, &rehearsals, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (refused != 0 && rehearsals.count == 0) {
        error_set(err, STATUS_FAILED_PRECONDITION, "The backup has %s, which project \"%s\" does not allow",
                  omissions_describe(refused, arena), op_project(transfer->op));
        return error_hint(err, "an administrator can restore it into another project, or set "
                               "restricted.containers.privilege=allow");
    }
    if (omitted != 0) {
        op_warn(transfer->op, "%s", omissions_explain("The restore", omitted, arena));
    }
    return STATUS_OK;
}

static int request_unpacking(struct transfer *transfer, const Covey__Internal__V1__UnpackBackupRequest *request,
                             struct error *err)
{
    Covey__Internal__V1__UnpackBackupResponse *response = NULL;
    if (agent_unpack_backup(transfer__route(transfer), request, &response, err) != STATUS_OK) {
        return (int)err->code;
    }
    return check_omissions(transfer, response->omitted, err);
}

static Covey__Internal__V1__UnpackBackupRequest *unpack_request(const struct transfer *transfer,
                                                                const struct transfer_part *part)
{
    Covey__Internal__V1__UnpackBackupRequest *request = arena_alloc(op_arena(transfer->op), sizeof *request);
    covey__internal__v1__unpack_backup_request__init(request);
    request->id = (char *)transfer->upload;
    request->custom = transfer->instance == NULL;
    request->carried = transfer->carried;
    request->snapshot = (char *)(part->name != NULL ? part->name : "");
    request->target = part->target;
    request->target->allows_privileged = transfer->volume.target->allows_privileged;
    request->disk = transfer->disk;
    return request;
}

/* The first request names all snapshots, so that the file is read once. */
static int unpack_snapshots(struct transfer *transfer, struct error *err)
{
    const size_t count = transfer->snapshot_count;
    Covey__Internal__V1__UnpackBackupRequest **requests = arena_alloc(op_arena(transfer->op), count * sizeof(void *));
    if (load_trust(transfer, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < count; i++) {
        requests[i] = unpack_request(transfer, &transfer->snapshots[i]);
    }
    requests[0]->others = requests + 1;
    requests[0]->n_others = count - 1;
    return request_unpacking(transfer, requests[0], err);
}

static int unpack_volume(struct transfer *transfer, struct error *err)
{
    const size_t count = transfer->snapshot_count;
    Covey__Internal__V1__VolumeSpec *newest = count > 0 ? transfer->snapshots[count - 1].target : NULL;
    if (load_trust(transfer, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (transfer->instance == NULL) {
        Covey__Internal__V1__UnpackBackupRequest *request = unpack_request(transfer, &transfer->volume);
        request->like = newest;
        return request_unpacking(transfer, request, err);
    }
    Covey__Internal__V1__CreateInstanceRequest request = COVEY__INTERNAL__V1__CREATE_INSTANCE_REQUEST__INIT;
    request.backup = (char *)transfer->upload;
    request.like = newest;
    request.disk = transfer->disk;
    transfer->instance->allows_privileged = transfer->volume.target->allows_privileged;
    if (transfer__create_root(transfer, transfer__route(transfer), &request, err) != STATUS_OK) {
        return (int)err->code;
    }
    return check_omissions(transfer, transfer->keys->omitted, err);
}

void transfer_from_backup(struct transfer *transfer, const char *upload)
{
    static const struct transfer_source source = {.fetch_snapshots = unpack_snapshots, .fetch_volume = unpack_volume};
    transfer->source = &source;
    transfer->upload = upload;
    transfer->restore = arena_alloc(op_arena(transfer->op), sizeof *transfer->restore);
    *transfer->restore = (struct restore_route){.op = transfer->op, .upload = upload};
}

static int copy_raw_upload(struct transfer *transfer, struct error *err)
{
    Covey__Internal__V1__UnpackBackupRequest *request = unpack_request(transfer, &transfer->volume);
    request->raw = true;
    return agent_unpack_backup(transfer__route(transfer), request, NULL, err);
}

void transfer_from_raw_upload(struct transfer *transfer, const char *upload)
{
    static const struct transfer_source source = {.fetch_volume = copy_raw_upload};
    transfer->source = &source;
    transfer->upload = upload;
}

void transfer_from_uploaded_disk(struct transfer *transfer, const char *upload, Covey__Internal__V1__UploadedDisk *disk)
{
    static const struct transfer_source source = {.fetch_volume = unpack_volume};
    transfer->source = &source;
    transfer->upload = upload;
    transfer->disk = disk;
}
