/* The handlers that import and delete the backups in a bucket. They need no row of the database, and may
 * wait for the bucket and for the disk. */
#include "stored.h"
#include "importer.h"

#include "covey/v1/backup_recovery.pb-c.h"
#include "proto/core/json_text.h"
#include "proto/core/time_units.h"
#include "server/cluster/members.h"
#include "server/core/base/cluster_calls.h"
#include "server/core/base/project.h"
#include "server/core/base/timestamp.h"

int stored_read_before(const Google__Protobuf__Timestamp *before, int64_t *before_ms, struct error *err)
{
    int64_t before_ns = 0;
    if (timestamp_read(before, "before", &before_ns, err) != STATUS_OK) {
        return (int)err->code;
    }
    *before_ms = before != NULL ? before_ns / NS_PER_MS + (before_ns % NS_PER_MS > 0) : INT64_MAX;
    return STATUS_OK;
}

static int find_stored(struct rpc_call *call, const char *target, const char *key, struct bucket *bucket,
                       struct stored *out, struct error *err)
{
    if (bucket_of_target(target, rpc_arena(call), bucket, err) != STATUS_OK) {
        return (int)err->code;
    }
    return bucket_find(bucket, key, rpc_arena(call), out, err);
}

/* ---- for recoveries ---- */

struct index_reading {
    struct host_backup_upload file;
    json_t *index;
    bool tried;
};

/* The index is the first entry of an archive. In a squashfs it cannot be read before the rest. */
static int read_head(void *ud, int64_t bytes, struct error *err)
{
    struct index_reading *in = ud;
    const bool found =
        !in->tried && host_backup_head_index(the_daemon->host, in->file.id, &in->index, ERROR_IGNORED) == STATUS_OK;
    in->tried = true;
    return found ? error_set(err, STATUS_CANCELLED, "The rest of the backup is not needed") : STATUS_OK;
}

int stored_read_index(const struct bucket *bucket, const struct stored *backup, struct arena *arena, json_t **index,
                      struct error *err)
{
    struct index_reading in = {.tried = backup->name.restic}; /* its object is only a small record */
    const struct bucket_progress progress = {.report = read_head, .ud = &in, .single_parts = true};
    struct error why = ERROR_INIT;
    int status = bucket_download_with(bucket, backup, &progress, arena, &in.file, &why);
    *index = in.index;
    if (in.index != NULL) {
        return STATUS_OK;
    }
    if (status != STATUS_OK) {
        *err = why;
        return status;
    }
    status = host_backup_index(the_daemon->host, in.file.id, index, err);
    host_backup_remove(the_daemon->host, in.file.id);
    return status;
}

int64_t stored_origin_ns(const json_t *index)
{
    const char *field = str_eq(json_text(index, "type"), "custom") ? "volume" : "container";
    const char *text = json_text(json_object_get(json_object_get(index, "config"), field), "created_at");
    int64_t ns = 0;
    return time_parse_rfc3339(text, &ns) == 0 && ns > 0 ? ns : 0;
}

static int send_progress(void *call, int64_t bytes, struct error *err)
{
    Covey__Internal__V1__FetchBackupResponse step = COVEY__INTERNAL__V1__FETCH_BACKUP_RESPONSE__INIT;
    step.bytes = bytes;
    return rpc_call_cancelled(call) ? error_set(err, STATUS_CANCELLED, "The download was interrupted")
                                    : rpc_send(call, &step.base, err);
}

int fetch_backup(struct rpc_call *call, const Covey__Internal__V1__FetchBackupRequest *request,
                 Covey__Internal__V1__FetchBackupResponse **response, struct error *err, void *ud)
{
    Covey__Internal__V1__FetchBackupResponse last = COVEY__INTERNAL__V1__FETCH_BACKUP_RESPONSE__INIT;
    const struct bucket_progress progress = {.report = send_progress, .ud = call};
    struct bucket bucket;
    struct stored backup = {0};
    struct host_backup_upload file;
    json_t *index = NULL;
    if (find_stored(call, request->backup_target, request->key, &bucket, &backup, err) != STATUS_OK ||
        bucket_download_with(&bucket, &backup, &progress, rpc_arena(call), &file, err) != STATUS_OK) {
        return (int)err->code;
    }
    int status = host_backup_index(the_daemon->host, file.id, &index, err);
    last.file = file.id;
    last.disk_bytes = json_integer_value(json_object_get(index, "disk_bytes"));
    json_decref(index);
    if (status == STATUS_OK) {
        status = rpc_call_cancelled(call) ? error_set(err, STATUS_CANCELLED, "The download was interrupted")
                                          : rpc_send(call, &last.base, err);
    }
    if (status != STATUS_OK) {
        host_backup_remove(the_daemon->host, file.id);
    }
    return status;
}

/* ---- import and deletion ---- */

/* Returns the member on which the instance finds all the volumes that it attaches, or 0. `target` may name one. */
static uint64_t member_with_volumes(struct rpc_call *call, const Covey__V1__ImportStoredBackupRequest *import,
                                    const char *target)
{
    Covey__V1__RecoverBackupRequest request = COVEY__V1__RECOVER_BACKUP_REQUEST__INIT;
    ProtobufCMessage *operation = NULL;
    struct buf text = {0};
    uint64_t member = 0;
    request.backup_target = import->backup_target;
    request.key = import->key;
    request.name = import->name;
    request.pool = import->pool;
    request.to_project = (char *)project_or_default(import->project);
    request.target = (char *)target;
    request.keep_volumes = request.dry_run = true;
    if (ask_cluster(call, "covey.v1.BackupRecovery", "RecoverBackup", &request.base, &operation, rpc_arena(call),
                    ERROR_IGNORED) != STATUS_OK) {
        return 0; /* the import reports what concerns it */
    }
    codec_field_to_json(operation, "metadata", &text);
    json_t *metadata = json_loadb(text.data, text.len, 0, NULL), *plan = json_object_get(metadata, "plan"),
           *note = NULL;
    bool finds_all = json_array_size(json_object_get(plan, "objects")) > 1;
    size_t i = 0;
    json_array_foreach(json_object_get(plan, "notes"), i, note)
    {
        finds_all = finds_all && !str_eq(json_text(note, "missing_kind"), "volume");
    }
    if (!finds_all || target_resolve(the_daemon, json_text(plan, "location"), &member, ERROR_IGNORED) != STATUS_OK) {
        member = 0;
    }
    json_decref(metadata);
    buf_free(&text);
    return member;
}

/* An instance stays on the member that has received the request, unless its volumes are elsewhere. 0 means here. */
static uint64_t choose_importer(struct rpc_call *call, const Covey__V1__ImportStoredBackupRequest *request)
{
    if (!str_empty(request->target) || !daemon_clustered(the_daemon) || rpc_call_forwarded(call) > 0) {
        return 0;
    }
    const uint64_t holder = member_with_volumes(call, request, "");
    if (holder == 0 || holder == daemon_id(the_daemon)) {
        return 0;
    }
    const struct view *view = view_get();
    const Covey__Internal__V1__ViewMember *self = view_member_by_id(view, daemon_id(the_daemon));
    const char *name = arena_strdup(rpc_arena(call), self != NULL ? self->name : "");
    view_unref(view);
    return member_with_volumes(call, request, name) != 0 ? 0 : holder;
}

static int forward_import(struct rpc_call *call, uint64_t member, struct error *err)
{
    struct rpc_channel *channel = member_channel(the_daemon, member, err);
    if (channel == NULL) {
        return (int)err->code;
    }
    const int status = rpc_forward(call, channel, err);
    rpc_channel_unref(channel);
    return status;
}

struct import_progress {
    struct rpc_call *call;
    bool is_streamed;
    int64_t size;
};

static int report_import(void *ud, int64_t bytes, struct error *err)
{
    const struct import_progress *in = ud;
    Covey__V1__ImportStoredBackupStep step = COVEY__V1__IMPORT_STORED_BACKUP_STEP__INIT;
    step.bytes = bytes;
    step.size = in->size;
    if (rpc_call_cancelled(in->call)) {
        return error_set(err, STATUS_CANCELLED, "The download was interrupted");
    }
    return in->is_streamed ? rpc_send(in->call, &step.base, err) : STATUS_OK;
}

static int import_stored(struct rpc_call *call, const Covey__V1__ImportStoredBackupRequest *request, bool is_streamed,
                         Covey__V1__Operation **response, struct error *err)
{
    struct bucket bucket;
    struct stored backup = {0};
    struct host_backup_upload file;
    if (find_stored(call, request->backup_target, request->key, &bucket, &backup, err) != STATUS_OK) {
        return (int)err->code;
    }
    const bool is_volume = backup.name.kind == STORED_VOLUME;
    if (!is_volume && backup.name.kind != STORED_INSTANCE) {
        return error_invalid(err, "key", "key: must be the backup of an instance or a volume, not of the %s",
                             stored_kind_name(backup.name.kind));
    }
    uint64_t importer = is_volume ? 0 : choose_importer(call, request);
    if (importer == 0 && str_empty(request->target)) {
        importer = backup_find_importer(call, request->project, is_volume);
    }
    if (importer != 0) {
        return forward_import(call, importer, err);
    }
    struct import_progress import = {call, is_streamed, backup.name.restic ? 0 : backup.size};
    const struct bucket_progress progress = {.report = report_import, .ud = &import};
    if (report_import(&import, 0, err) != STATUS_OK ||
        bucket_download_with(&bucket, &backup, &progress, rpc_arena(call), &file, err) != STATUS_OK) {
        return (int)err->code;
    }
    Covey__V1__ImportStoredBackupRequest completed = *request;
    if (str_empty(completed.pool)) {
        completed.pool = (char *)backup.name.pool;
    }
    return backup_import_file(call, is_volume ? "RestoreVolume" : "RestoreInstance", &completed.base, file.id, response,
                              err);
}

int import_stored_backup(struct rpc_call *call, const Covey__V1__ImportStoredBackupRequest *request,
                         Covey__V1__Operation **response, struct error *err, void *ud)
{
    return import_stored(call, request, false, response, err);
}

int import_stored_backup_with_progress(struct rpc_call *call, const Covey__V1__ImportStoredBackupRequest *request,
                                       Covey__V1__ImportStoredBackupStep **response, struct error *err, void *ud)
{
    Covey__V1__ImportStoredBackupStep last = COVEY__V1__IMPORT_STORED_BACKUP_STEP__INIT;
    const int status = import_stored(call, request, true, &last.operation, err);
    if (status != STATUS_OK || last.operation == NULL) { /* it has failed, or was forwarded */
        return status;
    }
    return rpc_send(call, &last.base, err);
}

/* A write without changes. It stores its request ID if `ud` is STATUS_OK, and otherwise succeeds only as a retry. */
static int return_status(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    return *(const int *)ud;
}

/* The request ID is stored before the deletion, so that a retry also succeeds if the leader dies right after it. */
int delete_stored_backup(struct rpc_call *call, const Covey__V1__StoredBackupRequest *request,
                         Covey__V1__Empty **response, struct error *err, void *ud)
{
    struct bucket bucket;
    struct stored backup = {0};
    if (bucket_of_target(request->backup_target, rpc_arena(call), &bucket, err) != STATUS_OK) {
        return (int)err->code;
    }
    int status = bucket_find_marked(&bucket, request->key, rpc_arena(call), &backup, err);
    if (status != STATUS_OK && status != STATUS_NOT_FOUND) {
        return status;
    }
    /* A failure must not prevent the deletion, which may free the disk of the database. */
    const bool is_stored =
        daemon_write_call(call, "delete-backup", return_status, &status, NULL, NULL, ERROR_IGNORED) == STATUS_OK;
    if (status == STATUS_NOT_FOUND && is_stored) {
        *err = (struct error)ERROR_INIT;
        return STATUS_OK;
    }
    if (status != STATUS_OK) {
        return status;
    }
    status = bucket_delete_backup(&bucket, &backup, rpc_arena(call), err);
    backup_watch_deletion();
    return status;
}
