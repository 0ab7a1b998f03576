/* The steps that create.c adds for a backup of an instance or a volume that goes to a bucket. See bucket.h. */
#include "bucket.h"

#include "retention.h"
#include "server/services/volumes/admission.h"

const Covey__V1__BackupUpload *backup_upload_of(const ProtobufCMessage *request)
{
    return request->descriptor == &covey__v1__create_volume_backup_request__descriptor
               ? ((const Covey__V1__CreateVolumeBackupRequest *)request)->upload
               : ((const Covey__V1__CreateInstanceBackupRequest *)request)->upload;
}

/* Otherwise a slow bucket would fill the member's disk. The timetable repeats the request. */
static int check_no_overlap(struct sql *sql, const struct backup_owner *owner, struct error *err)
{
    const struct backup_filter filter = backup_filter_of(owner);
    int64_t running = 0;
    if (sql_get_int(sql, &running, err,
                    "SELECT count(*) FROM backups WHERE (instance_id = ?1 OR storage_volume_id = ?2)"
                    " AND scheduled = 1 AND operation <> ''",
                    "ii", filter.instance, filter.volume) != STATUS_OK) {
        return (int)err->code;
    }
    return running > 0 ? error_set(err, STATUS_FAILED_PRECONDITION, "The previous scheduled backup is still running")
                       : STATUS_OK;
}

int backup_check_upload(struct sql *sql, const ProtobufCMessage *request, const struct backup_owner *owner,
                        const struct caller *caller, struct arena *arena, struct error *err)
{
    const Covey__V1__BackupUpload *upload = backup_upload_of(request);
    const bool scheduled = codec_get_int(request, "scheduled") != 0;
    struct bucket bucket;
    if (upload == NULL) { /* an older leader could not resume the scheduled backup of a volume */
        return scheduled && owner->volume != NULL ? volume_require_level(sql, COVEY_API_BUCKETS, err) : STATUS_OK;
    }
    if (str_empty(upload->name) && caller->restricted) {
        return error_set(err, STATUS_PERMISSION_DENIED, "target.name: a restricted client must name a backup target");
    }
    if (str_empty(upload->name) && scheduled) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "scheduled: needs target.name");
    }
    if (bucket_of_request(upload, arena, &bucket, err) != STATUS_OK ||
        volume_require_level(sql, COVEY_API_BUCKETS, err) != STATUS_OK) {
        return (int)err->code;
    }
    return scheduled ? check_no_overlap(sql, owner, err) : STATUS_OK;
}

int backup_prepare_upload(struct op *op, const ProtobufCMessage *request, const struct backup *backup,
                          struct error *err)
{
    const Covey__V1__BackupUpload *upload = backup_upload_of(request);
    struct bucket bucket;
    if (upload == NULL || str_empty(upload->name)) {
        return STATUS_OK;
    }
    if (bucket_of_target(upload->name, op_arena(op), &bucket, err) != STATUS_OK) {
        return (int)err->code;
    }
    return catalog_store(op, &bucket, backup->created_ns, err);
}

int backup_send_to_target(const struct upload *upload, const char *target, struct stored_name *name,
                          const struct retention *keep, struct error *err)
{
    name->encrypted = *upload->bucket->encryption_keys != '\0';
    if (upload_identify(name, op_arena(upload->op), err) != STATUS_OK || upload_named(upload, name, err) != STATUS_OK) {
        return (int)err->code;
    }
    op_set_metadata(upload->op, "key", json_string(stored_key(name, op_arena(upload->op))));
    backup_watch_success(target, name);
    crash_point("backup:stored");
    if (name->scheduled && retention_apply(upload->op, upload->bucket, name, keep, err) != STATUS_OK) {
        return error_prefix(err, "The backup was stored, but older ones were not deleted");
    }
    return STATUS_OK;
}

struct planning {
    const struct backup_owner *owner;
    struct arena *arena;
    struct backup_plan plan;
};

static int read_plan(struct sql *sql, void *ud, struct error *err)
{
    struct planning *in = ud;
    return backup_plan_of(sql, in->owner, in->arena, &in->plan, err);
}

int backup_upload(struct op *op, const ProtobufCMessage *request, const struct backup *backup,
                  const struct backup_owner *owner, struct error *err)
{
    const Covey__V1__BackupUpload *target = backup_upload_of(request);
    struct planning planning = {.owner = owner, .arena = op_arena(op)};
    struct bucket bucket;
    if (bucket_of_request(target, op_arena(op), &bucket, err) != STATUS_OK ||
        daemon_read(the_daemon, DB_LINEARIZABLE, read_plan, &planning, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    const struct upload upload = {.op = op, .bucket = &bucket, .member = backup->member, .file = backup->file};
    if (str_empty(target->name)) {
        int64_t size = 0;
        return upload_file(&upload, target->path, &size, err);
    }
    /* Every run of the operation uses the same name, so the next leader finds the parts of an interrupted one. */
    struct stored_name name = {.kind = owner->volume != NULL ? STORED_VOLUME : STORED_INSTANCE,
                               .project = owner->project,
                               .pool = owner->volume != NULL ? owner->volume->pool : "",
                               .name = owner->name,
                               .created_ms = backup->created_ns / 1000000,
                               .id = owner->volume != NULL ? backup->volume : backup->instance,
                               .scheduled = backup->scheduled};
    return backup_send_to_target(&upload, target->name, &name, &planning.plan.keep, err);
}

void backup_upload_failed(const ProtobufCMessage *request, const struct backup *backup, const struct error *failure)
{
    const Covey__V1__BackupUpload *upload = backup_upload_of(request);
    if (upload != NULL && backup->scheduled) {
        backup_watch_failure(upload->name, backup->volume != 0 ? STORED_VOLUME : STORED_INSTANCE,
                             backup->volume != 0 ? backup->volume : backup->instance, failure);
    }
}
