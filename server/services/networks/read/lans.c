/* See lans.h. */
#include "lans.h"

#include "nic_networks.h"
#include "server/core/base/restrictions.h"

int lans_contain(struct sql *sql, const struct stored_network *network, bool *out, struct error *err)
{
    *out = false;
    if (network->driver == NULL || network->driver->type != NETWORK_PHYSICAL) {
        return STATUS_OK;
    }
    struct sql_stmt *row = sql_query(sql, "SELECT 1 FROM networks_lans WHERE network_id = ?1", "i", network->row.id);
    *out = sql_next(row);
    return sql_done(row, err);
}

int lans_check_access(struct sql *sql, int64_t project, const struct device_settings *nic, struct arena *arena,
                      struct error *err)
{
    struct stored_network network;
    struct restrictions restrictions;
    bool is_lan = false;
    if (settings_get(&nic->options, "network") == NULL) {
        return STATUS_OK;
    }
    if (networks_load_for_nic(sql, project, nic, &network, arena, err) != STATUS_OK ||
        lans_contain(sql, &network, &is_lan, err) != STATUS_OK ||
        (is_lan && restrictions_load(sql, project, &restrictions, arena, err) != STATUS_OK)) {
        return (int)err->code;
    }
    if (is_lan && restrictions.on &&
        !list_names(restriction_value(&restrictions, "restricted.networks.access"), network.row.name)) {
        return error_set(err, STATUS_PERMISSION_DENIED,
                         "Network not allowed in project: restricted.networks.access must name the LAN \"%s\"",
                         network.row.name);
    }
    return STATUS_OK;
}

int lans_find(struct sql *sql, int64_t project, struct lan_wish wish, const char **out, struct arena *arena,
              struct error *err)
{
    struct restrictions restrictions;
    bool has_own = false;
    size_t others = 0;
    const char *other = NULL;
    *out = NULL;
    if (restrictions_load(sql, project, &restrictions, arena, err) != STATUS_OK ||
        network_project_by_id(sql, project, &has_own, err) != STATUS_OK) {
        return (int)err->code;
    }
    /* A LAN matches if it has the bridge as its name or parent, or shares a parent with the network of that name. */
    struct sql_stmt *rows =
        sql_query(sql,
                  "SELECT n.name, EXISTS (SELECT 1 FROM networks_config AS own JOIN networks_config AS c"
                  " ON c.key = own.key AND c.node_id = own.node_id AND c.value = own.value JOIN networks AS named"
                  " ON named.id = c.network_id WHERE own.network_id = n.id AND own.key = 'parent' AND ?1 IN (c.value, "
                  "named.name))"
                  " FROM networks AS n WHERE n.id IN (SELECT network_id FROM networks_lans) AND n.state = ?3 AND NOT ?4"
                  " AND ?2 = coalesce((SELECT CAST(value AS INTEGER) FROM networks_config WHERE network_id = n.id"
                  " AND key = 'vlan'), 0) ORDER BY n.name <> ?1, n.name",
                  "siii", wish.bridge, wish.vlan, (int64_t)PHASED_CREATED, (int64_t)has_own);
    while (*out == NULL && sql_next(rows)) {
        const char *name = arena_strdup(arena, sql_text(rows, 0));
        if (!restriction_network(&restrictions, name, true)) {
            continue;
        }
        if (sql_int(rows, 1) != 0) {
            *out = name;
        }
        other = name;
        others++;
    }
    if (*out == NULL && wish.any_bridge && others == 1) {
        *out = other;
    }
    return sql_done(rows, err);
}
