/* Exports and uploads of backup files, on the member that has the file (ROUTE_HOLDER). The handlers have threads of
 * their own, and may wait for the client and for the disk. */
#include "backups.h"

#include "covey/v1/backup_target.pb-c.h"
#include "importer.h"
#include "proto/core/hint.h"
#include "proto/rpc/input_end.h"
#include "proto/rpc/refusal.h"
#include "server/agent/images/archive_extension.h"
#include "server/agent/transfer/backup_files.h"
#include "server/agent/transfer/uploaded_disk.h"
#include "server/cluster/members.h"
#include "server/cluster/offline.h"
#include "server/core/base/bytes.h"
#include "server/core/base/cluster_calls.h"
#include "server/core/base/project.h"
#include "server/core/base/view.h"
#include "server/services/instances/create/disk_source.h"
#include "server/services/instances/create/foreign_hardware.h"
#include "upload_limit.h"
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum { CHUNK_BYTES_MAX = 1 << 20 };

/* ---- routing ---- */

struct locating {
    const Covey__Internal__V1__LocateBackupRequest *request;
    struct arena *arena;
    struct backup_owner owner;
    struct backup *backup;
};

static int read_place(struct sql *sql, void *ud, struct error *err)
{
    struct locating *in = ud;
    if (backup_owner_load(sql, &in->request->base, in->arena, &in->owner, err) != STATUS_OK) {
        return (int)err->code;
    }
    return backup_find(sql, &in->owner, in->request->name, in->arena, &in->backup, err);
}

/* On the leader. */
int locate_backup(struct rpc_call *call, const Covey__Internal__V1__LocateBackupRequest *request,
                  Covey__Internal__V1__LocateBackupResponse **response, struct error *err, void *ud)
{
    struct locating in = {.request = request, .arena = rpc_arena(call)};
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_place, &in, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (!member_online(the_daemon, in.backup->member)) {
        return member_refuse_offline(err, in.backup->member, "The cluster member that has the backup is offline");
    }
    Covey__Internal__V1__LocateBackupResponse *out = arena_alloc(in.arena, sizeof *out);
    covey__internal__v1__locate_backup_response__init(out);
    out->member = in.backup->member;
    out->file = (char *)in.backup->file;
    *response = out;
    return STATUS_OK;
}

static int find_holder(struct rpc_call *call, const ProtobufCMessage *request, uint64_t *member, struct error *err)
{
    const bool imports_volume = request->descriptor == &covey__v1__import_volume_request__descriptor;
    if (imports_volume || request->descriptor == &covey__v1__import_instance_request__descriptor) {
        if (!str_empty(codec_get_string(request, "target"))) {
            return target_route(call, codec_get_string(request, "target"), member, err);
        }
        *member = backup_find_importer(call, codec_get_string(request, "project"), imports_volume);
        return STATUS_OK;
    }
    Covey__Internal__V1__LocateBackupRequest question = COVEY__INTERNAL__V1__LOCATE_BACKUP_REQUEST__INIT;
    ProtobufCMessage *response = NULL;
    question.project = (char *)project_or_default(codec_get_string(request, "project"));
    question.instance = (char *)codec_get_string(request, "instance");
    question.name = (char *)codec_get_string(request, "name");
    question.pool = (char *)codec_get_string(request, "pool");
    question.type = (char *)codec_get_string(request, "type");
    question.volume = (char *)codec_get_string(request, "volume");
    question.target = (char *)codec_get_string(request, "target");
    int status =
        ask_cluster(call, "covey.internal.v1.Backups", "LocateBackup", &question.base, &response, rpc_arena(call), err);
    if (status == STATUS_OK) {
        rpc_call_set_object(call, response);
        *member = ((const Covey__Internal__V1__LocateBackupResponse *)response)->member;
    }
    return status;
}

void backup_holder_register(void)
{
    holder_register("covey.v1.Backups", find_holder);
}

/* ---- export ---- */

/* `stem` is the file's name without the extension. */
static int export_file(struct rpc_call *call, const char *id, const char *stem, struct error *err)
{
    Covey__V1__ExportImageResponse head = COVEY__V1__EXPORT_IMAGE_RESPONSE__INIT;
    Covey__V1__ExportFile file = COVEY__V1__EXPORT_FILE__INIT, *files = &file;
    int fd = -1;
    if (host_backup_open(the_daemon->host, id, &fd, &file.size, err) != STATUS_OK) {
        return (int)err->code;
    }
    const char *extension = archive_extension(fd);
    file.name = arena_printf(rpc_arena(call), "%s%s", stem, extension != NULL ? extension : "");
    for (char *at = file.name; (at = strpbrk(at, "\"\\\r\n/;")) != NULL;) {
        *at = '_'; /* gateways refuse these characters */
    }
    head.files = &files;
    head.n_files = 1;
    int status = rpc_send(call, &head.base, err);
    if (status == STATUS_OK) {
        status = bytes_send(call, fd, file.size, 0, err);
    }
    close(fd);
    return status;
}

int backup_export_file(struct rpc_call *call, const char *id, struct error *err)
{
    return export_file(call, id, "backup", err);
}

static int export_backup(struct rpc_call *call, const char *owner, const char *name, struct error *err)
{
    const Covey__Internal__V1__LocateBackupResponse *found = rpc_call_object(call);
    covey_assert(found != NULL);
    return export_file(call, found->file, arena_printf(rpc_arena(call), "%s-%s", owner, name), err);
}

int export_instance_backup(struct rpc_call *call, const Covey__V1__InstanceBackupRequest *request,
                           Covey__V1__ExportImageResponse **response, struct error *err, void *ud)
{
    return export_backup(call, request->instance, request->name, err);
}

int export_volume_backup(struct rpc_call *call, const Covey__V1__VolumeBackupRequest *request,
                         Covey__V1__ExportImageResponse **response, struct error *err, void *ud)
{
    return export_backup(call, request->volume, request->name, err);
}

/* ---- import ---- */

static const ProtobufCBinaryData *data_of(const ProtobufCMessage *message)
{
    return message->descriptor == &covey__v1__import_volume_request__descriptor
               ? &((const Covey__V1__ImportVolumeRequest *)message)->data
               : &((const Covey__V1__ImportInstanceRequest *)message)->data;
}

static int write_chunk(struct host_backup_upload *upload, struct upload_limit *limit, const ProtobufCBinaryData *data,
                       struct error *err)
{
    if (upload_limit_add(limit, data->len, err) != STATUS_OK) {
        return (int)err->code;
    }
    return host_backup_write(upload, data->data, data->len, err);
}

static int receive_upload(struct rpc_call *call, const ProtobufCMessage *first, struct host_backup_upload *upload,
                          struct error *err)
{
    struct arena arena;
    struct input_end end = {0};
    AUTO(upload_limit_end) struct upload_limit limit = {};
    if (input_end_note(&end, first, err) != STATUS_OK || upload_limit_begin(call, first, &limit, err) != STATUS_OK) {
        return (int)err->code;
    }
    int status = write_chunk(upload, &limit, data_of(first), err);
    arena_init(&arena);
    while (status == STATUS_OK) {
        ProtobufCMessage *message = NULL;
        arena_clear(&arena);
        status = rpc_recv(call, &message, &arena, err);
        if (status == STATUS_OK) {
            status = input_end_note(&end, message, err);
        }
        if (status == STATUS_OK) {
            const ProtobufCBinaryData *data = data_of(message);
            status = data->len <= CHUNK_BYTES_MAX
                         ? write_chunk(upload, &limit, data, err)
                         : error_invalid(err, "data", "data: a message may carry at most %d bytes", CHUNK_BYTES_MAX);
        }
        crash_point("import:half");
    }
    arena_clear(&arena);
    return input_end_check(&end, call, status, err);
}

static bool has_type(const ProtobufCMessage *request, const char *type)
{
    return str_eq(codec_get_string(request, "import_type"), type);
}

static int check_import_type(const ProtobufCMessage *request, struct error *err)
{
    const char *type = codec_get_string(request, "import_type");
    if (str_empty(type) || has_type(request, "backup")) {
        return STATUS_OK;
    }
    if (!has_type(request, "iso") && !has_type(request, "disk")) {
        return error_invalid_choice(err, "type", "backup disk iso", "Unknown type of import \"%.64s\"", type);
    }
    if (str_empty(codec_get_string(request, "name"))) {
        return error_invalid(err, "name", "The volume for %s needs a name",
                             has_type(request, "iso") ? "an ISO file" : "a disk");
    }
    return volume_name_check(codec_get_string(request, "name"), err);
}

static int measure_upload(const char *file, int64_t *bytes, struct error *err)
{
    int fd = -1;
    if (host_backup_open(the_daemon->host, file, &fd, bytes, err) != STATUS_OK) {
        return (int)err->code;
    }
    close(fd);
    return *bytes > 0 ? STATUS_OK : error_invalid(err, "data", "The ISO file is empty");
}

/* Clients take a file for an ISO file by its name, which a backup of an ISO volume may have too. */
static int refuse_backup_as_iso(const char *file, struct error *err)
{
    json_t *index = NULL;
    const bool is_backup = host_backup_index(the_daemon->host, file, &index, ERROR_IGNORED) == STATUS_OK;
    json_decref(index);
    if (!is_backup) {
        return STATUS_OK;
    }
    error_invalid(err, "type", "The file is a backup, and not an ISO file");
    return error_hint_shell(err, "import it with --type=backup");
}

static bool is_compressed(const char *backup)
{
    enum { TAR_MAGIC_OFFSET = 257 };
    char magic[sizeof "ustar"] = "";
    int64_t size = 0;
    int fd = -1;
    if (host_backup_open(the_daemon->host, backup, &fd, &size, ERROR_IGNORED) != STATUS_OK) {
        return false;
    }
    const bool is_read = pread(fd, magic, sizeof magic - 1, TAR_MAGIC_OFFSET) > 0;
    close(fd);
    return is_read && !str_eq(magic, "ustar");
}

/* Sets *index for a backup, or what `restore` says about another kind of file. */
static int describe_upload(const ProtobufCMessage *request, struct arena *arena,
                           Covey__Internal__V1__RestoreInstanceRequest *restore, json_t **index, struct error *err)
{
    struct error as_backup = ERROR_INIT;
    const bool is_volume = request->descriptor == &covey__v1__import_volume_request__descriptor;
    const enum upload_purpose purpose = has_type(request, "disk") ? UPLOAD_IS_VOLUME
                                        : is_volume               ? UPLOAD_FOR_VOLUME
                                                                  : UPLOAD_FOR_MACHINE;
    if (has_type(request, "iso")) {
        if (measure_upload(restore->file, &restore->iso_bytes, err) != STATUS_OK) {
            return (int)err->code;
        }
        return refuse_backup_as_iso(restore->file, err);
    }
    if (purpose != UPLOAD_IS_VOLUME &&
        host_backup_index(the_daemon->host, restore->file, index, &as_backup) == STATUS_OK) {
        /* An uncompressed disk may be mostly zeros, which take no space in the pool. */
        const bool has_disk = json_integer_value(json_object_get(*index, "disk_bytes")) > 0;
        return has_disk && !is_compressed(restore->file) ? STATUS_OK
                                                         : measure_upload(restore->file, &restore->file_bytes, err);
    }
    const bool may_be_disk =
        purpose == UPLOAD_IS_VOLUME || (as_backup.code == STATUS_INVALID_ARGUMENT && !has_type(request, "backup"));
    if (may_be_disk &&
        host_upload_inspect(the_daemon->host, restore->file, purpose, arena, &restore->foreign, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (restore->foreign != NULL) {
        foreign_hardware_complete(restore->foreign, arena);
        return STATUS_OK;
    }
    *err = as_backup;
    return !may_be_disk ? (int)err->code
           : is_volume  ? error_hint_shell(err, "for a raw disk without a partition table, add --type=disk")
                        : error_hint_shell(err, "the file is no OVA or disk either[; import a raw disk without a "
                                                 "partition table with \"covey storage volume import --type=disk\"]");
}

/* Returns NULL if the request changes nothing. */
static Covey__V1__ImportOverrides *overrides_of(const ProtobufCMessage *request)
{
    Covey__V1__ImportOverrides *found = NULL;
    if (request->descriptor == &covey__v1__import_instance_request__descriptor) {
        found = ((const Covey__V1__ImportInstanceRequest *)request)->overrides;
    } else if (request->descriptor == &covey__v1__import_stored_backup_request__descriptor) {
        found = ((const Covey__V1__ImportStoredBackupRequest *)request)->overrides;
    }
    return found != NULL && found->n_config + found->n_devices > 0 ? found : NULL;
}

static int check_overrides(const char *method, const ProtobufCMessage *request, struct error *err)
{
    if (overrides_of(request) == NULL) {
        return STATUS_OK;
    }
    return str_eq(method, "RestoreInstance")
               ? STATUS_OK
               : error_invalid(err, "overrides", "overrides: a volume has no instance configuration or devices");
}

/* Clients of LXD also choose the pool with the option of the root disk. */
static const char *requested_pool(const ProtobufCMessage *request)
{
    const Covey__V1__ImportOverrides *overrides = overrides_of(request);
    const char *pool = codec_get_string(request, "pool");
    for (size_t i = 0; overrides != NULL && i < overrides->n_devices && str_empty(pool); i++) {
        const Covey__V1__Device *root =
            str_eq(overrides->devices[i]->key, "root") ? overrides->devices[i]->value : NULL;
        for (size_t k = 0; root != NULL && k < root->n_options; k++) {
            pool = str_eq(root->options[k]->key, "pool") ? root->options[k]->value : pool;
        }
    }
    return pool;
}

/* The upload is complete: asks the leader to create the instance or volume. */
static int request_restore(struct rpc_call *call, const char *method, const ProtobufCMessage *request, const char *file,
                           Covey__V1__Operation **response, struct error *err)
{
    Covey__Internal__V1__RestoreInstanceRequest restore = COVEY__INTERNAL__V1__RESTORE_INSTANCE_REQUEST__INIT;
    json_t *index = NULL;
    ProtobufCMessage *answer = NULL;
    restore.file = (char *)file;
    restore.overrides = overrides_of(request);
    if (check_overrides(method, request, err) != STATUS_OK) {
        return (int)err->code;
    }
    int status = describe_upload(request, rpc_arena(call), &restore, &index, err);
    if (status != STATUS_OK) {
        return status;
    }
    json_object_del(index, "header"); /* only the unpacking member needs the streams and the layout */
    json_object_del(index, "layout");
    restore.project = (char *)project_or_default(codec_get_string(request, "project"));
    restore.member = daemon_id(the_daemon);
    restore.targeted = !str_empty(codec_get_string(request, "target"));
    restore.share_volumes = codec_get_int(request, "share_volumes") != 0;
    restore.pool = (char *)requested_pool(request);
    restore.name = (char *)codec_get_string(request, "name");
    restore.index = index != NULL ? json_dumps(index, JSON_COMPACT) : xstrdup("");
    json_decref(index);
    status = ask_cluster(call, "covey.internal.v1.Backups", method, &restore.base, &answer, rpc_arena(call), err);
    *response = (Covey__V1__Operation *)answer;
    free(restore.index);
    return status;
}

int backup_import_file(struct rpc_call *call, const char *method, const ProtobufCMessage *request, const char *id,
                       Covey__V1__Operation **response, struct error *err)
{
    const int status = request_restore(call, method, request, id, response, err);
    if (status != STATUS_OK) { /* if an operation was created anyway, it reports the missing file */
        host_backup_remove(the_daemon->host, id);
    }
    return status;
}

static int import_file(struct rpc_call *call, const char *method, Covey__V1__Operation **response, struct error *err)
{
    ProtobufCMessage *first = NULL;
    struct host_backup_upload upload;
    if (rpc_recv(call, &first, rpc_arena(call), err) != STATUS_OK || check_import_type(first, err) != STATUS_OK ||
        check_overrides(method, first, err) != STATUS_OK) {
        return (int)err->code;
    }
    int status = host_backup_begin(the_daemon->host, &upload, err);
    if (status == STATUS_OK) {
        status = receive_upload(call, first, &upload, err);
    }
    host_backup_end(the_daemon->host, &upload, status == STATUS_OK);
    if (status != STATUS_OK) {
        return status;
    }
    return backup_import_file(call, method, first, upload.id, response, err);
}

int import_instance(struct rpc_call *call, const Covey__V1__ImportInstanceRequest *request,
                    Covey__V1__Operation **response, struct error *err, void *ud)
{
    return import_file(call, "RestoreInstance", response, err);
}

int import_volume(struct rpc_call *call, const Covey__V1__ImportVolumeRequest *request, Covey__V1__Operation **response,
                  struct error *err, void *ud)
{
    return import_file(call, "RestoreVolume", response, err);
}
