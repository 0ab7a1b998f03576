/* One instance from the database (scan.c reads the rows), what its agent needs of it, and its single settings.
 * Thread: any, inside a transaction. */
#include "instance.h"
#include "server/core/base/disk_usage.h"
#include "server/core/base/quota.h"
#include "server/services/instances/read/pending_items.h"
#include "server/services/instances/read/ovn_nics.h"
#include "server/services/instances/run/power.h"
#include "server/core/base/restrictions.h"
#include "server/core/base/project.h"
#include "server/cluster/cluster.h"
#include "server/model/instances/type_rules.h"
#include "server/services/networks/addresses/devices.h"
#include "server/services/pools/pools.h"
#include "server/services/pools/remote.h"
#include "server/services/volumes/devices.h"
#include "server/services/instances/read/application_nics.h"

#include <stdlib.h>
#include <string.h>

int instance_load(struct sql *sql, const char *project, const char *name, struct arena *arena, struct instance **out, struct error *err)
{
    size_t count = 0;
    struct instance_filter filter = {.project = project_or_default(project), .name = name};
    int status = instances_load(sql, &filter, true, arena, out, &count, err);
    if (status != STATUS_OK) {
        return status;
    }
    return count == 0 ? error_because(err, CAUSE_NO_INSTANCE, STATUS_NOT_FOUND, "Instance not found") : power_read(sql, (*out)->id, arena, &(*out)->power, err);
}

/* Versions that applied no templates left the trigger of the creation in place: an instance that has run since is not to be made anew. */
static bool template_is_stale(const char *trigger, int64_t used_ns)
{
    return used_ns > 0 && strcmp(trigger, "create") == 0;
}

int instance_defer_template(struct sql *sql, int64_t id, const char *trigger, struct error *err)
{
    char *present = NULL;
    int64_t used_ns = 0;
    int status = sql_get_int(sql, &used_ns, err, "SELECT coalesce(last_use_date, 0) FROM instances WHERE id = ?1", "i", id);
    if (status == STATUS_OK) {
        status = sql_get_text(sql, &present, err, "SELECT value FROM instances_config WHERE instance_id = ?1 AND key = ?2", "is", id, TEMPLATE_TRIGGER);
    }
    bool waiting = status == STATUS_OK && !template_is_stale(present, used_ns);
    free(present);
    if (waiting || (status != STATUS_OK && status != STATUS_NOT_FOUND)) {
        return waiting ? STATUS_OK : status; /* an earlier trigger goes first */
    }
    return config_put(sql, id, TEMPLATE_TRIGGER, trigger, err);
}

int instance_pool(struct sql *sql, const struct instance *instance, struct arena *arena, Covey__Internal__V1__PoolSpec **out, struct error *err)
{
    *out = NULL;
    return instance->pool_id != 0 ? pool_spec_of(sql, instance->pool_id, instance->member, out, arena, err) : STATUS_OK;
}

int instance_no_root(struct error *err)
{
    return error_because(err, CAUSE_NO_ROOT_DISK, STATUS_INVALID_ARGUMENT,
                         "Failed initialising instance: Failed getting root disk: No root device could be found; a profile "
                         "gets one by \"device add <profile> root disk path=/ pool=<pool>\"");
}

int instance_find_pool(struct sql *sql, const struct device_set *devices, int64_t *id, struct error *err)
{
    const struct device_settings *root = root_device(devices);
    const char *pool = root != NULL ? settings_get(&root->options, "pool") : NULL;
    int64_t state = 0;
    if (pool == NULL) {
        return instance_no_root(err);
    }
    int status = sql_get_int(sql, id, err, "SELECT id FROM storage_pools WHERE name = ?1", "s", pool);
    if (status == STATUS_NOT_FOUND) {
        return error_because(err, CAUSE_NO_POOL, STATUS_INVALID_ARGUMENT, "Failed loading storage pool \"%.128s\": Storage pool not found", pool);
    }
    if (status != STATUS_OK || pool_takes_instances(sql, *id, err) != STATUS_OK) {
        return (int)err->code;
    }
    status = sql_get_int(sql, &state, err, "SELECT state FROM storage_pools WHERE id = ?1", "i", *id);
    return status == STATUS_OK && state != 1 ? error_set(err, STATUS_FAILED_PRECONDITION, "Storage pool \"%.128s\" is not created", pool) : status;
}

int instance_agent_spec(struct sql *sql, const struct instance *instance, struct arena *arena, Covey__Internal__V1__InstanceSpec **out, struct error *err)
{
    Covey__Internal__V1__InstanceSpec *spec = arena_alloc(arena, sizeof *spec);
    covey__internal__v1__instance_spec__init(spec);
    spec->project = (char *)instance->project;
    spec->name = (char *)instance->name;
    spec->config = settings_to_map(&instance->expanded.config, &covey__internal__v1__instance_spec__config_entry__descriptor, &spec->n_config, arena);
    struct device_set devices = {0};
    for (size_t i = 0; i < instance->expanded.devices.count; i++) {
        const struct device_settings *device = &instance->expanded.devices.items[i];
        if (device_type_applies(settings_get(&device->options, "type"), instance->type)) {
            devices_add(&devices, device->name, arena)->options = device->options;
        }
    }
    const char *kept_size = pending_kept_size(instance, &instance->expanded); /* new volumes get the size that is in effect */
    if (kept_size != NULL) {
        devices = devices_with_root_size(&devices, kept_size, arena);
    }
    spec->devices = devices_to_map(&devices, &covey__internal__v1__instance_spec__devices_entry__descriptor, &spec->n_devices, arena);
    for (size_t i = 0; i < spec->n_config; i++) {
        if (strcmp(spec->config[i]->key, TEMPLATE_TRIGGER) == 0 && template_is_stale(spec->config[i]->value, instance->used_ns)) {
            spec->config[i--] = spec->config[--spec->n_config];
        }
    }
    spec->uuid = (char *)instance_uuid(instance);
    spec->type = (char *)instance_type_name(instance->type);
    spec->ephemeral = instance->ephemeral;
    spec->asks_again = true;
    spec->may_be_empty = instance->type == INSTANCE_TYPE_CONTAINER && instance->used_ns <= 0 &&
                         str_empty(settings_get(&instance->own.config, "volatile.base_image"));
    spec->generation = instance->power.generation;
    spec->architecture = (char *)architecture_name((int)instance->architecture);
    spec->volume = (char *)(instance->volume == NULL ? "" : *instance->volume != '\0' ? instance->volume : spec->uuid);
    *out = spec;
    struct restrictions restrictions;
    if (restrictions_load(sql, instance->project_id, &restrictions, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    int64_t image_bytes = 0;
    if (quota_of_pool(sql, instance->project_id, instance->pool_id, &spec->quota, err) != STATUS_OK ||
        (spec->quota > 0 && disk_usage_of_images(sql, instance->project_id, &image_bytes, err) != STATUS_OK)) {
        return (int)err->code;
    }
    spec->unpacks_alone = image_bytes > 0;
    spec->disk_paths = restrictions.on ? arena_strdup(arena, restriction_value(&restrictions, "restricted.devices.disk.paths")) : spec->disk_paths;
    spec->isolated = restriction_isolates(&restrictions);
    if (networks_named_addresses(sql, &instance->expanded.devices, spec->isolated, arena, &spec->named_addresses,
                                 &spec->n_named_addresses, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (instance_describe_ovn_nics(sql, instance->project_id, &instance->expanded.devices, spec, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (instance_describe_application_nics(sql, instance, spec, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    int status = volumes_of_devices(sql, instance->project_id, instance->member, &instance->expanded.devices, arena, &spec->volumes, &spec->n_volumes, err);
    return status == STATUS_OK ? instance_pool(sql, instance, arena, &spec->pool, err) : status;
}

const char *instance_uuid(const struct instance *instance)
{
    const char *uuid = settings_get(&instance->own.config, "volatile.uuid");
    return uuid != NULL ? uuid : "";
}

struct copy_owner instance_owner(const struct instance *instance)
{
    return (struct copy_owner){instance_uuid(instance), instance->project, instance->name, instance->pool_id};
}

int instance_load_id(struct sql *sql, int64_t id, struct arena *arena, struct instance **out, struct error *err)
{
    struct sql_stmt *s = sql_query(sql, "SELECT projects.name, instances.name FROM instances JOIN projects ON projects.id = project_id WHERE instances.id = ?1", "i", id);
    bool found = sql_next(s);
    char *project = found ? arena_strdup(arena, sql_text(s, 0)) : NULL, *name = found ? arena_strdup(arena, sql_text(s, 1)) : NULL;
    int status = sql_done(s, err);
    if (status != STATUS_OK) {
        return status;
    }
    return found ? instance_load(sql, project, name, arena, out, err) : error_because(err, CAUSE_NO_INSTANCE, STATUS_NOT_FOUND, "Instance not found");
}

struct finding {
    const char *project, *name;
    struct arena *arena;
    struct instance **out;
    Covey__Internal__V1__InstanceSpec **spec;
};

static int find(struct sql *sql, void *ud, struct error *err)
{
    struct finding *in = ud;
    int status = instance_load(sql, in->project, in->name, in->arena, in->out, err);
    return status == STATUS_OK && in->spec != NULL ? instance_agent_spec(sql, *in->out, in->arena, in->spec, err) : status;
}

int instance_find(const char *project, const char *name, struct arena *arena, struct instance **out, Covey__Internal__V1__InstanceSpec **spec, struct error *err)
{
    struct finding in = {project, name, arena, out, spec};
    return daemon_read(the_daemon, DB_LINEARIZABLE, find, &in, NULL, err);
}

static int read_nothing(struct sql *sql, void *ud, struct error *err)
{
    return STATUS_OK;
}

int leads_still(struct error *err)
{
    return daemon_read(the_daemon, DB_LINEARIZABLE, read_nothing, NULL, NULL, err);
}

int profiles_resolve(struct sql *sql, int64_t project, char *const *names, size_t count, int64_t *ids, struct error *err)
{
    if (count > INSTANCE_PROFILES_MAX) {
        return error_invalid(err, "profiles", "Too many profiles (at most %d)", INSTANCE_PROFILES_MAX);
    }
    project = project_of_feature(sql, project, "features.profiles");
    for (size_t i = 0; i < count; i++) {
        for (size_t k = 0; k < i; k++) {
            if (strcmp(names[i], names[k]) == 0) {
                return error_invalid(err, "profiles", "Duplicate profile \"%.128s\" found in request", names[i]);
            }
        }
        int status = sql_get_int(sql, &ids[i], err, "SELECT id FROM profiles WHERE project_id = ?1 AND name = ?2", "is", project, names[i]);
        if (status == STATUS_NOT_FOUND) {
            error_because(err, CAUSE_NO_PROFILE, STATUS_INVALID_ARGUMENT, "Requested profile \"%.128s\" doesn't exist", names[i]);
            return error_field(err, "profiles");
        }
        if (status != STATUS_OK) {
            return status;
        }
    }
    return STATUS_OK;
}

int config_put(struct sql *sql, int64_t instance, const char *key, const char *value, struct error *err)
{
    if (str_empty(value)) {
        return sql_exec(sql, err, "DELETE FROM instances_config WHERE instance_id = ?1 AND key = ?2", "is", instance, key);
    }
    int status = sql_exec(sql, err, "UPDATE instances_config SET value = ?3 WHERE instance_id = ?1 AND key = ?2", "iss", instance, key, value);
    if (status == STATUS_OK && sql_changes(sql) == 0) {
        status = sql_exec(sql, err, "INSERT INTO instances_config (instance_id, key, value) SELECT id, ?2, ?3 FROM instances WHERE id = ?1", "iss", instance, key, value);
    }
    return status;
}

int instance_forget_interfaces(struct sql *sql, int64_t id, struct error *err)
{
    return sql_exec(sql, err, "DELETE FROM instances_config WHERE instance_id = ?1 AND key GLOB 'volatile.*.host_name'", "i", id);
}

int config_flag(const struct settings *config, const char *key, bool fallback)
{
    const char *value = settings_get(config, key);
    bool flag = fallback;
    return value != NULL && parse_bool(value, &flag) == 0 ? flag : fallback;
}
