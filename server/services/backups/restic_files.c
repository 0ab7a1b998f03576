/* The handlers that list and pull single files of a restic backup. They run on the receiving member. */
#include "restic.h"

#include "proto/core/cleanup.h"
#include "proto/core/hint.h"
#include "proto/core/json_text.h"
#include "server/agent/restic/readers.h"
#include "server/core/base/bytes.h"
#include "server/helpers/common/disk_reader_wire.h"
#include "server/model/devices/volume_source.h"
#include "server/model/refusals.h"
#include <limits.h>
#include <string.h>
#include <sys/param.h>

struct reading {
    struct rpc_call *call;
    struct restic_upload backup;
    struct restic_reader *disk; /* if the files are in a disk */
    const char *path;           /* in the snapshot, or in that disk */
    const char *name;           /* of its last part; "" for the root directory */
    const char *volume; /* POOL/NAME if the path has led from an instance into the backup of this volume; or "" */
    Covey__V1__ExportFile file;
};

static const char *snapshot_name(const json_t *volume)
{
    const char *prefix = json_text(volume, "prefix");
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
    return STATUS_OK;
}

/* Returns "" for the root directory, and otherwise each part after one slash. NULL if a part is "..". */
static const char *normalize_path(const char *path, struct arena *arena)
{
    const char *result = "";
    for (char *rest = arena_strdup(arena, path); rest != NULL;) {
        const char *part = strsep(&rest, "/");
        if (str_eq(part, "..")) {
            return NULL;
        }
        if (*part != '\0' && !str_eq(part, ".")) {
            result = arena_printf(arena, "%s/%s", result, part);
        }
    }
    return result;
}

/* ---- paths below the disks that an instance attaches ---- */

struct attachment {
    const char *point;  /* in the instance; NULL if the path lies in its root disk */
    const char *pool;   /* "" unless the disk is a volume */
    const char *source; /* of the device */
};

static const json_t *find_devices(const json_t *record, const char *snapshot)
{
    const json_t *config = json_object_get(json_object_get(record, "index"), "config");
    const json_t *snapshots = json_object_get(config, "snapshots"), *owner = json_object_get(config, "container");
    for (size_t i = 0; i < json_array_size(snapshots); i++) {
        if (!str_empty(snapshot) && str_eq(json_text(json_array_get(snapshots, i), "name"), snapshot)) {
            owner = json_array_get(snapshots, i);
        }
    }
    return json_object_get(owner, "expanded_devices");
}

/* Finds the innermost disk that is mounted at or above the path. */
static struct attachment find_attachment(const json_t *devices, const char *path, struct arena *arena)
{
    struct attachment found = {0};
    const char *name = NULL;
    const json_t *device = NULL;
    json_object_foreach((json_t *)devices, name, device)
    {
        const char *point = normalize_path(json_text(device, "path"), arena);
        const bool covers = !str_empty(point) && str_prefix(path, point) && strchr("/", path[strlen(point)]) != NULL;
        if (covers && str_eq(json_text(device, "type"), "disk") &&
            (found.point == NULL || strlen(point) > strlen(found.point))) {
            found = (struct attachment){point, arena_strdup(arena, json_text(device, "pool")),
                                        arena_strdup(arena, json_text(device, "source"))};
        }
    }
    return found;
}

/* Returns the key of the volume's backup in the instance's set, or "". */
static const char *find_key_in_set(const json_t *record, const struct attachment *disk, struct arena *arena)
{
    json_t *dependencies = json_loads(json_text(json_object_get(record, "index"), "dependencies"), 0, NULL);
    const json_t *volumes = json_object_get(dependencies, "volumes");
    const char *key = "";
    for (size_t i = 0; i < json_array_size(volumes); i++) {
        const json_t *volume = json_array_get(volumes, i);
        if (str_eq(json_text(volume, "parent"), disk->pool) &&
            volume_source_names(disk->source, json_text(volume, "name"))) {
            key = arena_strdup(arena, json_text(volume, "key"));
        }
    }
    json_decref(dependencies);
    return key;
}

/* Replaces the instance's backup by that of the volume, and *path by the path in there. */
static int enter_volume(struct reading *in, const struct bucket *bucket, const struct attachment *disk,
                        const char *snapshot, const char **path, struct error *err)
{
    struct arena *arena = rpc_arena(in->call);
    const char *key = str_empty(snapshot) ? find_key_in_set(in->backup.record, disk, arena) : "";
    const char *inner = normalize_path(
        arena_printf(arena, "%s/%s", volume_source_subpath(disk->source), *path + strlen(disk->point)), arena);
    struct stored backup = {0};
    in->volume = arena_printf(arena, "%s/%.*s", disk->pool, (int)strcspn(disk->source, "/"), disk->source);
    if (*key == '\0' || inner == NULL) {
        error_set(err, STATUS_FAILED_PRECONDITION, "\"%.200s\" lies in the volume %s, which is not part of this %s",
                  *path, in->volume, str_empty(snapshot) ? "backup" : "snapshot");
        return error_hint(err, "read \"%.200s\" from a backup of %s", str_empty(inner) ? "/" : inner, in->volume);
    }
    restic_upload_close(&in->backup);
    if (bucket_find(bucket, key, arena, &backup, err) != STATUS_OK ||
        restic_read_record(bucket, &backup, &in->backup, err) != STATUS_OK) {
        return error_prefix(err, "\"%.200s\" lies in the volume %s", *path, in->volume);
    }
    *path = inner;
    return STATUS_OK;
}

/* The root disk has only the mount point of a disk, or what the disk has hidden. */
static int follow_attachment(struct reading *in, const struct bucket *bucket, const char *snapshot, const char **path,
                             struct error *err)
{
    const struct attachment disk =
        find_attachment(find_devices(in->backup.record, snapshot), *path, rpc_arena(in->call));
    if (disk.point == NULL) {
        return STATUS_OK;
    }
    if (*disk.pool == '\0') {
        return error_set(err, STATUS_FAILED_PRECONDITION,
                         "\"%.200s\" lies in a disk with the source \"%.200s\", and backups include only the root disk "
                         "and volumes",
                         *path, disk.source);
    }
    return enter_volume(in, bucket, &disk, snapshot, path, err);
}

/* ---- lists ---- */

#define PULL_FROM_INSTANCE(flag) "\"covey file pull" flag "\" (start a virtual machine first)"
#define PULL_FROM_VOLUME(flag)                                                                                         \
    "\"covey storage volume file pull" flag "\" (attach a block volume to a virtual machine instead)"

static int refuse_archive(const char *target, enum stored_kind kind, struct error *err)
{
    error_set(err, STATUS_FAILED_PRECONDITION, "Only restic backups of instances and volumes offer single files");
    if (kind != STORED_INSTANCE && kind != STORED_VOLUME) {
        return error_hint(err, "export this backup instead");
    }
    return error_hint_shell(err, "restore a copy with \"covey backup restore %s NAME NEW-NAME\", and then use %s",
                            target, kind == STORED_VOLUME ? PULL_FROM_VOLUME("") : PULL_FROM_INSTANCE(""));
}

/* `request` has "backup_target", "key", "snapshot" and "path". Call close_path() after a failure too. */
static int open_path(struct reading *in, const ProtobufCMessage *request, struct error *err)
{
    struct arena *arena = rpc_arena(in->call);
    const char *snapshot = codec_get_string(request, "snapshot"), *path = codec_get_string(request, "path");
    struct bucket bucket;
    struct stored backup = {0};
    const json_t *volume = NULL;
    if (strlen(path) >= PATH_MAX) {
        return error_invalid(err, "path", "path: must have fewer than %d bytes", PATH_MAX);
    }
    path = normalize_path(path, arena);
    if (path == NULL) {
        return error_invalid(err, "path", "path: must not contain \"..\"");
    }
    if (bucket_of_target(codec_get_string(request, "backup_target"), arena, &bucket, err) != STATUS_OK ||
        bucket_find(&bucket, codec_get_string(request, "key"), arena, &backup, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (!backup.name.restic) {
        return refuse_archive(bucket.name, backup.name.kind, err);
    }
    if (restic_read_record(&bucket, &backup, &in->backup, err) != STATUS_OK ||
        find_volume(in->backup.record, snapshot, &volume, err) != STATUS_OK ||
        follow_attachment(in, &bucket, snapshot, &path, err) != STATUS_OK ||
        (*in->volume != '\0' && find_volume(in->backup.record, "", &volume, err) != STATUS_OK)) {
        return (int)err->code;
    }
    in->name = *path != '\0' ? strrchr(path, '/') + 1 : "";
    if (json_is_true(json_object_get(volume, "disk")) || json_is_true(json_object_get(volume, "machine"))) {
        in->path = path;
        return restic_reader_open(the_daemon->host, &in->backup, volume, in->call, &in->disk, err);
    }
    in->path = arena_printf(arena, "%s/rootfs%s", json_text(volume, "prefix"), path);
    return STATUS_OK;
}

static void close_path(struct reading *in)
{
    restic_reader_close(&in->disk);
    restic_upload_close(&in->backup);
}

static int check_call(void *ud, const struct restic_progress *progress, struct error *err)
{
    const struct reading *in = ud;
    return rpc_call_cancelled(in->call) ? error_set(err, STATUS_CANCELLED, "The request was cancelled") : STATUS_OK;
}

/* The request for the entries of in->path or, with `itself`, for its own entry. */
static json_t *helper_request(const struct reading *in, bool itself, const char *after)
{
    const size_t length = strlen(in->path) - (itself ? strlen(in->name) + 1 : 0);
    return json_pack("{s:s, s:s%, s:s, s:s, s:s}", "snapshot", json_text(in->backup.record, "snapshot"), "path",
                     in->path, length, "name", itself ? in->name : "", "after", after, "sparse",
                     json_text(in->backup.record, "sparse"));
}

/* Takes `request`. The caller releases *answer, after a failure too. */
static int ask_for_entries(struct reading *in, json_t *request, json_t **answer, struct error *err)
{
    const struct restic_job job = {
        .repository = in->backup.repository, .command = "restic-list", .in = request, .watch = check_call, .ud = in};
    AUTO(buf_free) struct buf unused = {0};
    return in->disk != NULL ? restic_reader_ask(in->disk, in->call, request, answer, &unused, err)
                            : restic_run(the_daemon->host, &job, answer, err);
}

static int list_entries(struct reading *in, bool itself, const char *after, Covey__V1__ListBackupFilesResponse **out,
                        struct error *err)
{
    json_t *answer = NULL;
    if (strlen(after) >= PATH_MAX) {
        return error_invalid(err, "after", "after: must have fewer than %d bytes", PATH_MAX);
    }
    if (ask_for_entries(in, helper_request(in, itself, after), &answer, err) != STATUS_OK) {
        json_decref(answer);
        return *in->volume != '\0' ? error_prefix(err, "Volume %s", in->volume) : (int)err->code;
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
    out->volume = (char *)in->volume;
    for (out->n_snapshots = 0; *in->volume == '\0' && out->n_snapshots + 1 < json_array_size(volumes);
         out->n_snapshots++) {
        out->snapshots[out->n_snapshots] =
            arena_strdup(rpc_arena(in->call), snapshot_name(json_array_get(volumes, out->n_snapshots)));
    }
    return STATUS_OK;
}

int list_backup_files(struct rpc_call *call, const Covey__V1__ListBackupFilesRequest *request,
                      Covey__V1__ListBackupFilesResponse **response, struct error *err, void *ud)
{
    struct reading in = {.call = call, .path = "", .name = "", .volume = ""};
    const int status = list_directory(&in, request, response, err);
    close_path(&in);
    return status;
}

/* ---- pull ---- */

static int send_head(struct reading *in, struct error *err)
{
    Covey__V1__ExportImageResponse head = COVEY__V1__EXPORT_IMAGE_RESPONSE__INIT;
    Covey__V1__ExportFile *files = &in->file;
    head.files = &files;
    head.n_files = 1;
    return rpc_send(in->call, &head.base, err);
}

static int send_content(void *ud, int fd, struct error *err)
{
    struct reading *in = ud;
    if (send_head(in, err) != STATUS_OK) {
        return (int)err->code;
    }
    return bytes_send(in->call, fd, in->file.size, 0, err);
}

static int send_data(const struct reading *in, const struct buf *data, struct error *err)
{
    Covey__V1__ExportImageResponse part = COVEY__V1__EXPORT_IMAGE_RESPONSE__INIT;
    for (size_t done = 0; done < data->len; done += part.data.len) {
        part.data = (ProtobufCBinaryData){MIN(BYTES_CHUNK_MAX, data->len - done), (uint8_t *)data->data + done};
        if (rpc_send(in->call, &part.base, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

/* Other requests get their turns between the parts. */
static int send_from_disk(struct reading *in, struct error *err)
{
    AUTO(buf_free) struct buf data = {0};
    if (in->file.size < 0) {
        return error_set(err, STATUS_DATA_LOSS, "The file has an invalid size");
    }
    if (send_head(in, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (int64_t offset = 0; offset < in->file.size; offset += (int64_t)data.len) {
        const json_int_t length = MIN(DISK_READER_DATA_BYTES_MAX, in->file.size - offset);
        json_t *request =
            json_pack("{s:s, s:I, s:I}", "path", in->path, "offset", (json_int_t)offset, "length", length);
        json_t *answer = NULL;
        const int status = restic_reader_ask(in->disk, in->call, request, &answer, &data, err);
        json_decref(answer);
        if (status != STATUS_OK) {
            return status;
        }
        if (data.len != (size_t)length) {
            return error_set(err, STATUS_DATA_LOSS, "The file has less data than its size");
        }
        if (send_data(in, &data, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

static int hint_at_older_backups(const char *target, struct error *err)
{
    return error_advise(err, REMEDY(BACKUP_LIST, .backup_target = target), "{} shows the IDs of older backups");
}

static int send_file(struct reading *in, const Covey__V1__PullBackupFileRequest *request, struct error *err)
{
    Covey__V1__ListBackupFilesResponse *found = NULL;
    Covey__V1__FileAttributes *attributes = arena_alloc(rpc_arena(in->call), sizeof *attributes);
    if (open_path(in, &request->base, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (*in->name == '\0') {
        return error_invalid(err, "path", "path: must name a regular file");
    }
    const int status = list_entries(in, true, "", &found, err);
    if (status != STATUS_OK) {
        return status == STATUS_NOT_FOUND ? hint_at_older_backups(request->backup_target, err) : status;
    }
    if (found == NULL || found->n_files == 0) {
        error_set(err, STATUS_NOT_FOUND, "The backup%s%s has no file \"%.200s\"",
                  *in->volume != '\0' ? " of the volume " : "", in->volume, request->path);
        return hint_at_older_backups(request->backup_target, err);
    }
    const Covey__V1__BackupFile *file = found->files[0];
    if (str_eq(file->type, "directory")) {
        error_invalid(err, "path", "path: must name a regular file, but its type is directory");
        return error_hint(
            err, "restore a copy of the backup, and use " PULL_FROM_INSTANCE(" -r") " or " PULL_FROM_VOLUME(" -r"));
    }
    if (!str_eq(file->type, "file")) {
        return error_invalid(err, "path", "path: must name a regular file, but its type is %s%s%.200s", file->type,
                             str_empty(file->link_target) ? "" : ", to ", file->link_target);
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
    if (in->disk != NULL) {
        return send_from_disk(in, err);
    }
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
    struct reading in = {.call = call, .path = "", .name = "", .volume = ""};
    const int status = send_file(&in, request, err);
    close_path(&in);
    return status;
}
