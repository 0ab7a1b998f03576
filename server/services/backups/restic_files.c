/* The handlers that list and pull single files of a restic backup. They run on the receiving member. */
#include "restic.h"

#include "server/core/base/bytes.h"
#include <limits.h>
#include <string.h>

struct reading {
    struct rpc_call *call;
    struct restic_upload backup;
    const char *path; /* in the snapshot */
    const char *name; /* of its last part; "" for the root directory */
    Covey__V1__ExportFile file;
};

static const char *snapshot_name(const json_t *volume)
{
    const char *prefix = restic_text(volume, "prefix");
    return strrchr(prefix, '/') != NULL ? strrchr(prefix, '/') + 1 : prefix;
}

static int find_volume(const json_t *record, const char *snapshot, const json_t **out, struct error *err)
{
    const json_t *volumes = json_object_get(record, "volumes");
    const size_t last = json_array_size(volumes) - 1;
    size_t i = str_empty(snapshot) ? last : 0;
    while (i < last && !str_eq(snapshot_name(json_array_get(volumes, i)), snapshot)) {
        i++;
    }
    if (i == last && !str_empty(snapshot)) {
        return error_set(err, STATUS_NOT_FOUND, "The backup has no snapshot \"%.64s\"", snapshot);
    }
    *out = json_array_get(volumes, i);
    if (json_is_true(json_object_get(*out, "disk")) || json_is_true(json_object_get(*out, "machine"))) {
        return error_set(err, STATUS_FAILED_PRECONDITION,
                         "The backup has a disk, not files; restore the disk as a block volume, and attach that");
    }
    return STATUS_OK;
}

static int resolve_path(struct reading *in, const json_t *volume, const char *path, struct error *err)
{
    struct arena *arena = rpc_arena(in->call);
    if (strlen(path) >= PATH_MAX) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "path: must have fewer than %d bytes", PATH_MAX);
    }
    in->path = arena_printf(arena, "%s/rootfs", restic_text(volume, "prefix"));
    in->name = "";
    for (char *rest = arena_strdup(arena, path); rest != NULL;) {
        const char *part = strsep(&rest, "/");
        if (str_eq(part, "..")) {
            return error_set(err, STATUS_INVALID_ARGUMENT, "path: must not contain \"..\"");
        }
        if (*part != '\0' && !str_eq(part, ".")) {
            in->path = arena_printf(arena, "%s/%s", in->path, part);
            in->name = part;
        }
    }
    return STATUS_OK;
}

/* `request` has "backup_target", "key", "snapshot" and "path". Call restic_upload_close() after a failure too. */
static int open_path(struct reading *in, const ProtobufCMessage *request, struct error *err)
{
    struct arena *arena = rpc_arena(in->call);
    struct bucket bucket;
    struct stored backup = {0};
    const json_t *volume = NULL;
    if (bucket_of_target(codec_get_string(request, "backup_target"), arena, &bucket, err) != STATUS_OK ||
        bucket_find(&bucket, codec_get_string(request, "key"), arena, &backup, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (!backup.name.restic) {
        return error_set(err, STATUS_FAILED_PRECONDITION,
                         "Only restic backups of instances and volumes offer single files; export this backup instead");
    }
    if (restic_read_record(&bucket, &backup, &in->backup, err) != STATUS_OK ||
        find_volume(in->backup.record, codec_get_string(request, "snapshot"), &volume, err) != STATUS_OK) {
        return (int)err->code;
    }
    return resolve_path(in, volume, codec_get_string(request, "path"), err);
}

static int check_call(void *ud, const struct restic_progress *progress, struct error *err)
{
    const struct reading *in = ud;
    return rpc_call_cancelled(in->call) ? error_set(err, STATUS_CANCELLED, "The request was cancelled") : STATUS_OK;
}

/* The request for the entries of in->path or, with `itself`, for its own entry. */
static json_t *helper_request(const struct reading *in, bool itself, const char *after)
{
    const size_t length = strlen(in->path) - (itself ? strlen(in->name) : 0);
    return json_pack("{s:s, s:s%, s:s, s:s}", "snapshot", restic_text(in->backup.record, "snapshot"), "path", in->path,
                     length, "name", itself ? in->name : "", "after", after);
}

static int list_entries(struct reading *in, bool itself, const char *after, Covey__V1__ListBackupFilesResponse **out,
                        struct error *err)
{
    const struct restic_job job = {.repository = in->backup.repository,
                                   .command = "restic-list",
                                   .in = helper_request(in, itself, after),
                                   .watch = check_call,
                                   .ud = in};
    json_t *answer = NULL;
    if (restic_run(the_daemon->host, &job, &answer, err) != STATUS_OK) {
        return (int)err->code;
    }
    json_object_del(answer, "ok");
    json_object_del(answer, "items");
    *out = (Covey__V1__ListBackupFilesResponse *)codec_from_json(&covey__v1__list_backup_files_response__descriptor,
                                                                 answer, rpc_arena(in->call), err);
    json_decref(answer);
    return *out != NULL ? STATUS_OK : (int)err->code;
}

static int list_directory(struct reading *in, const Covey__V1__ListBackupFilesRequest *request,
                          Covey__V1__ListBackupFilesResponse **response, struct error *err)
{
    if (open_path(in, &request->base, err) != STATUS_OK ||
        list_entries(in, false, request->after, response, err) != STATUS_OK) {
        return (int)err->code;
    }
    const json_t *volumes = json_object_get(in->backup.record, "volumes");
    Covey__V1__ListBackupFilesResponse *out = *response;
    out->snapshots = arena_alloc(rpc_arena(in->call), json_array_size(volumes) * sizeof *out->snapshots);
    for (out->n_snapshots = 0; out->n_snapshots + 1 < json_array_size(volumes); out->n_snapshots++) {
        out->snapshots[out->n_snapshots] =
            arena_strdup(rpc_arena(in->call), snapshot_name(json_array_get(volumes, out->n_snapshots)));
    }
    return STATUS_OK;
}

int list_backup_files(struct rpc_call *call, const Covey__V1__ListBackupFilesRequest *request,
                      Covey__V1__ListBackupFilesResponse **response, struct error *err, void *ud)
{
    struct reading in = {.call = call, .path = "", .name = ""};
    const int status = list_directory(&in, request, response, err);
    restic_upload_close(&in.backup);
    return status;
}

/* ---- pull ---- */

static int send_content(void *ud, int fd, struct error *err)
{
    struct reading *in = ud;
    Covey__V1__ExportImageResponse head = COVEY__V1__EXPORT_IMAGE_RESPONSE__INIT;
    Covey__V1__ExportFile *files = &in->file;
    head.files = &files;
    head.n_files = 1;
    if (rpc_send(in->call, &head.base, err) != STATUS_OK) {
        return (int)err->code;
    }
    return bytes_send(in->call, fd, in->file.size, 0, err);
}

static int send_file(struct reading *in, const Covey__V1__PullBackupFileRequest *request, struct error *err)
{
    Covey__V1__ListBackupFilesResponse *found = NULL;
    Covey__V1__FileAttributes *attributes = arena_alloc(rpc_arena(in->call), sizeof *attributes);
    if (open_path(in, &request->base, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (*in->name == '\0') {
        return error_set(err, STATUS_INVALID_ARGUMENT, "path: must name a regular file");
    }
    if (list_entries(in, true, "", &found, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (found == NULL || found->n_files == 0) {
        return error_set(err, STATUS_NOT_FOUND, "The backup has no file \"%.200s\"", request->path);
    }
    const Covey__V1__BackupFile *file = found->files[0];
    if (!str_eq(file->type, "file")) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "path: must name a regular file, but its type is %s%s%.200s",
                         file->type, str_empty(file->link_target) ? "" : ", to ", file->link_target);
    }
    covey__v1__file_attributes__init(attributes);
    covey__v1__export_file__init(&in->file);
    attributes->type = file->type;
    attributes->modified_at = file->modified_at;
    attributes->_uid_case = COVEY__V1__FILE_ATTRIBUTES___UID_UID;
    attributes->uid = file->uid;
    attributes->_gid_case = COVEY__V1__FILE_ATTRIBUTES___GID_GID;
    attributes->gid = file->gid;
    attributes->_mode_case = COVEY__V1__FILE_ATTRIBUTES___MODE_MODE;
    attributes->mode = file->mode;
    in->file.name = file->name;
    in->file.size = file->size;
    in->file.attributes = attributes;
    const struct restic_job job = {.repository = in->backup.repository,
                                   .command = "restic-dump",
                                   .in = helper_request(in, true, ""),
                                   .read = send_content,
                                   .ud = in};
    return restic_run(the_daemon->host, &job, NULL, err);
}

int pull_backup_file(struct rpc_call *call, const Covey__V1__PullBackupFileRequest *request,
                     Covey__V1__ExportImageResponse **response, struct error *err, void *ud)
{
    struct reading in = {.call = call, .path = "", .name = ""};
    const int status = send_file(&in, request, err);
    restic_upload_close(&in.backup);
    return status;
}
