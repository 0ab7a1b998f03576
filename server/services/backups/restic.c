/* The steps that a restic backup adds to those of an archive. See restic.h. */
#include "restic.h"

#include "proto/core/json_text.h"
#include "proto/core/speedup.h"
#include "proto/core/url.h"
#include "repository.h"
#include "server/cluster/agents.h"
#include "server/core/base/background_task.h"
#include "server/model/keys/server_keys.h"
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

enum { UNLOCK_AGAIN_MS = 30 * 1000 };

/* ---- repositories ---- */

static const char *after_slash(const char *text)
{
    return strchr(text, '/') != NULL ? strchr(text, '/') + 1 : "";
}

/* A key begins with CLUSTER/KIND/PROJECT/. */
const char *restic_path_of(const char *key, struct arena *arena)
{
    const char *project = after_slash(after_slash(key));
    return arena_printf(arena, BUCKET_RESTIC_DIRECTORY "%.*s/%.*s", (int)strcspn(key, "/"), key,
                        (int)strcspn(project, "/"), project);
}

static const char *location_of(const struct bucket *bucket, const char *path, struct arena *arena)
{
    if (*bucket->directory != '\0') {
        return arena_printf(arena, "%s/%s%s", bucket->directory, bucket->path, path);
    }
    struct buf url = {0};
    buf_printf(&url, "s3:%s", bucket->url);
    for (char *rest = arena_printf(arena, "%s%s", bucket->path, path); rest != NULL;) {
        buf_puts(&url, "/");
        url_escape(&url, strsep(&rest, "/"));
    }
    const char *location = arena_strdup(arena, url.data);
    buf_free(&url);
    return location;
}

json_t *restic_repository(const struct bucket *bucket, const char *path)
{
    struct arena arena;
    arena_init(&arena);
    /* Like covey's own client, restic finds the bucket's region if none is set. */
    const bool has_region = !str_eq(bucket->region, key_value(&server_keys, "backups.target.*.region", NULL));
    json_t *repository = json_pack("{s:s, s:s, s:s, s:s, s:s, s:s, s:I, s:s, s:s, s:s, s:s, s:s, s:s, s:s}", "target",
                                   bucket->name, "label", bucket->label, "path", path, "location",
                                   location_of(bucket, path, &arena), "directory", bucket->directory, "encryption_keys",
                                   bucket->decryption_keys, "bytes_per_second", (json_int_t)bucket->bytes_per_second,
                                   "access_key", bucket->access_key, "secret_key", bucket->secret_key, "session_token",
                                   bucket->session_token, "region", has_region ? bucket->region : "", "authorities",
                                   bucket->authorities, "proxy", bucket_server_setting("core.proxy_https", &arena),
                                   "proxy_ignore", bucket_server_setting("core.proxy_ignore_hosts", &arena));
    arena_clear(&arena);
    if (repository == NULL) {
        core_oom();
    }
    json_object_set_new(repository, "virtual_host", json_boolean(bucket->virtual_host));
    json_object_set_new(repository, "unmarked", json_boolean(bucket->unmarked));
    return repository;
}

/* ---- creating backups ---- */

int restic_check_operation(struct op *op, struct error *err)
{
    return op_cancelled(op) ? error_set(err, STATUS_CANCELLED, "The operation was cancelled") : leads_still(err);
}

static int watch_creation(void *op, const struct restic_progress *progress, struct error *err)
{
    return restic_check_operation(op, err);
}

static int find_config(const struct bucket *bucket, const char *path, struct arena *arena, bool *exists,
                       struct error *err)
{
    const char *config = arena_printf(arena, "%s/config", path), **names = NULL;
    size_t count = 0;
    const int status = bucket_list_names(bucket, config, arena, &names, &count, err);
    *exists = count > 0 && str_eq(names[0], config);
    return status;
}

/* An interrupted `restic init` may have left a key, beside which restic refuses to begin again. */
static int remove_unused_keys(const struct bucket *bucket, const char *path, struct arena *arena, struct error *err)
{
    const char *keys = arena_printf(arena, "%s/keys/", path), **names = NULL;
    size_t count = 0;
    if (repository_list_files(bucket, arena_printf(arena, "%s/", path), arena, &names, &count, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < count; i++) {
        if (!str_prefix(names[i], keys)) {
            return error_set(err, STATUS_DATA_LOSS, "%s: The restic repository %s has lost its file \"config\"",
                             bucket->label, path);
        }
    }
    for (size_t i = 0; i < count; i++) {
        if (bucket_delete(bucket, names[i], arena, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

static int create_repository(struct op *op, const struct bucket *bucket, const json_t *repository, struct error *err)
{
    const char *path = json_text(repository, "path");
    const struct restic_job job = {
        .repository = repository, .command = "restic-init", .watch = watch_creation, .ud = op};
    bool exists = false;
    if (find_config(bucket, path, op_arena(op), &exists, err) != STATUS_OK ||
        (!exists && (remove_unused_keys(bucket, path, op_arena(op), err) != STATUS_OK ||
                     repository_record_loss(op, bucket, path, err) != STATUS_OK))) {
        return (int)err->code;
    }
    return exists ? STATUS_OK : restic_run(the_daemon->host, &job, NULL, err);
}

/* Two simultaneous creations would overwrite each other's master key, so only the leader creates repositories. */
static int ensure_repository(struct op *op, const struct bucket *bucket, const json_t *repository, struct error *err)
{
    static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
    struct bucket patient = *bucket;
    bool exists = false;
    patient.patient = true;
    const int found = find_config(&patient, json_text(repository, "path"), op_arena(op), &exists, err);
    if (found != STATUS_OK || exists) {
        return found;
    }
    pthread_mutex_lock(&lock);
    const int status = create_repository(op, &patient, repository, err);
    pthread_mutex_unlock(&lock);
    return status;
}

/* restic takes the first part of a URL's path for the bucket, and would create that. */
int restic_check_url(const struct bucket *bucket, struct error *err)
{
    const char *path = after_slash(after_slash(after_slash(bucket->url)));
    return strchr(path, '/') == NULL ? STATUS_OK
                                     : error_set(err, STATUS_INVALID_ARGUMENT,
                                                 "%s: With format=restic, url must not have a path", bucket->label);
}

int restic_prepare(struct op *op, const struct bucket *bucket, const struct stored_name *name, const char *disk_owner,
                   Covey__Internal__V1__MakeBackupRequest *request, struct error *err)
{
    struct arena *arena = op_arena(op);
    const char *key = stored_key(name, arena), *kind = stored_kind_name(name->kind);
    const char *object = after_slash(after_slash(after_slash(key))); /* [POOL/]NAME/FILE */
    json_t *repository = restic_repository(bucket, restic_path_of(key, arena));
    if (restic_check_url(bucket, err) != STATUS_OK || ensure_repository(op, bucket, repository, err) != STATUS_OK) {
        json_decref(repository);
        return (int)err->code;
    }
    json_t *job = json_pack("{s:o, s:s, s:s, s:s}", "repository", repository, "key", key, "subject",
                            arena_printf(arena, "%s/%.*s", kind, (int)(strrchr(object, '/') - object), object), "host",
                            arena_printf(arena, "%s-%" PRId64, kind, name->id));
    if (disk_owner != NULL) {
        json_object_set_new(job, "disk_owner", json_string(disk_owner));
    }
    char *text = json_dumps(job, JSON_COMPACT);
    request->restic = arena_strdup(arena, text);
    free(text);
    json_decref(job);
    return STATUS_OK;
}

/* A multipart upload takes four requests, which is much beside a backup without changes. */
int restic_store_record(const struct upload *upload, const struct stored_name *name, int64_t size, struct error *err)
{
    if (size > BUCKET_SMALL_BYTES_MAX) {
        return upload_named(upload, name, err);
    }
    Covey__Internal__V1__UploadBackupPartRequest request = COVEY__INTERNAL__V1__UPLOAD_BACKUP_PART_REQUEST__INIT;
    struct arena *arena = op_arena(upload->op);
    char salt[2 * BUCKET_SALT_BYTES + 1];
    random_hex(salt, BUCKET_SALT_BYTES);
    json_t *command = bucket_command(upload->bucket, stored_key(name, arena), arena);
    json_object_update_new(command, json_pack("{s:b, s:b, s:s}", "whole", true, "patient", true, "salt", salt));
    request.id = (char *)upload->file;
    request.command = json_dumps(command, JSON_COMPACT);
    const int status = agent_upload_backup_part(to_agent_as_leader(upload->member, arena, -1), &request, NULL, err);
    free(request.command);
    json_decref(command);
    return status == STATUS_OK ? STATUS_OK : error_prefix(err, "%s", upload->bucket->label);
}

int restic_mark_deleted(const struct bucket *bucket, const char *key, struct error *err)
{
    char *marker = xasprintf(RESTIC_DELETED "%s", key);
    const int status = bucket_put(bucket, marker, "\n", 1, err);
    free(marker);
    return status;
}

void restic_abandon(const struct bucket *bucket, const char *key)
{
    struct error err = ERROR_INIT;
    if (restic_mark_deleted(bucket, key, &err) != STATUS_OK) {
        log_warn("restic.abandon", "key=%s error=\"%s\"", key, err.text); /* a snapshot may stay, and takes space */
    }
}

/* ---- reading backups ---- */

int restic_adopt_download(const struct bucket *bucket, const char *key, const char *id, struct error *err)
{
    char *file = host_backup_path(the_daemon->host, id, err);
    if (file == NULL) {
        return (int)err->code;
    }
    struct arena arena;
    arena_init(&arena);
    json_t *repository = restic_repository(bucket, restic_path_of(key, &arena));
    const int status = restic_upload_add(id, file, repository, err);
    json_decref(repository);
    arena_clear(&arena);
    free(file);
    return status;
}

static int keep_going(void *ud, int64_t bytes, struct error *err)
{
    return STATUS_OK;
}

int restic_read_record(const struct bucket *bucket, const struct stored *backup, struct restic_upload *out,
                       struct error *err)
{
    struct host_backup_upload file;
    struct arena arena;
    covey_assert(backup->name.restic);
    arena_init(&arena);
    const int status =
        bucket_download_with(bucket, backup, &(struct bucket_progress){.report = keep_going}, &arena, &file, err);
    arena_clear(&arena);
    if (status != STATUS_OK) {
        return status;
    }
    const bool opened = restic_upload_open(file.id, out);
    covey_assert(opened);
    host_backup_remove(the_daemon->host, file.id);
    return STATUS_OK;
}

static bool is_export_wanted(void *call)
{
    return !rpc_call_cancelled(call);
}

int restic_write_archive(struct rpc_call *call, const char *id, struct host_backup_upload *archive, struct error *err)
{
    int status = host_backup_begin(the_daemon->host, archive, err);
    char *file = status == STATUS_OK ? host_backup_path(the_daemon->host, archive->id, err) : NULL;
    const struct restic_export export = {.id = id,
                                         .file = file,
                                         .compression =
                                             bucket_server_setting("backups.compression_algorithm", rpc_arena(call)),
                                         .is_wanted = is_export_wanted,
                                         .ud = call};
    status = file != NULL ? restic_export(the_daemon->host, &export, err) : (int)err->code;
    host_backup_end(the_daemon->host, archive, status == STATUS_OK);
    free(file);
    return status;
}

/* ---- stale locks ---- */

static json_t *resolve_repository(const char *target, const char *path, struct error *err)
{
    struct arena arena;
    struct bucket bucket;
    arena_init(&arena);
    json_t *repository =
        bucket_of_target(target, &arena, &bucket, err) == STATUS_OK ? restic_repository(&bucket, path) : NULL;
    arena_clear(&arena);
    return repository;
}

static int64_t clean_runs(void *ud)
{
    return restic_clean_runs(the_daemon->host, resolve_repository) ? BACKGROUND_DONE : speedup_shorten(UNLOCK_AGAIN_MS);
}

static void request_cleaning(void)
{
    static struct background_task task = {.name = "restic.unlock", .run = clean_runs};
    background_task_request(&task);
}

void restic_start(struct daemon *daemon)
{
    restic_watch_runs(request_cleaning);
    request_cleaning();
}
