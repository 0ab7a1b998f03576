/* See uploaded_disk.h. */
#include "uploaded_disk.h"

#include "backup_files.h"
#include "proto/rpc/codec.h"
#include "server/agent/instance/instance.h"
#include "server/agent/storage/empty_root.h"
#include "server/agent/storage/idmaps.h"
#include "server/agent/storage/volume_access.h"
#include "server/agent/storage/volume_ids.h"
#include "server/agent/system/helper.h"
#include "server/agent/system/limits.h"
#include "server/model/instances/oci_rules.h"
#include "server/model/machines/disk_signature.h"
#include "server/model/storage/volume_limit.h"
#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

typedef Covey__Internal__V1__UnpackBackupRequest Request;

/* Removes a key of the UID/GID map with which the container could not start here, and says so. */
static void check_map_key(struct host *host, json_t *machine, const char *key, struct arena *arena)
{
    Covey__Internal__V1__InstanceSpec__ConfigEntry entry = COVEY__INTERNAL__V1__INSTANCE_SPEC__CONFIG_ENTRY__INIT;
    InstanceSpec spec = COVEY__INTERNAL__V1__INSTANCE_SPEC__INIT;
    json_t *config = json_object_get(machine, "config");
    struct error why = ERROR_INIT;
    entry.key = (char *)key;
    entry.value = arena_strdup(arena, json_string_value(json_object_get(config, key)));
    spec.config = &(Covey__Internal__V1__InstanceSpec__ConfigEntry *){&entry};
    spec.n_config = 1;
    if (entry.value == NULL || idmap__validate(host, &spec, &why) == STATUS_OK) {
        return;
    }
    for (char *c = entry.value; (c = strchr(c, '\n')) != NULL;) {
        *c = ';';
    }
    json_object_del(config, key);
    json_array_append_new(json_object_get(machine, "notes"),
                          json_sprintf("%s=%s was not carried over, so the container has other IDs on the host. %s",
                                       key, entry.value, why.text));
}

int host_upload_inspect(struct host *host, const char *id, enum upload_purpose purpose, struct arena *arena,
                        Covey__Internal__V1__ForeignMachine **out, struct error *err)
{
    json_t *answer = NULL;
    char *path = host_backup_path(host, id, err);
    *out = NULL;
    if (path == NULL) {
        return (int)err->code;
    }
    const char *scratch = arena_printf(arena, "%s.head", path); /* after a crash, the startup removes it */
    json_t *request = json_pack("{s:s, s:b, s:s}", "file", path, "is_disk", purpose == UPLOAD_IS_VOLUME, "scratch",
                                purpose == UPLOAD_FOR_MACHINE ? scratch : "");
    free(path);
    int status = host__helper(host, "disk-inspect", request, HELPER_TRANSFER_MS_MAX, &answer, err);
    unlink(scratch);
    json_t *machine = json_object_get(answer, "machine");
    if (machine != NULL) {
        check_map_key(host, machine, "raw.idmap", arena);
        check_map_key(host, machine, "security.idmap.isolated", arena);
        *out = (Covey__Internal__V1__ForeignMachine *)codec_from_json(&covey__internal__v1__foreign_machine__descriptor,
                                                                      machine, arena, err);
        status = *out != NULL ? STATUS_OK : (int)err->code;
    }
    json_decref(answer);
    return status;
}

/* ---- disks ---- */

static json_t *describe_target(const Covey__Internal__V1__UploadedDisk *disk, const char *folder)
{
    return json_pack("{s:s, s:{s:s, s:I, s:I, s:I, s:s}}", "volume", folder, "disk", "format", disk->format, "offset",
                     (json_int_t)disk->offset, "length", (json_int_t)disk->length, "bytes", (json_int_t)disk->bytes,
                     "part", disk->part);
}

static int check_sizes(const json_t *targets, struct error *err)
{
    for (size_t i = 0; i < json_array_size(targets); i++) {
        const json_t *bytes = json_object_get(json_object_get(json_array_get(targets, i), "disk"), "bytes");
        if (volume_limit_check("The size of the uploaded disk", json_integer_value(bytes), 0, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

/* Takes `targets`. */
static int convert_targets(struct host *host, const char *upload, json_t *targets, bool root, struct error *err)
{
    char *path = check_sizes(targets, err) == STATUS_OK ? host_backup_path(host, upload, err) : NULL;
    if (path == NULL) {
        json_decref(targets);
        return (int)err->code;
    }
    json_t *request = json_pack("{s:s, s:o, s:b}", "file", path, "targets", targets, "root", root);
    free(path);
    const int status = host__helper(host, "disk-convert", request, HELPER_TRANSFER_MS_MAX, NULL, err);
    crash_point("import:converted");
    return status;
}

int uploaded_disk__convert_root(struct host *host, const struct uploaded_disk *source, const char *folder,
                                struct error *err)
{
    return convert_targets(host, source->upload, json_pack("[o]", describe_target(source->disk, folder)), true, err);
}

struct new_disk {
    struct host *host;
    const Request *request;
    struct opened_volume volume;
    struct volume_content content;
    struct volume_plan plan;
    char *unfinished; /* NULL if an earlier attempt has created the volume */
};

static int fill_empty(void *ud, const char *folder, struct error *err)
{
    const struct new_disk *disk = ud;
    return volumes__fill_empty(disk->host, disk->request->target, folder, err);
}

static int begin_disk(struct new_disk *disk, json_t *targets, struct error *err)
{
    if (volume__open(disk->host, disk->request->target, VOLUME_TARGET, &disk->volume, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (volume__is_root(disk->request->target) || disk->request->disk == NULL) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "The request needs a custom volume and a disk");
    }
    if (access(disk->volume.path, F_OK) == 0) {
        return STATUS_OK;
    }
    disk->content = (struct volume_content){.fill = fill_empty, .ud = disk, .is_volume = true};
    disk->plan = volume__plan(&disk->volume);
    disk->plan.content = &disk->content;
    if (volumes__make_begin(&disk->plan, &disk->unfinished, err) != STATUS_OK) {
        return (int)err->code;
    }
    json_array_append_new(targets, describe_target(disk->request->disk, disk->unfinished));
    return STATUS_OK;
}

/* All volumes are unfinished at the same time, so that the file is read once. */
static int create_disks(struct host *host, const Request *request, struct error *err)
{
    struct new_disk *disks = xcalloc(request->n_others + 1, sizeof *disks);
    json_t *targets = json_array();
    int status = STATUS_OK;
    size_t begun = 0;
    for (; begun <= request->n_others && status == STATUS_OK; begun++) {
        disks[begun] = (struct new_disk){.host = host, .request = begun == 0 ? request : request->others[begun - 1]};
        status = begin_disk(&disks[begun], targets, err);
    }
    if (status == STATUS_OK && json_array_size(targets) > 0) {
        status = convert_targets(host, request->id, json_incref(targets), false, err);
    }
    for (size_t i = 0; i < begun; i++) {
        if (disks[i].unfinished != NULL) {
            status = volumes__make_end(&disks[i].plan, disks[i].unfinished, status, err);
        }
        volume__close(&disks[i].volume);
    }
    json_decref(targets);
    free(disks);
    return status;
}

/* ---- the volumes of a container ---- */

struct new_files {
    struct host *host;
    struct uploaded_disk source;
    const InstanceSpec *instance; /* of a root volume */
    const VolumeSpec *volume;     /* otherwise */
    unsigned omitted;
};

/* The helper enforces the size, so that the files fit what the project has counted even in a pool without quotas. */
static json_t *describe_files(const struct new_files *in)
{
    const Covey__Internal__V1__UploadedDisk *disk = in->source.disk;
    const int64_t size = in->instance != NULL ? volumes__root_size(in->instance) : in->volume->size;
    json_t *inner = json_array();
    for (size_t i = 0; i < disk->n_inner_parts; i++) {
        json_array_append_new(inner, json_string(disk->inner_parts[i]));
    }
    return json_pack("{s:s, s:o, s:I}", "part", disk->part, "inner_parts", inner, "bytes_max", (json_int_t)size);
}

/* The file makes the container an application. Like an image's, it belongs to the container's root. */
static int write_runtime_config(const char *folder, const char *text, const struct id_ranges *ids, struct error *err)
{
    AUTO(free_memory) char *path = xasprintf("%s/" OCI_CONFIG_FILE, folder);
    if (file_write_atomic(path, text, strlen(text), 0644, err) != STATUS_OK) {
        return (int)err->code;
    }
    return lchown(path, (uid_t)id_ranges_outside(ids, false, 0), (gid_t)id_ranges_outside(ids, true, 0)) == 0
               ? STATUS_OK
               : error_errno(err, errno, "Failed to write " OCI_CONFIG_FILE);
}

static int restore_files(struct new_files *in, const char *folder, const struct id_ranges *ids, struct error *err)
{
    const bool is_trusted = in->instance != NULL ? in->instance->allows_privileged : in->volume->allows_privileged;
    json_t *answer = NULL;
    if (empty_root__create(folder, ids, 0755, err) != STATUS_OK) {
        return (int)err->code;
    }
    char *path = host_backup_path(in->host, in->source.upload, err);
    if (path == NULL) {
        return (int)err->code;
    }
    json_t *request =
        json_pack("{s:s, s:s, s:o, s:s, s:o, s:[], s:b}", "stream", path, "prefix", ".", "vzdump", describe_files(in),
                  "target", folder, "ids", id_ranges_json(ids), "owners", "privileged", is_trusted);
    free(path);
    if (host__helper(in->host, "restore", request, HELPER_TRANSFER_MS_MAX, &answer, err) != STATUS_OK) {
        return (int)err->code;
    }
    in->omitted = (unsigned)json_integer_value(json_object_get(answer, "omitted"));
    json_decref(answer);
    const char *runtime_config = in->source.disk->runtime_config;
    if (!str_empty(runtime_config) && write_runtime_config(folder, runtime_config, ids, err) != STATUS_OK) {
        return (int)err->code;
    }
    crash_point("import:converted");
    return idmap__record(in->host, folder, ids, err);
}

static int fill_files(void *ud, const char *folder, struct error *err)
{
    struct new_files *in = ud;
    struct id_ranges ids = {0};
    if (in->instance != NULL) {
        json_t *unused = json_object();
        idmap__new(in->host, in->instance, &ids, unused);
        json_decref(unused);
    } else {
        volume_ids__new(in->host, in->volume, &ids);
    }
    const int status = restore_files(in, folder, &ids, err);
    id_ranges_free(&ids);
    return status;
}

int uploaded_disk__create_container(struct host *host, const struct uploaded_disk *source, const InstanceSpec *spec,
                                    unsigned *omitted, struct error *err)
{
    struct new_files in = {.host = host, .source = *source, .instance = spec};
    const int status = instances__make(host, spec, &(struct volume_content){.fill = fill_files, .ud = &in}, err);
    *omitted = in.omitted;
    return status;
}

int uploaded_disk__create_volumes(struct host *host, const Request *request, unsigned *omitted, struct error *err)
{
    if (!str_eq(request->disk->format, VZDUMP_FORMAT)) {
        return create_disks(host, request, err);
    }
    struct new_files in = {.host = host, .source = {request->id, request->disk}, .volume = request->target};
    const int status =
        volumes__receive(host, request->target, &(struct volume_content){.fill = fill_files, .ud = &in}, err);
    *omitted = in.omitted;
    return status;
}
