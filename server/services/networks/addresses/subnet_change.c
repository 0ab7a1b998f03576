/* See subnet_change.h. */
#include "subnet_change.h"

#include "proto/rpc/response_warnings.h"
#include "server/model/network_rules.h"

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
        if (address_parse(sql_text(row, 4), &address) == 0 && !subnet_contains(&search->subnet, &address)) {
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
    for (size_t i = 0; i < sizeof keys / sizeof *keys; i++) {
        const char *value = settings_get(after, keys[i]);
        struct search search = {.call = call, .network = network, .key = keys[i]};
        if (value != NULL && !str_eq(value, settings_get(before, keys[i])) &&
            subnet_parse(value, &search.subnet) == 0) {
            daemon_read(the_daemon, DB_LOCAL, warn_of_addresses, &search, NULL, ERROR_IGNORED);
        }
    }
}
