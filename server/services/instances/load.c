/* Instances from the database: one ordered query per table, merged by id, so that a list costs the same number of queries as one instance.
 * Thread: any, inside a transaction. */
#include "instance.h"
#include "ovn_nics.h"
#include "server/core/base/restrictions.h"
#include "server/core/base/project.h"
#include "server/cluster/cluster.h"
#include "server/services/networks/devices.h"
#include "server/services/pools/pools.h"
#include "server/services/volumes/devices.h"

#include <stdlib.h>
#include <string.h>

struct loading {
    struct sql *sql;
    struct arena *arena;
    struct instance *items; /* by id */
    size_t count;
    int64_t single;  /* the id, when there is only one to load */
    int64_t project; /* 0: of all */
};

int volume_ids(struct sql *sql, bool *known, struct error *err)
{
    enum { STEP = 4 }; /* storage/schema/004_volume_copies.sql */
    return db_schema_has(sql, STEP, known, err);
}

static int load_rows(struct loading *in, const struct instance_filter *filter, int64_t project, struct error *err)
{
    static const char base[] = "SELECT %s, i.id, i.project_id, coalesce(i.storage_pool_id, 0), i.node_id, n.name, n.state, p.name, i.name, i.description, i.operation, i.architecture,"
                               " i.creation_date, i.last_use_date, i.phase, i.ephemeral, i.stateful FROM instances i JOIN nodes n ON n.id = i.node_id"
                               " JOIN projects p ON p.id = i.project_id";
    bool known = false;
    int status = volume_ids(in->sql, &known, err);
    if (status != STATUS_OK) {
        return status;
    }
    char *select = arena_printf(in->arena, base, known ? "i.volume" : "NULL");
    char *text = arena_printf(in->arena, "%s%s ORDER BY i.id", select,
        filter->name != NULL   ? " WHERE i.project_id = ?1 AND i.name = ?2"
        : project != 0         ? " WHERE i.project_id = ?1"
        : filter->profile != 0 ? " WHERE i.id IN (SELECT instance_id FROM instances_profiles WHERE profile_id = ?1)"
                               : "");
    struct sql_stmt *s = filter->name != NULL ? sql_query(in->sql, text, "is", project, filter->name)
        : project != 0                        ? sql_query(in->sql, text, "i", project)
        : filter->profile != 0                ? sql_query(in->sql, text, "i", filter->profile)
                                              : sql_query(in->sql, text, "");
    while (sql_next(s)) {
        in->items = arena_grow(in->arena, in->items, in->count, sizeof *in->items);
        struct instance *one = &in->items[in->count++];
        *one = (struct instance){.volume = sql_null(s, 0) ? NULL : arena_strdup(in->arena, sql_text(s, 0)), .id = sql_int(s, 1), .project_id = sql_int(s, 2), .pool_id = sql_int(s, 3), .member = (uint64_t)sql_int(s, 4),
            .member_name = arena_strdup(in->arena, sql_text(s, 5)), .member_state = sql_int(s, 6), .project = arena_strdup(in->arena, sql_text(s, 7)),
            .name = arena_strdup(in->arena, sql_text(s, 8)), .description = arena_strdup(in->arena, sql_text(s, 9)),
            .operation = arena_strdup(in->arena, sql_text(s, 10)), .architecture = sql_int(s, 11), .created_ns = sql_int(s, 12), .used_ns = sql_int(s, 13),
            .phase = sql_int(s, 14), .ephemeral = sql_int(s, 15) != 0, .stateful = sql_int(s, 16) != 0};
    }
    return sql_done(s, err);
}

/* Starts the query of a table whose first column is the instance's id; `text` ends before WHERE. */
static struct sql_stmt *rows_of(struct loading *in, const char *text, const char *column, const char *order)
{
    const char *which = in->single != 0    ? "%s WHERE %s = ?1 ORDER BY %s, %s"
                        : in->project != 0 ? "%s WHERE %s IN (SELECT id FROM instances WHERE project_id = ?1) ORDER BY %s, %s"
                                           : "%s%.0s ORDER BY %s, %s";
    char *query = arena_printf(in->arena, which, text, column, column, order);
    const int64_t id = in->single != 0 ? in->single : in->project;
    return id != 0 ? sql_query(in->sql, query, "i", id) : sql_query(in->sql, query, "");
}

/* The instance of a row; rows come in order of ids. NULL: not one of ours. */
static struct instance *next_of(struct loading *in, size_t *at, int64_t id)
{
    while (*at < in->count && in->items[*at].id < id) {
        ++*at;
    }
    return *at < in->count && in->items[*at].id == id ? &in->items[*at] : NULL;
}

static int load_settings(struct loading *in, struct error *err)
{
    size_t at = 0;
    struct sql_stmt *s = rows_of(in, "SELECT instance_id, key, value FROM instances_config", "instance_id", "key");
    while (sql_next(s)) {
        struct instance *one = next_of(in, &at, sql_int(s, 0));
        if (one != NULL && strcmp(sql_text(s, 1), FOLLOWS_KEY) == 0) {
            one->follows = true; /* nobody else's business */
        } else if (one != NULL) {
            settings_set(&one->own.config, sql_text(s, 1), sql_text(s, 2), in->arena);
        }
    }
    int status = sql_done(s, err);
    if (status != STATUS_OK) {
        return status;
    }
    at = 0;
    s = rows_of(in, "SELECT instance_id, name, key, value FROM instances_devices LEFT JOIN instances_devices_config ON instance_device_id = instances_devices.id",
        "instance_id", "name, key");
    while (sql_next(s)) {
        struct instance *one = next_of(in, &at, sql_int(s, 0));
        if (one != NULL) {
            struct device_settings *device = devices_add(&one->own.devices, sql_text(s, 1), in->arena);
            if (!sql_null(s, 2)) {
                settings_set(&device->options, sql_text(s, 2), sql_text(s, 3), in->arena);
            }
        }
    }
    return sql_done(s, err);
}

static int load_profiles(struct loading *in, struct error *err)
{
    size_t at = 0;
    struct sql_stmt *s = rows_of(in, "SELECT instance_id, profile_id, profiles.name FROM instances_profiles JOIN profiles ON profiles.id = profile_id", "instance_id",
        "apply_order, instances_profiles.id");
    while (sql_next(s)) {
        struct instance *one = next_of(in, &at, sql_int(s, 0));
        if (one == NULL || one->profile_count == INSTANCE_PROFILES_MAX) {
            continue;
        }
        one->profiles = arena_grow(in->arena, one->profiles, one->profile_count, sizeof *one->profiles);
        one->profile_ids = arena_grow(in->arena, one->profile_ids, one->profile_count, sizeof *one->profile_ids);
        one->profile_ids[one->profile_count] = sql_int(s, 1);
        one->profiles[one->profile_count++] = arena_strdup(in->arena, sql_text(s, 2));
    }
    return sql_done(s, err);
}

struct known_profile {
    int64_t id;
    struct spec spec;
    struct known_profile *next;
};

static const struct spec *profile_spec(struct sql *sql, struct known_profile **known, int64_t id, struct arena *arena, struct error *err)
{
    for (struct known_profile *one = *known; one != NULL; one = one->next) {
        if (one->id == id) {
            return &one->spec;
        }
    }
    struct known_profile *one = arena_alloc(arena, sizeof *one);
    one->id = id;
    if (spec_load(sql, "profile", id, &one->spec, arena, err) != STATUS_OK) {
        return NULL;
    }
    one->next = *known;
    *known = one;
    return &one->spec;
}

static int expand(struct sql *sql, struct known_profile **known, const int64_t *ids, size_t count, const struct spec *own, struct spec *expanded, struct arena *arena,
                  struct error *err)
{
    for (size_t i = 0; i < count; i++) {
        const struct spec *profile = profile_spec(sql, known, ids[i], arena, err);
        if (profile == NULL) {
            return (int)err->code;
        }
        spec_overlay(expanded, profile, arena);
    }
    spec_overlay(expanded, own, arena);
    spec_finish_expansion(expanded);
    return STATUS_OK;
}

int instance_expand(struct sql *sql, const int64_t *profile_ids, size_t count, const struct spec *own, struct spec *expanded, struct arena *arena, struct error *err)
{
    struct known_profile *known = NULL;
    return expand(sql, &known, profile_ids, count, own, expanded, arena, err);
}

static int by_name(const void *a, const void *b)
{
    const struct instance *x = a, *y = b;
    int order = strcmp(x->name, y->name);
    return order != 0 ? order : strcmp(x->project, y->project);
}

int instances_load(struct sql *sql, const struct instance_filter *filter, bool specs, struct arena *arena, struct instance **out, size_t *count, struct error *err)
{
    struct loading in = {.sql = sql, .arena = arena};
    struct known_profile changed = {.id = filter->profile}, *known = NULL;
    int64_t project = 0;
    if (filter->profile_as != NULL) {
        changed.spec = *filter->profile_as;
        known = &changed;
    }
    *out = NULL;
    *count = 0;
    int status = filter->project != NULL ? project_id(sql, filter->project, &project, err) : STATUS_OK;
    status = status == STATUS_OK ? load_rows(&in, filter, project, err) : status;
    if (specs && status == STATUS_OK && in.count > 0) {
        in.single = in.count == 1 ? in.items[0].id : 0;
        in.project = project;
        status = load_settings(&in, err);
        status = status == STATUS_OK ? load_profiles(&in, err) : status;
        for (size_t i = 0; i < in.count && status == STATUS_OK; i++) {
            struct instance *one = &in.items[i];
            status = expand(sql, &known, one->profile_ids, one->profile_count, &one->own, &one->expanded, arena, err);
        }
    }
    if (status == STATUS_OK) {
        if (in.count > 1) {
            qsort(in.items, in.count, sizeof *in.items, by_name);
        }
        *out = in.items;
        *count = in.count;
    }
    return status;
}

int instance_load(struct sql *sql, const char *project, const char *name, struct arena *arena, struct instance **out, struct error *err)
{
    size_t count = 0;
    struct instance_filter filter = {.project = project_or_default(project), .name = name};
    int status = instances_load(sql, &filter, true, arena, out, &count, err);
    return status == STATUS_OK && count == 0 ? error_set(err, STATUS_NOT_FOUND, "Instance not found") : status;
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
    return error_set(err, STATUS_INVALID_ARGUMENT,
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
        return error_set(err, STATUS_INVALID_ARGUMENT, "Failed loading storage pool \"%.128s\": Storage pool not found", pool);
    }
    status = status == STATUS_OK ? sql_get_int(sql, &state, err, "SELECT state FROM storage_pools WHERE id = ?1", "i", *id) : status;
    return status == STATUS_OK && state != 1 ? error_set(err, STATUS_FAILED_PRECONDITION, "Storage pool \"%.128s\" is not created", pool) : status;
}

int instance_agent_spec(struct sql *sql, const struct instance *instance, struct arena *arena, Covey__Internal__V1__InstanceSpec **out, struct error *err)
{
    Covey__Internal__V1__InstanceSpec *spec = arena_alloc(arena, sizeof *spec);
    covey__internal__v1__instance_spec__init(spec);
    spec->project = (char *)instance->project;
    spec->name = (char *)instance->name;
    spec->config = settings_to_map(&instance->expanded.config, &covey__internal__v1__instance_spec__config_entry__descriptor, &spec->n_config, arena);
    spec->devices = devices_to_map(&instance->expanded.devices, &covey__internal__v1__instance_spec__devices_entry__descriptor, &spec->n_devices, arena);
    for (size_t i = 0; i < spec->n_config; i++) {
        if (strcmp(spec->config[i]->key, TEMPLATE_TRIGGER) == 0 && template_is_stale(spec->config[i]->value, instance->used_ns)) {
            spec->config[i--] = spec->config[--spec->n_config];
        }
    }
    spec->uuid = (char *)instance_uuid(instance);
    spec->ephemeral = instance->ephemeral;
    spec->asks_again = true;
    spec->architecture = (char *)architecture_name((int)instance->architecture);
    spec->volume = (char *)(instance->volume == NULL ? "" : *instance->volume != '\0' ? instance->volume : spec->uuid);
    *out = spec;
    struct restrictions restrictions;
    if (restrictions_load(sql, instance->project_id, &restrictions, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    spec->disk_paths = restrictions.on ? arena_strdup(arena, restriction_value(&restrictions, "restricted.devices.disk.paths")) : spec->disk_paths;
    if (networks_named_addresses(sql, &instance->expanded.devices, arena, &spec->named_addresses,
                                 &spec->n_named_addresses, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (instance_describe_ovn_nics(sql, instance->project_id, &instance->expanded.devices, spec, arena, err) != STATUS_OK) {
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
    return found ? instance_load(sql, project, name, arena, out, err) : error_set(err, STATUS_NOT_FOUND, "Instance not found");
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
        return error_set(err, STATUS_INVALID_ARGUMENT, "Too many profiles (at most %d)", INSTANCE_PROFILES_MAX);
    }
    project = project_of_feature(sql, project, "features.profiles");
    for (size_t i = 0; i < count; i++) {
        for (size_t k = 0; k < i; k++) {
            if (strcmp(names[i], names[k]) == 0) {
                return error_set(err, STATUS_INVALID_ARGUMENT, "Duplicate profile \"%.128s\" found in request", names[i]);
            }
        }
        int status = sql_get_int(sql, &ids[i], err, "SELECT id FROM profiles WHERE project_id = ?1 AND name = ?2", "is", project, names[i]);
        if (status == STATUS_NOT_FOUND) {
            return error_set(err, STATUS_INVALID_ARGUMENT, "Requested profile \"%.128s\" doesn't exist", names[i]);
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
