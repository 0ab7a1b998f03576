/* Rows of networks, and work on many members at once. SQL functions run inside the caller's transaction; the rest blocks on agents. */
#include "networks.h"
#include "catch_up.h"
#include "server/core/base/project.h"
#include "server/core/base/restrictions.h"
#include "server/cluster/members.h"

#include <stdlib.h>
#include <string.h>

int network_project(struct sql *sql, const char *project, bool *own, struct error *err)
{
    int64_t id = 0;
    char *feature = NULL;
    *own = false;
    int status = project_id(sql, project, &id, err);
    if (status != STATUS_OK || str_eq(project_or_default(project), default_project)) {
        return status;
    }
    status = sql_get_text(sql, &feature, err, "SELECT value FROM projects_config WHERE project_id = ?1 AND key = 'features.networks'", "i", id);
    *own = status == STATUS_OK && str_eq(feature, "true");
    free(feature);
    if (status == STATUS_NOT_FOUND) {
        *err = (struct error)ERROR_INIT;
        return STATUS_OK;
    }
    return status;
}

int network_owner(struct sql *sql, const char *project, int64_t *id, struct error *err)
{
    bool own = false;
    if (network_project(sql, project, &own, err) != STATUS_OK) {
        return (int)err->code;
    }
    return project_id(sql, own ? project : default_project, id, err);
}

int network_load(struct sql *sql, const char *project, const char *name, struct stored_network *out,
                 struct arena *arena, struct error *err)
{
    *out = (struct stored_network){0};
    if (phased_load_in(sql, &network_kind, project, name, &out->row, arena, err) != STATUS_OK ||
        phased_load_config(sql, &network_kind, out->row.id, 0, &out->config, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    out->driver = network_driver_for(out->row.type_id, &out->config);
    return STATUS_OK;
}

const struct network_driver *network_driver_for(int64_t type, const struct settings *config)
{
    return network_driver_find(type, settings_get(config, "bridge.mode"));
}

const char *network_setting(const struct settings *config, const char *key)
{
    return network_get((const struct device_option *)config->items, config->count, key);
}

bool network_flag(const struct settings *config, const char *key)
{
    return network_get_bool((const struct device_option *)config->items, config->count, key);
}

int network_hidden(struct sql *sql, const char *project, const char *name, bool *hidden, struct error *err)
{
    struct restrictions restrictions;
    struct arena arena;
    int64_t id = 0;
    arena_init(&arena);
    int status = project_id(sql, project, &id, err);
    status = status == STATUS_OK ? restrictions_load(sql, id, &restrictions, &arena, err) : status;
    *hidden = status == STATUS_OK && !restriction_network(&restrictions, name, true);
    arena_clear(&arena);
    return status;
}

int network_check_seen(struct sql *sql, const char *project, const char *name, struct error *err)
{
    bool own = false, hidden = false;
    int status = network_project(sql, project, &own, err);
    status = status == STATUS_OK && !own ? network_hidden(sql, project, name, &hidden, err) : status;
    return status == STATUS_OK && (own || hidden) ? error_set(err, STATUS_NOT_FOUND, "Network not found") : status;
}

/* Devices that name the network ?1, by themselves or as the parent interface. */
#define NAMES_IT " c.key IN ('network', 'parent') AND c.value = ?1"
#define USERS                                                                                                                                              \
    "SELECT '/1.0/profiles/' || profiles.name AS url, projects.name AS project, 0 AS kind FROM profiles_devices_config AS c"                              \
    " JOIN profiles_devices ON profiles_devices.id = c.profile_device_id JOIN profiles ON profiles.id = profile_id"                                       \
    " JOIN projects ON projects.id = profiles.project_id WHERE" NAMES_IT                                                                                  \
    " UNION SELECT '/1.0/instances/' || instances.name, projects.name, 1 FROM instances_devices_config AS c"                                              \
    " JOIN instances_devices ON instances_devices.id = c.instance_device_id JOIN instances ON instances.id = instance_id"                                 \
    " JOIN projects ON projects.id = instances.project_id WHERE" NAMES_IT                                                                                 \
    " UNION SELECT '/1.0/instances/' || instances.name, projects.name, 1 FROM profiles_devices_config AS c"                                               \
    " JOIN profiles_devices ON profiles_devices.id = c.profile_device_id JOIN instances_profiles ON instances_profiles.profile_id = profiles_devices.profile_id" \
    " JOIN instances ON instances.id = instances_profiles.instance_id JOIN projects ON projects.id = instances.project_id"                                \
    " WHERE" NAMES_IT " AND NOT EXISTS (SELECT 1 FROM instances_devices WHERE instance_id = instances.id AND name = profiles_devices.name)"

int network_unused_check(struct sql *sql, const char *name, struct error *err)
{
    int64_t users = 0;
    int status = sql_get_int(sql, &users, err, "SELECT count(*) FROM (" USERS ")", "s", name);
    return status == STATUS_OK && users > 0 ? error_set(err, STATUS_FAILED_PRECONDITION, "The network is currently in use") : status;
}

int network_used_by(struct sql *sql, const char *name, const struct caller *caller, struct arena *arena, char ***urls, size_t *count, struct error *err)
{
    size_t capacity = 0;
    int status = STATUS_OK;
    *urls = NULL;
    *count = 0;
    struct sql_stmt *s = sql_query(sql, "SELECT url, project FROM (" USERS ") ORDER BY kind, project, url", "s", name);
    while (status == STATUS_OK && sql_next(s)) {
        if (!rpc_sees(caller, sql_text(s, 1))) {
            continue;
        }
        if (*count == NETWORK_USERS_MAX) {
            status = error_set(err, STATUS_RESOURCE_EXHAUSTED, "The network has more than %d users", NETWORK_USERS_MAX);
            break;
        }
        if (*count == capacity) {
            capacity = capacity > 0 ? capacity * 2 : 16;
            char **grown = arena_alloc(arena, capacity * sizeof *grown);
            if (*count > 0) {
                memcpy(grown, *urls, *count * sizeof *grown);
            }
            *urls = grown;
        }
        bool other = strcmp(sql_text(s, 1), "default") != 0;
        (*urls)[(*count)++] = arena_printf(arena, "%s%s%s", sql_text(s, 0), other ? "?project=" : "", other ? sql_text(s, 1) : "");
    }
    int done = sql_done(s, status == STATUS_OK ? err : ERROR_IGNORED);
    return status == STATUS_OK ? done : status;
}

Covey__Internal__V1__NetworkSpec *network_spec(const struct phased_row *row, const struct settings *config, struct arena *arena)
{
    Covey__Internal__V1__NetworkSpec *spec = arena_alloc(arena, sizeof *spec);
    covey__internal__v1__network_spec__init(spec);
    spec->name = arena_strdup(arena, row->name);
    spec->type = arena_strdup(arena, network_type_name(row->type_id));
    spec->config = settings_to_map(config, &covey__internal__v1__network_spec__config_entry__descriptor, &spec->n_config, arena);
    return spec;
}

int network_settings_check(int64_t type, const struct settings *config, bool complete, struct error *err)
{
    _Static_assert(sizeof(struct setting) == sizeof(struct device_option), "settings are passed as device options");
    return network_driver_check(type, (const struct device_option *)config->items, config->count, complete, err);
}

/* ---- members ---- */

int network_apply_on_member(struct phased_task *task, struct arena *arena, struct error *err)
{
    return network_call_agent(task->member, "ApplyNetwork", task->spec, arena, err);
}

int network_apply_or_defer(struct phased_task *task, struct arena *arena, struct error *err)
{
    network_apply_on_member(task, arena, err);
    return network_defer_if_unreachable(task->member, err);
}

int network_remove_or_defer(struct phased_task *task, struct arena *arena, struct error *err)
{
    network_call_agent(task->member, "RemoveNetwork", task->spec, arena, err);
    return network_defer_if_unreachable(task->member, err);
}
