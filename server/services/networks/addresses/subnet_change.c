/* See subnet_change.h. */
#include "subnet_change.h"

#include "proto/rpc/response_warnings.h"
#include "server/model/network_rules.h"
#include "server/services/networks/read/nic_networks.h"

#include <stdatomic.h>
#include <stdcountof.h>

static atomic_bool has_changed;

struct search {
    struct rpc_call *call;
    const char *network, *key;
    struct subnet subnet;
};

/* The fixed addresses in the network ?1, unless the project has an OVN network of that name. */
#define SELECT_ADDRESSES(kind)                                                                                         \
    "SELECT '" kind "', o.name, p.name, d.name, a.value FROM " kind "s_devices_config a"                               \
    " JOIN " kind "s_devices_config n ON n." kind "_device_id = a." kind "_device_id"                                  \
    " AND n.key IN ('network', 'parent') AND n.value = ?1"                                                             \
    " JOIN " kind "s_devices d ON d.id = a." kind "_device_id JOIN " kind "s o ON o.id = d." kind "_id"                \
    " JOIN projects p ON p.id = o.project_id WHERE a.key = ?2 AND (n.key = 'parent' OR NOT EXISTS"                     \
    " (SELECT 1 FROM networks WHERE project_id = p.id AND name = ?1 AND type = ?3))"

static int warn_of_addresses(struct sql *sql, void *ud, struct error *err)
{
    const struct search *search = ud;
    struct sql_stmt *row = sql_query(sql, SELECT_ADDRESSES("instance") " UNION ALL " SELECT_ADDRESSES("profile"), "ssi",
                                     search->network, search->key, (int64_t)NETWORK_OVN);
    while (sql_next(row)) {
        struct subnet address;
        if (rpc_sees(rpc_caller(search->call), sql_text(row, 2)) && address_parse(sql_text(row, 4), &address) == 0 &&
            !subnet_contains(&search->subnet, &address)) {
            rpc_warn(search->call,
                     "Device %s of %s %s in project %s has the address %s, which is outside the new subnet. Change or "
                     "unset its %s, or the next start can fail.",
                     sql_text(row, 3), sql_text(row, 0), sql_text(row, 1), sql_text(row, 2), sql_text(row, 4),
                     search->key);
        }
    }
    return sql_done(row, err);
}

void subnet_change_warn(struct rpc_call *call, const char *network, const struct settings *before,
                        const struct settings *after)
{
    static const char *const keys[] = {"ipv4.address", "ipv6.address"};
    for (size_t i = 0; i < countof(keys); i++) {
        const char *value = settings_get(after, keys[i]);
        struct search search = {.call = call, .network = network, .key = keys[i]};
        if (value != NULL && !str_eq(value, settings_get(before, keys[i])) &&
            subnet_parse(value, &search.subnet) == 0) {
            daemon_read(the_daemon, DB_LOCAL, warn_of_addresses, &search, NULL, ERROR_IGNORED);
        }
    }
}

void subnet_change_note(void)
{
    atomic_store(&has_changed, true);
}

bool subnet_change_take(void)
{
    return atomic_exchange(&has_changed, false);
}

static const struct family {
    const char *address, *dhcp, *filter;
} families[] = {{"ipv4.address", "ipv4.dhcp", "security.ipv4_filtering"},
                {"ipv6.address", "ipv6.dhcp.stateful", "security.ipv6_filtering"}};

/* An address that DHCP does not assign may be meant for the filter. */
static bool must_be_in_subnet(const struct device_settings *nic, const struct stored_network *network,
                              const struct family *family)
{
    const char *filter = settings_get(&nic->options, family->filter);
    const bool is_named = settings_get(&nic->options, "network") != NULL;
    bool is_filtered = false;
    is_filtered = filter != NULL && parse_bool(filter, &is_filtered) == 0 && is_filtered;
    return network_flag(&network->config, family->dhcp) ? is_named || !is_filtered : is_named && !is_filtered;
}

static int check_nic(struct sql *sql, int64_t project, const struct device_settings *nic, const struct family *family,
                     struct arena *arena, struct error *err)
{
    const char *text = settings_get(&nic->options, family->address);
    struct stored_network network;
    struct subnet address;
    struct subnet subnet;
    if (text == NULL || address_parse(text, &address) != 0 || settings_get(&nic->options, "vlan") != NULL) {
        return STATUS_OK;
    }
    if (networks_load_for_nic(sql, project, nic, &network, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    const bool has_subnet = network.driver != NULL && network.driver->manages_addresses;
    const char *own = has_subnet ? settings_get(&network.config, family->address) : NULL;
    if (own == NULL || subnet_parse(own, &subnet) != 0 || subnet_contains(&subnet, &address) ||
        !must_be_in_subnet(nic, &network, family)) {
        return STATUS_OK;
    }
    return error_set(
        err, STATUS_INVALID_ARGUMENT,
        "The %s %s of device \"%s\" is not within the subnet of network \"%s\", so the next start can fail",
        family->address, text, nic->name, network.row.name);
}

int subnet_change_check(struct sql *sql, int64_t project, const struct device_set *devices, struct arena *arena,
                        struct error *err)
{
    for (size_t i = 0; i < devices->count; i++) {
        const struct device_settings *nic = &devices->items[i];
        if (networks_of_device(nic) != NULL && (check_nic(sql, project, nic, &families[0], arena, err) != STATUS_OK ||
                                                check_nic(sql, project, nic, &families[1], arena, err) != STATUS_OK)) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}
