/* Rows of networks, and work on many members at once. SQL functions run inside the caller's transaction; the rest blocks on agents. */
#include "networks.h"
#include "proto/rpc/roles.h"
#include "server/services/networks/delivery/catch_up.h"
#include "server/services/networks/delivery/lan_members.h"
#include "server/core/base/project.h"
#include "server/core/base/restrictions.h"
#include "server/cluster/members.h"
#include "server/model/networks/host_addresses.h"
#include "server/model/networks/ovn_rules.h"

#include <stdlib.h>
#include <string.h>

int network_project_by_id(struct sql *sql, int64_t project, bool *own, struct error *err)
{
    struct sql_stmt *row =
        sql_query(sql, "SELECT value FROM projects_config WHERE project_id = ?1 AND key = 'features.networks'", "i", project);
    *own = sql_next(row) && project != HOST_NETWORKS_PROJECT_ID &&
           key_bool(&project_keys, "features.networks", sql_text(row, 0));
    return sql_done(row, err);
}

int network_project(struct sql *sql, const char *project, bool *own, struct error *err)
{
    int64_t id = 0;
    *own = false;
    if (project_id(sql, project, &id, err) != STATUS_OK) {
        return (int)err->code;
    }
    return network_project_by_id(sql, id, own, err);
}

int network_owner(struct sql *sql, const char *project, int64_t *id, struct error *err)
{
    bool own = false;
    if (network_project(sql, project, &own, err) != STATUS_OK) {
        return (int)err->code;
    }
    return project_id(sql, own ? project : default_project, id, err);
}

int network_load_id(struct sql *sql, int64_t id, struct stored_network *out, struct arena *arena, struct error *err)
{
    struct sql_stmt *row = sql_query(sql,
                                     "SELECT n.name, n.type, n.description, n.state, p.id, p.name FROM networks AS n"
                                     " JOIN projects AS p ON p.id = n.project_id WHERE n.id = ?1",
                                     "i", id);
    const bool found = sql_next(row);
    *out = (struct stored_network){0};
    if (found) {
        out->row = (struct phased_row){.id = id,
                                       .name = arena_strdup(arena, sql_text(row, 0)),
                                       .type_id = sql_int(row, 1),
                                       .type = arena_strdup(arena, sql_text(row, 1)),
                                       .description = arena_strdup(arena, sql_text(row, 2)),
                                       .state = sql_int(row, 3)};
        out->project_id = sql_int(row, 4);
        out->project = arena_strdup(arena, sql_text(row, 5));
    }
    if (sql_done(row, err) != STATUS_OK || phased_load_config(sql, &network_kind, id, 0, &out->config, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (!found) {
        return error_because(err, CAUSE_NO_NETWORK, STATUS_NOT_FOUND, "Network not found");
    }
    out->driver = network_driver_for(out->row.type_id, &out->config);
    return STATUS_OK;
}

int network_load(struct sql *sql, const char *project, const char *name, struct stored_network *out,
                 struct arena *arena, struct error *err)
{
    *out = (struct stored_network){0};
    if (phased_load_in(sql, &network_kind, project, name, &out->row, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    return network_load_id(sql, out->row.id, out, arena, err);
}

int network_load_visible(struct sql *sql, const char *project, const char *name, struct stored_network *out,
                         struct arena *arena, struct error *err)
{
    bool hidden = false;
    *out = (struct stored_network){0};
    if (network_hidden(sql, project, name, &hidden, err) != STATUS_OK) {
        return (int)err->code;
    }
    return hidden ? error_because(err, CAUSE_NO_NETWORK, STATUS_NOT_FOUND, "Network not found") : network_load(sql, project, name, out, arena, err);
}

int network_check_writer(struct sql *sql, const struct caller *caller, const char *project, struct error *err)
{
    bool own = false;
    if (network_project(sql, project, &own, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (caller->restricted && !own) {
        return error_set(err, STATUS_PERMISSION_DENIED, "not authorized; this needs the role admin of the server");
    }
    return STATUS_OK;
}

int network_load_for_write(struct sql *sql, const struct caller *caller, const char *project, const char *name,
                           struct stored_network *out, struct arena *arena, struct error *err)
{
    bool own = false;
    *out = (struct stored_network){0};
    if (network_check_writer(sql, caller, project, err) != STATUS_OK || network_project(sql, project, &own, err) != STATUS_OK) {
        return (int)err->code;
    }
    return own && !caller->restricted ? network_load(sql, project, name, out, arena, err)
                                      : network_load_visible(sql, project, name, out, arena, err);
}

int network_check_share(struct sql *sql, int64_t project, const char *query, const char *what, struct error *err)
{
    int64_t count = 0;
    if (project != HOST_NETWORKS_PROJECT_ID && sql_get_int(sql, &count, err, query, "i", project) != STATUS_OK) {
        return (int)err->code;
    }
    if (count >= PROJECT_SHARE_MAX) {
        return error_set(err, STATUS_RESOURCE_EXHAUSTED, "The project already has the maximum of %d %s", PROJECT_SHARE_MAX, what);
    }
    return STATUS_OK;
}

bool network_shows_config(const struct caller *caller, const char *owner)
{
    return rpc_views_server(caller) || (!str_eq(owner, HOST_NETWORKS_PROJECT) && rpc_sees(caller, owner));
}

const struct device_option *network_options(const struct settings *config)
{
    _Static_assert(sizeof(struct setting) == sizeof(struct device_option), "settings are passed as device options");
    return (const struct device_option *)config->items;
}

const struct network_driver *network_driver_for(int64_t type, const struct settings *config)
{
    return network_driver_find(type, settings_get(config, "bridge.mode"));
}

const char *network_setting(const struct settings *config, const char *key)
{
    return network_get(network_options(config), config->count, key);
}

bool network_flag(const struct settings *config, const char *key)
{
    return network_get_bool(network_options(config), config->count, key);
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
    const struct device_option *options = network_options(config);
    if (network_driver_check(type, options, config->count, complete, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (ipv6_is_bare_prefix(settings_get(config, "ipv6.address")) && network_driver_for(type, config) != &bridge_driver) {
        return error_invalid(err, "config.ipv6.address", "An overlay or OVN network has one gateway, so ipv6.address must be its address, like fd42::1/64");
    }
    return type == NETWORK_OVN ? ovn_config_check(options, config->count, err) : uplink_config_check(type, options, config->count, err);
}

/* ---- members ---- */

int network_apply_on_member(struct phased_task *task, struct arena *arena, struct error *err)
{
    if (network_call_agent(task->member, "ApplyNetwork", task->spec, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    return lan_members_record(task, arena, err);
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
