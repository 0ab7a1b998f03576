/* The handlers that list, export, import and delete the backups in a bucket. They need no row of the database, and may
 * wait for the bucket and for the disk. */
#include "backups.h"

#include "bucket.h"
#include "server/core/base/timestamp.h"

static Covey__V1__StoredBackup *show_stored(const struct stored *one, struct arena *arena)
{
    Covey__V1__StoredBackup *out = arena_alloc(arena, sizeof *out);
    covey__v1__stored_backup__init(out);
    out->key = (char *)one->key;
    out->cluster = (char *)one->name.cluster;
    out->kind = (char *)stored_kind_name(one->name.kind);
    out->project = (char *)one->name.project;
    out->pool = (char *)one->name.pool;
    out->name = (char *)one->name.name;
    out->created_at = timestamp_make(one->name.created_ms * 1000000, arena);
    out->format = one->name.restic ? "restic" : "archive";
    out->size = one->name.restic ? 0 : one->size;
    out->scheduled = one->name.scheduled;
    out->encrypted = one->name.encrypted;
    out->epoch = one->name.epoch;
    out->source_id = one->name.id;
    return out;
}

int list_stored_backups(struct rpc_call *call, const Covey__V1__ListStoredBackupsRequest *request,
                        Covey__V1__ListStoredBackupsResponse **response, struct error *err, void *ud)
{
    struct arena *arena = rpc_arena(call);
    struct bucket bucket;
    struct stored *list = NULL;
    size_t count = 0;
    if (bucket_of_target(request->backup_target, arena, &bucket, err) != STATUS_OK ||
        bucket_list(&bucket, "", arena, &list, &count, err) != STATUS_OK) {
        return (int)err->code;
    }
    Covey__V1__ListStoredBackupsResponse *out = arena_alloc(arena, sizeof *out);
    covey__v1__list_stored_backups_response__init(out);
    out->backups = arena_alloc(arena, (count + 1) * sizeof(void *));
    for (; out->n_backups < count; out->n_backups++) {
        out->backups[out->n_backups] = show_stored(&list[out->n_backups], arena);
    }
    *response = out;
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

int export_stored_backup(struct rpc_call *call, const Covey__V1__StoredBackupRequest *request,
                         Covey__V1__ExportImageResponse **response, struct error *err, void *ud)
{
    struct bucket bucket;
    struct stored backup = {0};
    struct host_backup_upload file;
    if (find_stored(call, request->backup_target, request->key, &bucket, &backup, err) != STATUS_OK ||
        bucket_download(&bucket, &backup, call, &file, err) != STATUS_OK) {
        return (int)err->code;
    }
    const int status = backup_export_file(call, file.id, err);
    host_backup_remove(the_daemon->host, file.id);
    return status;
}

int import_stored_backup(struct rpc_call *call, const Covey__V1__ImportStoredBackupRequest *request,
                         Covey__V1__Operation **response, struct error *err, void *ud)
{
    struct bucket bucket;
    struct stored backup = {0};
    struct host_backup_upload file;
    if (find_stored(call, request->backup_target, request->key, &bucket, &backup, err) != STATUS_OK) {
        return (int)err->code;
    }
    const bool is_volume = backup.name.kind == STORED_VOLUME;
    if (!is_volume && backup.name.kind != STORED_INSTANCE) {
        return error_set(err, STATUS_INVALID_ARGUMENT,
                         "key: must be the backup of an instance or a volume, not of the %s",
                         stored_kind_name(backup.name.kind));
    }
    if (bucket_download(&bucket, &backup, call, &file, err) != STATUS_OK) {
        return (int)err->code;
    }
    Covey__V1__ImportStoredBackupRequest completed = *request;
    if (str_empty(completed.pool)) {
        completed.pool = (char *)backup.name.pool;
    }
    return backup_import_file(call, is_volume ? "RestoreVolume" : "RestoreInstance", &completed.base, file.id, response,
                              err);
}

int delete_stored_backup(struct rpc_call *call, const Covey__V1__StoredBackupRequest *request,
                         Covey__V1__Empty **response, struct error *err, void *ud)
{
    struct bucket bucket;
    struct stored backup = {0};
    if (find_stored(call, request->backup_target, request->key, &bucket, &backup, err) != STATUS_OK) {
        return (int)err->code;
    }
    const int status = bucket_delete(&bucket, backup.key, rpc_arena(call), err);
    backup_watch_deletion();
    return status;
}
