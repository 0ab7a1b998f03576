/* On the leader: creates an instance from an uploaded backup. The index is untrusted, so it is converted into a request
 * for a new instance and admitted like one. */
#include "backups.h"

#include "server/core/base/project.h"
#include "server/core/base/timestamp.h"
#include "server/services/instances/create/backup_source.h"
#include <jansson.h>
#include <stdlib.h>
#include <string.h>

typedef Covey__Internal__V1__RestoreInstanceRequest Request;

struct restoring {
    const Request *request;
    struct arena *arena;
    const char *pool, *backend; /* as the backup names them */
    bool optimized;
    struct backup_source from;
};

const char *backup_text(const json_t *object, const char *key)
{
    const char *text = json_string_value(json_object_get(object, key));
    return text != NULL ? text : "";
}

/* The index has these numeric fields as strings. A new instance needs none of them. */
static ProtobufCMessage *read_message(const ProtobufCMessageDescriptor *descriptor, json_t *object, struct arena *arena,
                                      struct error *err)
{
    static const char *const numbers[] = {"status_code", "status", "size"};
    for (size_t i = 0; i < sizeof numbers / sizeof *numbers; i++) {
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
static int use_default_pool(struct sql *sql, struct restoring *in, struct error *err)
{
    int64_t project = 0, profile = 0;
    struct spec spec = {0};
    if (project_using(sql, in->request->project, "features.profiles", &project, err) != STATUS_OK ||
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
        status = error_set(err, STATUS_NOT_FOUND, "Storage pool not found: \"%.128s\"", pool);
    } else if (status == STATUS_OK && needed != NULL && !str_eq(driver, needed)) {
        status =
            error_set(err, STATUS_FAILED_PRECONDITION,
                      "Optimized backup storage driver \"%.64s\" differs from the target storage pool driver \"%s\"",
                      needed, driver);
    }
    free(driver);
    return status;
}

static int read_pool(struct sql *sql, void *ud, struct error *err)
{
    struct restoring *in = ud;
    in->from.pool = !str_empty(in->request->pool) ? in->request->pool : in->pool;
    const int status = backup_check_driver(sql, in->from.pool, in->optimized ? in->backend : NULL, err);
    if (status == STATUS_NOT_FOUND && !in->optimized && str_empty(in->request->pool)) {
        *err = (struct error)ERROR_INIT;
        return use_default_pool(sql, in, err);
    }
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

static int read_snapshots(struct restoring *in, const json_t *index, struct error *err)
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
        move_root(snapshot, in->from.pool, in->arena);
        in->from.snapshots[in->from.count++] = snapshot;
    }
    return STATUS_OK;
}

/* Reads the description and the user.* keys of a volume. Its other keys belong to the pool. */
static void read_volume(struct restoring *in, const json_t *volume, const char *snapshot)
{
    json_t *value;
    const char *key;
    struct backup_volume_settings one = {.snapshot = snapshot,
                                         .description = arena_strdup(in->arena, backup_text(volume, "description"))};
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

static void read_volumes(struct restoring *in, const json_t *config)
{
    json_t *one;
    size_t i;
    read_volume(in, json_object_get(config, "volume"), NULL);
    json_array_foreach(json_object_get(config, "volume_snapshots"), i, one)
    {
        const char *name = backup_text(one, "name");
        for (size_t k = 0; k < in->from.count; k++) {
            if (str_eq(in->from.snapshots[k]->name, name)) {
                read_volume(in, one, in->from.snapshots[k]->name);
            }
        }
    }
}

static int restore_from_index(struct rpc_call *call, struct restoring *in, json_t *index, Covey__V1__Operation **out,
                              struct error *err)
{
    Covey__V1__InstanceSource source = COVEY__V1__INSTANCE_SOURCE__INIT;
    Covey__V1__StringList profiles = COVEY__V1__STRING_LIST__INIT;
    Covey__V1__CreateInstanceRequest create = COVEY__V1__CREATE_INSTANCE_REQUEST__INIT;
    struct settings config = {0};
    const char *type = backup_text(index, "type");
    if (!instance_type_valid(type)) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "The backup is of type \"%.64s\", not of an instance", type);
    }
    in->from.disk_bytes = json_integer_value(json_object_get(index, "disk_bytes"));
    in->pool = backup_text(index, "pool");
    in->backend = backup_text(index, "backend");
    in->optimized = strcmp(backup_text(index, "optimized"), "true") == 0;
    Covey__V1__Instance *was = (Covey__V1__Instance *)read_message(
        &covey__v1__instance__descriptor, json_object_get(json_object_get(index, "config"), "container"), in->arena,
        err);
    if (was == NULL || daemon_read(the_daemon, DB_LINEARIZABLE, read_pool, in, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (read_snapshots(in, index, err) != STATUS_OK ||
        timestamp_read(was->created_at, "created_at", &in->from.created_ns, err) != STATUS_OK) {
        return (int)err->code;
    }
    read_volumes(in, json_object_get(index, "config"));
    settings_from_map(&in->from.was, was->config, was->n_config, in->arena);
    for (size_t i = 0; i < in->from.was.count; i++) {
        if (!str_prefix(in->from.was.items[i].key, "volatile.")) {
            settings_set(&config, in->from.was.items[i].key, in->from.was.items[i].value, in->arena);
        }
    }
    source.type = "none";
    profiles.values = was->profiles;
    profiles.n_values = was->n_profiles;
    create.name = !str_empty(in->request->name) ? in->request->name : (char *)backup_text(index, "name");
    create.type = (char *)type;
    create.project = in->request->project;
    create.architecture = was->architecture;
    create.description = was->description;
    create.ephemeral = was->ephemeral;
    create.config = settings_to_map(&config, &covey__v1__create_instance_request__config_entry__descriptor,
                                    &create.n_config, in->arena);
    create.devices = (void *)was->devices; /* the entries of all device maps have the same layout */
    create.n_devices = was->n_devices;
    create.profiles = &profiles;
    create.source = &source;
    in->from.renamed = strcmp(create.name, was->name) != 0;
    return create_from_backup(call, &create, &in->from, out, err);
}

int restore_instance(struct rpc_call *call, const Covey__Internal__V1__RestoreInstanceRequest *request,
                     Covey__V1__Operation **response, struct error *err, void *ud)
{
    struct restoring in = {.request = request, .arena = rpc_arena(call)};
    json_t *index = json_loads(in.request->index, 0, NULL);
    in.from.file = in.request->file;
    in.from.member = in.request->member;
    in.from.targeted = in.request->targeted;
    int status = json_is_object(index)
                     ? restore_from_index(call, &in, index, response, err)
                     : error_set(err, STATUS_INVALID_ARGUMENT, "The backup's index.yaml is not a map");
    json_decref(index);
    return status;
}
