/* See former_names.h. */
#include "former_names.h"

#include "proto/core/cleanup.h"
#include "proto/core/hint.h"
#include "proto/core/time_units.h"
#include "server/services/networks/read/nic_networks.h"

/* A project's own networks are not shared, so only the OVN networks of `default` have reservations. */
static int reserve_in(struct sql *sql, int64_t network, int64_t project, const char *name, struct error *err)
{
    if (sql_exec(sql, err,
                 "INSERT OR REPLACE INTO networks_former_names (network_id, project_id, name, released_date)"
                 " SELECT id, ?2, ?3, ?4 FROM networks WHERE id = ?1 AND project_id = ?5 AND type = ?6",
                 "iisiii", network, project, name, time_unix_ns(), (int64_t)HOST_NETWORKS_PROJECT_ID,
                 (int64_t)NETWORK_OVN) != STATUS_OK) {
        return (int)err->code;
    }
    return sql_exec(sql, err,
                    "DELETE FROM networks_former_names WHERE id = (SELECT id FROM networks_former_names"
                    " WHERE network_id = ?1 AND project_id = ?2 ORDER BY id DESC LIMIT 1 OFFSET ?3)",
                    "iii", network, project, (int64_t)FORMER_NAMES_MAX);
}

int former_names_reserve(struct sql *sql, int64_t project, const char *name, const struct device_set *devices,
                         struct error *err)
{
    for (size_t i = 0; i < devices->count; i++) {
        int64_t network = 0;
        if (networks_find_for_nic(sql, project, &devices->items[i], &network, err) != STATUS_OK ||
            (network != 0 && reserve_in(sql, network, project, name, err) != STATUS_OK)) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

static bool has_nic_in(const struct device_set *devices, const char *network)
{
    for (size_t i = 0; devices != NULL && i < devices->count; i++) {
        if (str_eq(networks_of_device(&devices->items[i]), network)) {
            return true;
        }
    }
    return false;
}

static int check_nic(struct sql *sql, int64_t project, const char *name, const struct device_settings *nic,
                     struct error *err)
{
    AUTO(arena_clear) struct arena arena;
    arena_init(&arena);
    struct stored_network network;
    int64_t reservations = 0;
    if (networks_load_for_nic(sql, project, nic, &network, &arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (network.driver == NULL || !network.driver->logical) {
        return STATUS_OK;
    }
    const int status = sql_get_int(sql, &reservations, err,
                                   "SELECT count(*) FROM networks_former_names"
                                   " WHERE network_id = ?1 AND name = ?2 AND project_id <> ?3 AND released_date > ?4",
                                   "isii", network.row.id, name, project, time_unix_ns() - FORMER_NAME_S * NS_PER_S);
    if (status != STATUS_OK || reservations == 0) {
        return status;
    }
    error_invalid(err, "name", "Instance DNS name \"%s\" is reserved on network \"%s\" for another project", name,
                  network.row.name);
    return error_hint(err, "choose another name, or ask an administrator to assign this one");
}

int former_names_check(struct sql *sql, int64_t project, const char *name, const struct device_set *before,
                       const struct device_set *devices, struct error *err)
{
    for (size_t i = 0; i < devices->count; i++) {
        const char *network = networks_of_device(&devices->items[i]);
        if (network != NULL && !has_nic_in(before, network) &&
            check_nic(sql, project, name, &devices->items[i], err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}
