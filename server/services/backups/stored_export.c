/* Exports a backup of a target as a file. A target has one backup for each volume of a set, whereas the file of an
 * instance has its own volumes, so those are joined with it. Runs on any member, and waits for the bucket and the disk.
 */
#include "stored.h"

#include "proto/core/cleanup.h"
#include "proto/core/json_text.h"
#include "proto/rpc/response_warnings.h"
#include "restic.h"
#include "server/agent/system/helper_cancel.h"
#include "server/model/backups/carried.h"
#include "server/model/storage/nfs_rules.h"
#include "server/services/instances/create/carried_volumes.h"

struct stored_export {
    struct rpc_call *call;
    struct bucket bucket;
    struct host_backup_set set;
    const char *left_out; /* the volumes that the file lacks, each with the reason; or NULL */
};

static void export_end(struct stored_export *export)
{
    for (size_t i = 0; i < export->set.count; i++) {
        host_backup_remove(the_daemon->host, export->set.files[i].id);
    }
    json_decref(export->set.list);
}

/* Adds the backup to the set's files, as an archive. */
static int fetch_archive(struct stored_export *export, const struct stored *backup, struct error *err)
{
    struct host_backup_set *set = &export->set;
    struct host_backup_upload file;
    if (bucket_download(&export->bucket, backup, export->call, &file, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (backup->name.restic) {
        const struct host_backup_upload record = file;
        const int status = restic_write_archive(export->call, record.id, &file, err);
        host_backup_remove(the_daemon->host, record.id);
        if (status != STATUS_OK) {
            return status;
        }
    }
    set->files = arena_grow(rpc_arena(export->call), set->files, set->count, sizeof file);
    set->files[set->count++] = file;
    return STATUS_OK;
}

/* ---- the volumes ---- */

/* Backups before version 0.6 do not record whether other instances shared the volume. */
static bool was_own(const json_t *volume)
{
    if (json_object_get(volume, "is_own") != NULL) {
        return json_is_true(json_object_get(volume, "is_own"));
    }
    return !str_eq(json_text(volume, "content_type"), "iso") &&
           *json_text(json_object_get(volume, "config"), VOLUME_DIRECTORY_KEY) == '\0';
}

static void leave_out(struct stored_export *export, const json_t *volume, const char *reason)
{
    const char *earlier = export->left_out;
    export->left_out =
        arena_printf(rpc_arena(export->call), "%s%s%s/%s (%s)", earlier != NULL ? earlier : "",
                     earlier != NULL ? ", " : "", json_text(volume, "parent"), json_text(volume, "name"), reason);
}

static void read_devices(json_t *devices, struct device_set *out, struct arena *arena)
{
    const char *name = NULL, *key = NULL;
    json_t *options = NULL, *value = NULL;
    json_object_foreach(devices, name, options)
    {
        struct device_settings *device = devices_add(out, name, arena);
        json_object_foreach(options, key, value)
        {
            settings_set(&device->options, key, json_string_value(value), arena);
        }
    }
}

static json_t *describe_volume(const json_t *index, const json_t *recorded, const json_t *volume_index,
                               struct arena *arena)
{
    const json_t *was = json_object_get(json_object_get(index, "config"), "container");
    const struct volume volume = {.pool = json_text(recorded, "parent"),
                                  .name = json_text(recorded, "name"),
                                  .created_ns = stored_origin_ns(volume_index)};
    struct device_set own = {}, expanded = {};
    read_devices(json_object_get(was, "devices"), &own, arena);
    read_devices(json_object_get(was, "expanded_devices"), &expanded, arena);
    return carried_volume_entry(&own, &expanded, &volume, str_eq(volume.pool, json_text(index, "pool")),
                                json_incref(json_object_get(volume_index, "config")), arena);
}

/* `recorded` is the volume's entry in the dependencies of the instance's backup. */
static int add_volume(struct stored_export *export, const json_t *index, const json_t *recorded, struct error *err)
{
    struct arena *arena = rpc_arena(export->call);
    const char *key = json_text(recorded, "key");
    struct stored backup = {};
    json_auto_t *volume_index = NULL;
    if (!was_own(recorded) || *key == '\0') {
        leave_out(export, recorded, was_own(recorded) ? "it was not backed up with the instance" : "not its own");
        return STATUS_OK;
    }
    const int status = bucket_find(&export->bucket, key, arena, &backup, err);
    if (status == STATUS_NOT_FOUND) { /* the rest may be all that the user has left */
        *err = (struct error)ERROR_INIT;
        leave_out(export, recorded, "the target no longer has its backup");
        return STATUS_OK;
    }
    if (status != STATUS_OK || fetch_archive(export, &backup, err) != STATUS_OK ||
        host_backup_index(the_daemon->host, export->set.files[export->set.count - 1].id, &volume_index, err) !=
            STATUS_OK) {
        return error_prefix(err, "The backup %s of the instance's volume", key);
    }
    json_array_append_new(export->set.list, describe_volume(index, recorded, volume_index, arena));
    return STATUS_OK;
}

static int add_volumes(struct stored_export *export, struct error *err)
{
    json_auto_t *index = NULL;
    if (host_backup_head_index(the_daemon->host, export->set.files[0].id, &index, err) != STATUS_OK) {
        return (int)err->code;
    }
    json_auto_t *dependencies = json_loads(json_text(index, "dependencies"), 0, NULL);
    const json_t *volumes = json_object_get(dependencies, "volumes");
    for (size_t i = 0; i < json_array_size(volumes); i++) {
        if (add_volume(export, index, json_array_get(volumes, i), err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    if (json_array_size(export->set.list) > CARRIED_VOLUMES_MAX) {
        return error_set(err, STATUS_RESOURCE_EXHAUSTED, "The instance has more than %d own volumes",
                         CARRIED_VOLUMES_MAX);
    }
    return STATUS_OK;
}

/* ---- the request ---- */

static int send_joined(struct stored_export *export, struct error *err)
{
    AUTO(helpers_unfollow) struct rpc_call *followed = helpers_follow(export->call);
    struct host_backup_upload joined;
    export->set.compression = bucket_server_setting("backups.compression_algorithm", rpc_arena(export->call));
    const bool is_sent = host_backup_begin(the_daemon->host, &joined, err) == STATUS_OK &&
                         host_backup_join(the_daemon->host, &export->set, joined.id, err) == STATUS_OK &&
                         backup_export_file(export->call, joined.id, err) == STATUS_OK;
    host_backup_end(the_daemon->host, &joined, false);
    return is_sent ? STATUS_OK : (int)err->code;
}

int export_stored_backup(struct rpc_call *call, const Covey__V1__StoredBackupRequest *request,
                         Covey__V1__ExportImageResponse **response, struct error *err, void *ud)
{
    AUTO(export_end) struct stored_export export = {.call = call, .set.list = json_array()};
    struct stored backup = {};
    if (bucket_of_target(request->backup_target, rpc_arena(call), &export.bucket, err) != STATUS_OK ||
        bucket_find(&export.bucket, request->key, rpc_arena(call), &backup, err) != STATUS_OK ||
        fetch_archive(&export, &backup, err) != STATUS_OK ||
        (backup.name.kind == STORED_INSTANCE && add_volumes(&export, err) != STATUS_OK)) {
        return (int)err->code;
    }
    if (export.left_out != NULL) { /* in a stream, only a last message can carry a warning */
        rpc_warn(call, "The file lacks these custom volumes of the instance: %s.", export.left_out);
        *response = arena_alloc(rpc_arena(call), sizeof **response);
        covey__v1__export_image_response__init(*response);
    }
    return export.set.count > 1 ? send_joined(&export, err) : backup_export_file(call, export.set.files[0].id, err);
}
