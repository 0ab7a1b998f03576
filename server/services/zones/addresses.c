/* See addresses.h. */
#include "addresses.h"

#include "server/agent/network/ip_addresses.h"
#include "server/model/networks/host_addresses.h"
#include "server/services/networks/networks.h"
#include "zones.h"

int zoned_networks_load(struct sql *sql, const char *zone, struct arena *arena, struct zoned_network **out,
                        size_t *count, struct error *err)
{
    *out = NULL;
    *count = 0;
    struct sql_stmt *rows =
        sql_query(sql,
                  zone != NULL ? "SELECT id, project_id, name, type " ZONE_USERS " AND state = ?2"
                               : "SELECT id, project_id, name, type FROM networks WHERE state = ?2 AND id IN (SELECT"
                                 " network_id FROM networks_config WHERE key >= 'dns.zone.' AND key < 'dns.zone/')",
                  "si", zone, (int64_t)PHASED_CREATED);
    while (sql_next(rows)) {
        *out = arena_grow(arena, *out, *count, sizeof **out);
        (*out)[(*count)++] = (struct zoned_network){.id = sql_int(rows, 0),
                                                    .project_id = sql_int(rows, 1),
                                                    .name = arena_strdup(arena, sql_text(rows, 2)),
                                                    .leases_on_members = sql_int(rows, 3) == NETWORK_BRIDGE};
    }
    if (sql_done(rows, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < *count; i++) {
        struct zoned_network *network = &(*out)[i];
        if (phased_load_config(sql, &network_kind, network->id, 0, &network->config, arena, err) != STATUS_OK) {
            return (int)err->code;
        }
        network->leases_on_members =
            network->leases_on_members && !network_driver_for(NETWORK_BRIDGE, &network->config)->spans_cluster;
    }
    return STATUS_OK;
}

/* The devices of instances, and those of their profiles that nothing overrides. A project's own network of the same
 * name hides the bridge. NOCASE lets the search use the index of device options. */
static const char nics_query[] =
    "WITH option AS (SELECT d.instance_id, d.name, o.key, o.value FROM instances_devices_config AS c"
    "  JOIN instances_devices AS d ON d.id = c.instance_device_id"
    "  CROSS JOIN instances_devices_config AS o ON o.instance_device_id = d.id"
    "  WHERE c.key IN ('network', 'parent') AND c.value = ?1 COLLATE NOCASE AND c.value = ?1"
    " UNION ALL SELECT u.instance_id, d.name, o.key, o.value FROM profiles_devices_config AS c"
    "  JOIN profiles_devices AS d ON d.id = c.profile_device_id"
    "  CROSS JOIN instances_profiles AS u ON u.profile_id = d.profile_id"
    "  CROSS JOIN profiles_devices_config AS o ON o.profile_device_id = d.id"
    "  WHERE c.key IN ('network', 'parent') AND c.value = ?1 COLLATE NOCASE AND c.value = ?1"
    "  AND NOT EXISTS (SELECT 1 FROM instances_devices WHERE instance_id = u.instance_id AND name = d.name)"
    "  AND NOT EXISTS (SELECT 1 FROM instances_profiles AS later CROSS JOIN profiles_devices AS other"
    "   ON other.profile_id = later.profile_id AND other.name = d.name"
    "   WHERE later.instance_id = u.instance_id AND later.apply_order > u.apply_order))"
    " SELECT i.id, i.project_id, i.node_id, i.name, coalesce(max(iif(key = 'hwaddr', value, NULL)),"
    "  (SELECT v.value FROM instances_config AS v"
    "   WHERE v.instance_id = i.id AND v.key = 'volatile.' || option.name || '.hwaddr')),"
    "  max(iif(key = 'ipv4.address', value, '')), max(iif(key = 'ipv6.address', value, ''))"
    " FROM option CROSS JOIN instances AS i ON i.id = option.instance_id GROUP BY i.id, option.name"
    " HAVING max(key = 'nictype' AND value = 'bridged') OR (max(key = 'network') AND NOT EXISTS"
    "  (SELECT 1 FROM networks AS n WHERE n.project_id = i.project_id AND n.name = ?1 AND n.id <> ?2)) ORDER BY 3";

int bridged_nics_load(struct sql *sql, const struct zoned_network *network, struct arena *arena,
                      struct bridged_nic **out, size_t *count, struct error *err)
{
    *out = NULL;
    *count = 0;
    struct sql_stmt *rows = sql_query(sql, nics_query, "si", network->name, network->id);
    while (sql_next(rows)) {
        *out = arena_grow(arena, *out, *count, sizeof **out);
        (*out)[(*count)++] = (struct bridged_nic){.instance_id = sql_int(rows, 0),
                                                  .project_id = sql_int(rows, 1),
                                                  .member = (uint64_t)sql_int(rows, 2),
                                                  .instance = arena_strdup(arena, sql_text(rows, 3)),
                                                  .hwaddr = arena_strdup(arena, sql_text(rows, 4)),
                                                  .ipv4 = arena_strdup(arena, sql_text(rows, 5)),
                                                  .ipv6 = arena_strdup(arena, sql_text(rows, 6))};
    }
    return sql_done(rows, err);
}

struct listing {
    const struct zoned_network *network;
    struct arena *arena;
    struct named_addresses *out;
};

/* Adds nothing if `text` is not an address, for example "none". */
static void add_address(const struct listing *listing, const char *name, int64_t project, const char *text)
{
    struct named_address item = {.project_id = project};
    if (text == NULL || (address_parse(text, &item.address) != 0 && subnet_parse(text, &item.address) != 0)) {
        return;
    }
    struct named_addresses *out = listing->out;
    item.name = arena_strdup(listing->arena, name);
    out->items = arena_grow(listing->arena, out->items, out->count, sizeof *out->items);
    out->items[out->count++] = item;
}

/* Columns: name, project ID, an address as text, an IPv4 address as a number. */
static int add_rows(const struct listing *listing, struct sql_stmt *rows, struct error *err)
{
    while (sql_next(rows)) {
        add_address(listing, sql_text(rows, 0), sql_int(rows, 1), sql_text(rows, 2));
        if (!sql_null(rows, 3)) {
            char ipv4[SUBNET_TEXT_MAX];
            ipv4_text((uint32_t)sql_int(rows, 3), ipv4);
            add_address(listing, sql_text(rows, 0), sql_int(rows, 1), ipv4);
        }
    }
    return sql_done(rows, err);
}

/* The fixed addresses, and those that the NICs derive by SLAAC. */
static int add_bridged_nics(struct sql *sql, const struct listing *listing, struct error *err)
{
    const struct settings *config = &listing->network->config;
    const char *ipv6 = settings_get(config, "ipv6.address");
    struct subnet subnet;
    const bool slaac = ipv6 != NULL && subnet_parse(ipv6, &subnet) == 0 && subnet.prefix == EUI64_PREFIX_MAX &&
                       !(network_flag(config, "ipv6.dhcp") && network_flag(config, "ipv6.dhcp.stateful"));
    struct bridged_nic *nics = NULL;
    size_t count = 0;
    if (bridged_nics_load(sql, listing->network, listing->arena, &nics, &count, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < count; i++) {
        add_address(listing, nics[i].instance, nics[i].project_id, nics[i].ipv4);
        add_address(listing, nics[i].instance, nics[i].project_id, nics[i].ipv6);
        if (slaac && *nics[i].hwaddr != '\0' && *nics[i].ipv6 == '\0') {
            char derived[SUBNET_TEXT_MAX];
            ipv6_from_hwaddr(&subnet, nics[i].hwaddr, derived);
            add_address(listing, nics[i].instance, nics[i].project_id, derived);
        }
    }
    return STATUS_OK;
}

/* The routers of the OVN networks whose uplink this network is. */
static int add_routers(struct sql *sql, const struct listing *listing, struct error *err)
{
    return add_rows(
        listing,
        sql_query(sql,
                  "SELECT p.name || '-' || n.name || '.uplink', ?2, address.value, NULL FROM networks AS n"
                  " CROSS JOIN networks_config AS uplink ON uplink.network_id = n.id AND uplink.node_id IS NULL"
                  "  AND uplink.key = 'network' AND uplink.value = ?1"
                  " CROSS JOIN networks_config AS address ON address.network_id = n.id AND address.node_id IS NULL"
                  "  AND address.key IN ('volatile.network.ipv4.address', 'volatile.network.ipv6.address')"
                  " JOIN projects AS p ON p.id = n.project_id WHERE n.type = ?3"
                  " AND NOT EXISTS (SELECT 1 FROM networks WHERE id = ?4 AND type = ?3)",
                  "siii", listing->network->name, listing->network->project_id, (int64_t)NETWORK_OVN,
                  listing->network->id),
        err);
}

int named_addresses_load(struct sql *sql, const struct zoned_network *network, struct arena *arena,
                         struct named_addresses *out, struct error *err)
{
    static const char allocated[] =
        "SELECT i.name, i.project_id, a.ipv6, a.ipv4 FROM networks_addresses AS a"
        " JOIN instances AS i ON i.id = a.instance_id WHERE a.network_id = ?1 AND a.granted";
    /* A lease on another member than the instance's is from before a move. */
    static const char leased[] = "SELECT i.name, i.project_id, l.address, NULL FROM zone_leases AS l"
                                 " JOIN instances AS i ON i.id = l.instance_id AND i.node_id = l.node_id"
                                 " WHERE l.network_id = ?1";
    const struct listing listing = {network, arena, out};
    const char *gateway = arena_printf(arena, "%s.gw", network->name);
    *out = (struct named_addresses){0};
    add_address(&listing, gateway, network->project_id, settings_get(&network->config, "ipv4.address"));
    if (!ipv6_is_bare_prefix(settings_get(&network->config, "ipv6.address"))) { /* each member has its own gateway */
        add_address(&listing, gateway, network->project_id, settings_get(&network->config, "ipv6.address"));
    }
    if (add_routers(sql, &listing, err) != STATUS_OK ||
        (network->leases_on_members && add_bridged_nics(sql, &listing, err) != STATUS_OK)) {
        return (int)err->code;
    }
    return add_rows(&listing, sql_query(sql, network->leases_on_members ? leased : allocated, "i", network->id), err);
}
