/* On the leader: creates an instance from an uploaded backup. The index is untrusted, so it is converted into a request
 * for a new instance and admitted like one. */
#include "restore.h"

#include "backups.h"

#include "proto/core/json_text.h"
#include "server/core/base/project.h"
#include "server/core/base/timestamp.h"
#include "server/model/backups/carried.h"
#include "server/services/instances/create/disk_source.h"
#include <jansson.h>
#include <stdcountof.h>
#include <stdlib.h>
#include <string.h>

/* The index has these numeric fields as strings. A new instance needs none of them. */
static ProtobufCMessage *read_message(const ProtobufCMessageDescriptor *descriptor, json_t *object, struct arena *arena,
                                      struct error *err)
{
    static const char *const numbers[] = {"status_code", "status", "size"};
    for (size_t i = 0; i < countof(numbers); i++) {
        json_object_del(object, numbers[i]);
    }
    ProtobufCMessage *message = codec_from_written(descriptor, object, arena, err);
    if (message == NULL) {
        error_prefix(err, "The backup's index.yaml");
    }
    return message;
}

/* ---- the pool ---- */

/* Uses the pool of the root disk in the project's default profile. */
static int use_default_pool(struct sql *sql, struct backup_instance *in, const char *project_name, struct error *err)
{
    int64_t project = 0, profile = 0;
    struct spec spec = {0};
    if (project_using(sql, project_name, "features.profiles", &project, err) != STATUS_OK ||
        sql_get_int(sql, &profile, err, "SELECT id FROM profiles WHERE project_id = ?1 AND name = 'default'", "i",
                    project) != STATUS_OK ||
        spec_load(sql, "profile", profile, &spec, in->arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    const struct device_settings *root = root_device(&spec.devices);
    in->from.pool = root != NULL ? settings_get(&root->options, "pool") : NULL;
    if (in->from.pool == NULL) {
        return error_set(err, STATUS_FAILED_PRECONDITION,
                         "Storage pool \"%.128s\" of the backup not found, and the default profile has no root disk",
                         in->pool);
    }
    return STATUS_OK;
}

int backup_check_driver(struct sql *sql, const char *pool, const char *needed, struct error *err)
{
    char *driver = NULL;
    int status = sql_get_text(sql, &driver, err, "SELECT driver FROM storage_pools WHERE name = ?1", "s", pool);
    if (status == STATUS_NOT_FOUND) {
        status = error_because(err, CAUSE_NO_POOL, STATUS_NOT_FOUND, "Storage pool not found: \"%.128s\"", pool);
    } else if (status == STATUS_OK && needed != NULL && !str_eq(driver, needed)) {
        status =
            error_set(err, STATUS_FAILED_PRECONDITION,
                      "Optimized backup storage driver \"%.64s\" differs from the target storage pool driver \"%s\"",
                      needed, driver);
    }
    free(driver);
    return status;
}

/* ---- the instance ---- */

/* A restore of the snapshot brings back its devices, so its root disk must name the new pool too. */
static void move_root(Covey__V1__InstanceSnapshot *snapshot, const char *pool, struct arena *arena)
{
    struct device_set own = {0}, expanded = {0};
    devices_from_map(&own, snapshot->devices, snapshot->n_devices, arena);
    devices_from_map(&expanded, snapshot->expanded_devices, snapshot->n_expanded_devices, arena);
    struct device_set *const sets[] = {&own, &expanded};
    for (size_t i = 0; i < 2; i++) {
        struct device_settings *root = (struct device_settings *)root_device(sets[i]);
        if (root != NULL) {
            settings_set(&root->options, "pool", pool, arena);
        }
    }
    snapshot->devices =
        devices_to_map(&own, &covey__v1__instance_snapshot__devices_entry__descriptor, &snapshot->n_devices, arena);
    snapshot->expanded_devices =
        devices_to_map(&expanded, &covey__v1__instance_snapshot__expanded_devices_entry__descriptor,
                       &snapshot->n_expanded_devices, arena);
}

int backup_instance_choose_pool(struct sql *sql, struct backup_instance *in, const char *project, const char *pool,
                                struct error *err)
{
    in->from.pool = !str_empty(pool) ? pool : in->pool;
    int status = backup_check_driver(sql, in->from.pool, in->driver, err);
    if (status == STATUS_NOT_FOUND && in->driver == NULL && str_empty(pool)) {
        *err = (struct error)ERROR_INIT;
        status = use_default_pool(sql, in, project, err);
    }
    for (size_t i = 0; i < in->from.count && status == STATUS_OK; i++) {
        move_root(in->from.snapshots[i], in->from.pool, in->arena);
    }
    return status;
}

/* The archive contains only the snapshots that the index lists. The configuration may name more. */
static bool is_listed(const json_t *index, const char *name)
{
    const json_t *one;
    size_t i;
    json_array_foreach(json_object_get(index, "snapshots"), i, one)
    {
        if (str_eq(json_string_value(one), name)) {
            return true;
        }
    }
    return false;
}

static int read_snapshots(struct backup_instance *in, const json_t *index, struct error *err)
{
    json_t *config = json_object_get(index, "config"), *one;
    size_t i;
    if (json_array_size(json_object_get(config, "snapshots")) > SNAPSHOTS_MAX ||
        json_array_size(json_object_get(index, "snapshots")) > SNAPSHOTS_MAX) {
        return error_set(err, STATUS_RESOURCE_EXHAUSTED, "An instance can have at most %d snapshots", SNAPSHOTS_MAX);
    }
    in->from.snapshots =
        arena_alloc(in->arena, (json_array_size(json_object_get(config, "snapshots")) + 1) * sizeof(void *));
    json_array_foreach(json_object_get(config, "snapshots"), i, one)
    {
        Covey__V1__InstanceSnapshot *snapshot =
            (Covey__V1__InstanceSnapshot *)read_message(&covey__v1__instance_snapshot__descriptor, one, in->arena, err);
        if (snapshot == NULL || snapshot_name_check(snapshot->name, err) != STATUS_OK) {
            return (int)err->code;
        }
        if (!is_listed(index, snapshot->name)) {
            continue;
        }
        in->from.snapshots[in->from.count++] = snapshot;
    }
    return STATUS_OK;
}

/* Reads the description and the user.* keys of a volume. Its other keys belong to the pool. */
static void read_volume(struct backup_instance *in, const json_t *volume, const char *snapshot)
{
    json_t *value;
    const char *key;
    struct backup_volume_settings one = {.snapshot = snapshot,
                                         .description = arena_strdup(in->arena, json_text(volume, "description"))};
    json_object_foreach(json_object_get(volume, "config"), key, value)
    {
        if (str_prefix(key, "user.") && json_is_string(value) && one.config.count <= SETTINGS_MAX) {
            settings_set(&one.config, key, json_string_value(value), in->arena);
        }
    }
    if (one.config.count > 0 || one.description[0] != '\0') {
        in->from.volumes = arena_grow(in->arena, in->from.volumes, in->from.volume_count, sizeof one);
        in->from.volumes[in->from.volume_count++] = one;
    }
}

static void read_volumes(struct backup_instance *in, const json_t *config)
{
    json_t *one;
    size_t i;
    read_volume(in, json_object_get(config, "volume"), NULL);
    json_array_foreach(json_object_get(config, "volume_snapshots"), i, one)
    {
        const char *name = json_text(one, "name");
        for (size_t k = 0; k < in->from.count; k++) {
            if (str_eq(in->from.snapshots[k]->name, name)) {
                read_volume(in, one, in->from.snapshots[k]->name);
            }
        }
    }
}

const char *backup_needed_driver(const json_t *index, struct arena *arena)
{
    return str_eq(json_text(index, "optimized"), "true") ? arena_strdup(arena, json_text(index, "backend")) : NULL;
}

int backup_instance_read(json_t *index, struct arena *arena, struct backup_instance *out, struct error *err)
{
    json_t *config = json_object_get(index, "config");
    *out = (struct backup_instance){.arena = arena,
                                    .name = arena_strdup(arena, json_text(index, "name")),
                                    .type = arena_strdup(arena, json_text(index, "type")),
                                    .pool = arena_strdup(arena, json_text(index, "pool")),
                                    .driver = backup_needed_driver(index, arena),
                                    .from.disk_bytes = json_integer_value(json_object_get(index, "disk_bytes"))};
    if (!instance_type_valid(out->type)) {
        error_set(err, STATUS_INVALID_ARGUMENT, "The backup is of type \"%.64s\", not of an instance", out->type);
        return STATUS_INVALID_ARGUMENT;
    }
    out->was = (Covey__V1__Instance *)read_message(&covey__v1__instance__descriptor,
                                                   json_object_get(config, "container"), arena, err);
    if (out->was == NULL || read_snapshots(out, index, err) != STATUS_OK ||
        timestamp_read(out->was->created_at, "created_at", &out->from.created_ns, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (spec_check_maps(out->was->n_config, out->was->devices, out->was->n_devices, err) != STATUS_OK) {
        return (int)err->code;
    }
    read_volumes(out, config);
    settings_from_map(&out->from.was, out->was->config, out->was->n_config, arena);
    devices_from_map(&out->own.devices, out->was->devices, out->was->n_devices, arena);
    for (size_t i = 0; i < out->from.was.count; i++) {
        if (!str_prefix(out->from.was.items[i].key, "volatile.")) {
            settings_set(&out->own.config, out->from.was.items[i].key, out->from.was.items[i].value, arena);
        }
    }
    covey__v1__string_list__init(&out->profiles);
    out->profiles.values = out->was->profiles;
    out->profiles.n_values = out->was->n_profiles;
    return STATUS_OK;
}

Covey__V1__CreateInstanceRequest *backup_instance_request(struct backup_instance *in, const char *project,
                                                          const char *name)
{
    Covey__V1__CreateInstanceRequest *out = arena_alloc(in->arena, sizeof *out);
    covey__v1__create_instance_request__init(out);
    out->source = arena_alloc(in->arena, sizeof *out->source);
    covey__v1__instance_source__init(out->source);
    out->source->type = "none";
    out->name = (char *)(!str_empty(name) ? name : in->name);
    out->type = (char *)in->type;
    out->project = (char *)project;
    out->architecture = in->was->architecture;
    out->description = in->was->description;
    out->ephemeral = in->was->ephemeral;
    out->config = settings_to_map(&in->own.config, &covey__v1__create_instance_request__config_entry__descriptor,
                                  &out->n_config, in->arena);
    out->devices = devices_to_map(&in->own.devices, &covey__v1__create_instance_request__devices_entry__descriptor,
                                  &out->n_devices, in->arena);
    out->profiles = &in->profiles;
    in->from.renamed = !str_eq(out->name, in->was->name);
    return out;
}

/* ---- the import of an upload ---- */

int backup_check_foreign(const Covey__Internal__V1__ForeignMachine *machine, struct error *err)
{
    bool valid = machine->n_drives > 0;
    for (size_t i = 0; i < machine->n_drives; i++) {
        valid = valid && machine->drives[i]->disk != NULL &&
                machine->drives[i]->disk->bytes >= (machine->container ? 0 : 1);
    }
    return valid ? STATUS_OK
                 : error_set(err, STATUS_INVALID_ARGUMENT, "foreign.drives: each one needs a disk with a size");
}

struct importing {
    const Covey__Internal__V1__RestoreInstanceRequest *request;
    struct backup_instance instance;
};

static int read_pool(struct sql *sql, void *ud, struct error *err)
{
    struct importing *in = ud;
    return backup_instance_choose_pool(sql, &in->instance, in->request->project, in->request->pool, err);
}

static int read_import(json_t *index, struct arena *arena, struct backup_instance *out, struct error *err)
{
    const json_t *list = json_object_get(index, CARRIED_KEY);
    if (backup_instance_read(index, arena, out, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (carried_volumes_read(list, arena, &out->from.carried, err) != STATUS_OK) {
        return error_prefix(err, "The backup's index.yaml");
    }
    out->from.is_import = true;
    out->from.carried_list = list != NULL ? carried_json_text(list, arena) : NULL;
    return STATUS_OK;
}

int restore_instance(struct rpc_call *call, const Covey__Internal__V1__RestoreInstanceRequest *request,
                     Covey__V1__Operation **response, struct error *err, void *ud)
{
    struct importing in = {.request = request};
    if (request->foreign != NULL) {
        return backup_check_foreign(request->foreign, err) == STATUS_OK
                   ? create_from_disks(call, request, response, err)
                   : (int)err->code;
    }
    json_t *index = json_loads(request->index, 0, NULL);
    const int status = json_is_object(index)
                           ? read_import(index, rpc_arena(call), &in.instance, err)
                           : error_set(err, STATUS_INVALID_ARGUMENT, "The backup's index.yaml is not a map");
    json_decref(index);
    if (status != STATUS_OK || daemon_read(the_daemon, DB_LINEARIZABLE, read_pool, &in, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    struct backup_source *from = &in.instance.from;
    from->file = request->file;
    from->member = request->member;
    from->file_bytes = request->file_bytes;
    from->targeted = request->targeted;
    from->shares_volumes = request->share_volumes;
    from->overrides = request->overrides;
    return create_from_backup(call, backup_instance_request(&in.instance, request->project, request->name), from,
                              response, err);
}
