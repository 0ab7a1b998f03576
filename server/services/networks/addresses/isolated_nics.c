/* See isolated_nics.h. */
#include "isolated_nics.h"

#include "proto/core/cleanup.h"
#include "proto/core/hint.h"
#include "proto/rpc/response_warnings.h"
#include "server/services/networks/read/nic_networks.h"

#include <stdcountof.h>

#define ADVICE "an administrator can set it, or set restricted.networks.isolation=false"

static bool can_isolate(const struct stored_network *network)
{
    static const char *const keys[] = {"ipv4.address", "ipv6.address"};
    bool has_subnet = false;
    for (size_t i = 0; i < countof(keys); i++) {
        const char *value = settings_get(&network->config, keys[i]);
        has_subnet = has_subnet || (value != NULL && !str_eq(value, "none"));
    }
    return has_subnet && network->driver != NULL && network->driver->manages_addresses && !network->driver->logical;
}

static bool has_option(const struct device_set *devices, const struct device_settings *nic, const char *key)
{
    const struct device_settings *other = devices_find(devices, nic->name);
    return other != NULL && str_eq(networks_of_device(other), networks_of_device(nic)) &&
           str_eq(settings_get(&other->options, key), settings_get(&nic->options, key));
}

static const char *find_new_address(const struct device_set *stored, const struct device_set *inherited,
                                    const struct device_settings *nic)
{
    static const char *const keys[] = {"hwaddr",      "ipv4.address",         "ipv6.address",        "ipv4.routes",
                                       "ipv6.routes", "ipv4.routes.external", "ipv6.routes.external"};
    for (size_t i = 0; i < countof(keys) && networks_of_device(nic) != NULL; i++) {
        const char *value = settings_get(&nic->options, keys[i]);
        if (!str_empty(value) && !str_eq(value, "none") && !has_option(stored, nic, keys[i]) &&
            !has_option(inherited, nic, keys[i])) {
            return keys[i];
        }
    }
    return NULL;
}

int isolated_nics_check(struct sql *sql, int64_t project, const struct device_set *stored,
                        const struct device_set *inherited, const struct device_set *devices, struct arena *arena,
                        struct error *err)
{
    for (const struct device_settings *nic = devices->items; nic < devices->items + devices->count; nic++) {
        const char *key = find_new_address(stored, inherited, nic);
        struct stored_network network = {0};
        if (key != NULL && networks_load_for_nic(sql, project, nic, &network, arena, err) != STATUS_OK) {
            return (int)err->code;
        }
        if (can_isolate(&network)) {
            error_because(err, CAUSE_RESTRICTED, STATUS_PERMISSION_DENIED,
                          "Invalid device \"%s\": Option \"%s\" is forbidden, because covey assigns the addresses of a "
                          "restricted project",
                          nic->name, key);
            error_hint(err, ADVICE);
            return error_field(err, "devices.%s", nic->name);
        }
    }
    return STATUS_OK;
}

int isolated_nics_refuse_mac(const char *key, struct error *err)
{
    error_because(err, CAUSE_RESTRICTED, STATUS_PERMISSION_DENIED,
                  "Setting \"%.128s\" is forbidden, because covey assigns the addresses of a restricted project", key);
    return error_hint(err, ADVICE);
}

/* The networks that an isolated project is granted. One that names none may use the OVN networks of `default` too. */
static int list_grants(struct sql *sql, const struct settings *config, const char **out, struct arena *arena,
                       struct error *err)
{
    struct restrictions rules;
    restrictions_from(&rules, config, arena);
    *out = "";
    if (!restriction_isolates(&rules)) {
        return STATUS_OK;
    }
    *out = restriction_value(&rules, "restricted.networks.access");
    if (!str_empty(*out)) {
        return STATUS_OK;
    }
    struct sql_stmt *row =
        sql_query(sql, "SELECT coalesce(group_concat(name), '') FROM networks WHERE project_id = ?1 AND type = ?2",
                  "ii", (int64_t)HOST_NETWORKS_PROJECT_ID, (int64_t)NETWORK_OVN);
    if (sql_next(row)) {
        *out = arena_strdup(arena, sql_text(row, 0));
    }
    return sql_done(row, err);
}

int isolated_nics_warn_grants(struct sql *sql, struct rpc_call *call, int64_t project, const struct settings *before,
                              const struct settings *after, struct error *err)
{
    AUTO(arena_clear) struct arena arena;
    arena_init(&arena);
    const char *former = NULL, *granted = NULL;
    if (list_grants(sql, before, &former, &arena, err) != STATUS_OK ||
        list_grants(sql, after, &granted, &arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    char name[128];
    while (config__next_item(&granted, name, sizeof name)) {
        struct stored_network network = {0};
        int64_t id = 0;
        if (list_names(former, name)) {
            continue;
        }
        if (networks_find_named(sql, project, name, &id, err) != STATUS_OK ||
            (id != 0 && network_load_id(sql, id, &network, &arena, err) != STATUS_OK)) {
            return (int)err->code;
        }
        if (id != 0 && !can_isolate(&network) && !(network.driver->logical && network.project_id == project)) {
            rpc_warn(call,
                     "Network %s does not isolate projects: instances there can reach whatever else is on it, and "
                     "possibly the members.%s",
                     name, network.driver->logical ? " They also resolve the names of other projects' instances." : "");
        }
    }
    return STATUS_OK;
}
