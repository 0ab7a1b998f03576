/* See address_users.h. */
#include "address_users.h"

#include "balancers.h"
#include "proxy_tenants.h"
#include "server/agent/network/ip_addresses.h"
#include "server/cluster/agents.h"
#include "server/cluster/members.h"
#include "server/services/networks/read/ovn_networks.h"

#include <stdcountof.h>
#include <string.h>
#include <sys/socket.h>

/* The condition of the index networks_config_address. */
#define IS_ADDRESS_KEY "key GLOB '*ipv[46].address'"

static size_t family_of(const struct subnet *address)
{
    return address->family == AF_INET ? FAMILY_IPV4 : FAMILY_IPV6;
}

static bool is_same(const struct subnet *a, const struct subnet *b)
{
    return a->family == b->family && memcmp(a->address, b->address, sizeof a->address) == 0;
}

/* The gateway's address with its prefix length. */
static bool find_subnet(const struct settings *config, size_t family, struct subnet *out)
{
    const char *value = settings_get(config, family_keys[family].address);
    return value != NULL && subnet_parse(value, out) == 0;
}

static int refuse(const char *what, const struct subnet *address, const char *reason, struct error *err)
{
    char text[SUBNET_TEXT_MAX];
    subnet_text(address, false, text);
    return error_set(err, STATUS_INVALID_ARGUMENT, "%s \"%s\" %s", what, text, reason);
}

/* ---- who has an address ---- */

int address_has_listener(struct sql *sql, int64_t network, const struct subnet *address, bool *found, struct error *err)
{
    static const char *const tables[][2] = {
        {"networks_forwards", "SELECT count(*) FROM networks_forwards WHERE network_id = ?1 AND listen_address = ?2"},
        {"networks_load_balancers",
         "SELECT count(*) FROM networks_load_balancers WHERE network_id = ?1 AND listen_address = ?2"}};
    char text[SUBNET_TEXT_MAX];
    int64_t count = 0;
    subnet_text(address, false, text);
    for (size_t i = 0; i < countof(tables) && count == 0; i++) {
        if (sql_get_int(sql, &count, err, tables[i][1], "is", network, text) != STATUS_OK) {
            return (int)err->code;
        }
    }
    *found = count > 0;
    return STATUS_OK;
}

static int has_allocation(struct sql *sql, int64_t network, const struct subnet *address, bool *found,
                          struct error *err)
{
    char text[SUBNET_TEXT_MAX];
    int64_t count = 0;
    subnet_text(address, false, text);
    const int status = address->family == AF_INET
                           ? sql_get_int(sql, &count, err,
                                         "SELECT count(*) FROM networks_addresses WHERE network_id = ?1 AND ipv4 = ?2",
                                         "ii", network, (int64_t)ipv4_number(address))
                           : sql_get_int(sql, &count, err,
                                         "SELECT count(*) FROM networks_addresses WHERE network_id = ?1 AND ipv6 = ?2",
                                         "is", network, text);
    *found = count > 0;
    return status;
}

/* The values from ?2 to ?3 of the option ?1, in the devices that name the host network ?4. */
#define SELECT_FIXED(kind)                                                                                             \
    "SELECT a.value FROM " kind "s_devices_config AS a CROSS JOIN " kind "s_devices_config AS n"                       \
    " ON n." kind "_device_id = a." kind "_device_id AND n.key IN ('network', 'parent') AND n.value = ?4"              \
    " JOIN " kind "s_devices AS d ON d.id = a." kind "_device_id JOIN " kind "s AS o ON o.id = d." kind "_id"          \
    " WHERE a.key = ?1 AND a.value COLLATE NOCASE BETWEEN ?2 AND ?3 AND (n.key = 'parent' OR NOT EXISTS"               \
    " (SELECT 1 FROM networks WHERE project_id = o.project_id AND name = ?4 AND type = ?5))"

static int has_fixed_nic(struct sql *sql, const char *network, const struct subnet *address, bool *found,
                         struct error *err)
{
    char text[SUBNET_TEXT_MAX];
    const bool any = address->family == AF_INET6; /* IPv6 addresses have many spellings. */
    subnet_text(address, false, text);
    struct sql_stmt *rows = sql_query(sql, SELECT_FIXED("instance") " UNION ALL " SELECT_FIXED("profile"), "ssssi",
                                      family_keys[family_of(address)].address, any ? "" : text, any ? "~" : text,
                                      network, (int64_t)NETWORK_OVN);
    *found = false;
    while (!*found && sql_next(rows)) {
        struct subnet fixed;
        *found = address_parse(sql_text(rows, 0), &fixed) == 0 && is_same(&fixed, address);
    }
    return sql_done(rows, err);
}

int address_has_nic(struct sql *sql, const struct stored_network *network, const struct subnet *address, bool *found,
                    struct error *err)
{
    return network->driver->spans_cluster ? has_allocation(sql, network->row.id, address, found, err)
                                          : has_fixed_nic(sql, network->row.name, address, found, err);
}

/* ---- listeners ---- */

static int check_other_forwards(struct sql *sql, int64_t network, const struct subnet *address, struct error *err)
{
    char text[SUBNET_TEXT_MAX];
    int64_t others = 0;
    subnet_text(address, false, text);
    if (sql_get_int(sql, &others, err,
                    "SELECT count(*) FROM networks_forwards CROSS JOIN networks ON networks.id = network_id"
                    " WHERE listen_address = ?1 AND network_id <> ?2 AND type <> ?3",
                    "sii", text, network, (int64_t)NETWORK_OVN) != STATUS_OK) {
        return (int)err->code;
    }
    return others > 0 ? refuse("Listen address", address, "is used by a forward of another network", err) : STATUS_OK;
}

static int check_host_balancers(struct sql *sql, const struct subnet *address, struct error *err)
{
    char text[SUBNET_TEXT_MAX];
    int64_t count = 0;
    subnet_text(address, false, text);
    if (sql_get_int(sql, &count, err,
                    "SELECT count(*) FROM networks_load_balancers CROSS JOIN networks"
                    " ON networks.id = network_id WHERE listen_address = ?1 AND type <> ?2",
                    "si", text, (int64_t)NETWORK_OVN) != STATUS_OK) {
        return (int)err->code;
    }
    return count > 0 ? refuse("Listen address", address, "is used by a load balancer", err) : STATUS_OK;
}

/* The host routes a bridge's subnet, so a forward of another network would take an address away from it. */
static int check_other_subnets(struct sql *sql, int64_t network, const struct subnet *address, struct error *err)
{
    struct sql_stmt *rows = sql_query(sql,
                                      "SELECT value, network_id FROM networks_config WHERE " IS_ADDRESS_KEY
                                      " AND +key = ?1 AND +network_id <> ?2",
                                      "si", family_keys[family_of(address)].address, network);
    int status = STATUS_OK;
    int64_t bridges = 0;
    while (status == STATUS_OK && bridges == 0 && sql_next(rows)) {
        struct subnet subnet;
        if (subnet_parse(sql_text(rows, 0), &subnet) == 0 && subnet_contains(&subnet, address)) {
            status = sql_get_int(sql, &bridges, err, "SELECT count(*) FROM networks WHERE id = ?1 AND type = ?2", "ii",
                                 sql_int(rows, 1), (int64_t)NETWORK_BRIDGE);
        }
    }
    if (sql_done(rows, status == STATUS_OK ? err : ERROR_IGNORED) != STATUS_OK || status != STATUS_OK) {
        return (int)err->code;
    }
    return bridges > 0 ? refuse("Listen address", address, "is in the subnet of another network", err) : STATUS_OK;
}

int address_check_listener(struct sql *sql, const struct stored_network *network, const struct subnet *address,
                           struct error *err)
{
    struct subnet subnet;
    bool taken = false;
    if (!network->driver->logical && (check_other_forwards(sql, network->row.id, address, err) != STATUS_OK ||
                                      check_host_balancers(sql, address, err) != STATUS_OK ||
                                      check_other_subnets(sql, network->row.id, address, err) != STATUS_OK)) {
        return (int)err->code;
    }
    if (!find_subnet(&network->config, family_of(address), &subnet) || !subnet_contains(&subnet, address)) {
        return STATUS_OK;
    }
    if (network->driver->logical && is_same(&subnet, address)) {
        return refuse("Listen address", address, "is the network's gateway", err);
    }
    if (address_has_nic(sql, network, address, &taken, err) != STATUS_OK) {
        return (int)err->code;
    }
    return taken ? refuse("Listen address", address, "is used by a NIC or a cluster member", err) : STATUS_OK;
}

int address_check_default_target(const struct stored_network *network, const char *listen, struct error *err)
{
    struct subnet address;
    struct subnet gateway;
    if (address_parse(listen, &address) == 0 && find_subnet(&network->config, family_of(&address), &gateway) &&
        is_same(&gateway, &address)) {
        return refuse("Listen address", &address,
                      "is the network's gateway, so the forward can have ports but no target_address", err);
    }
    return STATUS_OK;
}

struct lease_search {
    const struct caller *caller;
    const char *project, *network;
    struct subnet address;
    struct arena *arena;
    struct phased_task *members; /* none unless DHCP can have leased the address */
    size_t count;
};

static int read_dhcp_servers(struct sql *sql, void *ud, struct error *err)
{
    struct lease_search *search = ud;
    struct stored_network network;
    struct subnet subnet;
    if (network_load_for_write(sql, search->caller, search->project, search->network, &network, search->arena, err) !=
        STATUS_OK) {
        return (int)err->code;
    }
    if (network.driver != &bridge_driver || !find_subnet(&network.config, family_of(&search->address), &subnet) ||
        !subnet_contains(&subnet, &search->address)) {
        return STATUS_OK;
    }
    return phased_tasks_load(sql, &network_kind, &network.row, PHASED_CREATED, &search->members, &search->count,
                             search->arena, err);
}

int address_check_leases(const struct caller *caller, const char *project, const char *network, const char *listen,
                         struct arena *arena, struct error *err)
{
    struct lease_search search = {.caller = caller, .project = project, .network = network, .arena = arena};
    if (address_parse(listen, &search.address) != 0 ||
        daemon_read(the_daemon, DB_LOCAL, read_dhcp_servers, &search, NULL, ERROR_IGNORED) != STATUS_OK ||
        search.count == 0) {
        return STATUS_OK; /* The transaction reports what is wrong with the request. */
    }
    struct agent_get_network_leases_question *questions = arena_alloc(arena, search.count * sizeof *questions);
    for (size_t i = 0; i < search.count; i++) {
        questions[i] = (struct agent_get_network_leases_question){
            .member = search.members[i].member,
            .request = (const Covey__Internal__V1__NetworkSpec *)search.members[i].spec};
    }
    agent_get_network_leases_each(to_agents(arena, 0), questions, search.count);
    for (size_t i = 0; i < search.count; i++) {
        const Covey__V1__ListNetworkLeasesResponse *found = questions[i].answer;
        for (size_t k = 0; found != NULL && k < found->n_leases; k++) {
            if (str_eq(found->leases[k]->address, listen)) {
                return refuse("Listen address", &search.address, "is used by a NIC that has leased it", err);
            }
        }
    }
    return STATUS_OK;
}

/* ---- health checks ---- */

static bool find_probe_address(const struct stored_network *network, size_t family, struct subnet *out)
{
    struct subnet subnet;
    if (!network->driver->logical || !find_subnet(&network->config, family, &subnet)) {
        return false;
    }
    *out = ovn_probe_source(&subnet);
    return true;
}

int address_check_probe(struct sql *sql, const struct stored_network *network, const struct subnet *listen,
                        struct error *err)
{
    struct subnet probe;
    bool taken = false;
    if (find_probe_address(network, family_of(listen), &probe) &&
        address_has_nic(sql, network, &probe, &taken, err) != STATUS_OK) {
        return (int)err->code;
    }
    return taken ? refuse("Cannot set \"healthcheck\": its source address", &probe, "is used by a NIC", err)
                 : STATUS_OK;
}

static int check_not_probe(struct sql *sql, const struct stored_network *network, const struct subnet *address,
                           struct arena *arena, struct error *err)
{
    struct subnet probe;
    struct balancer_list balancers = {0};
    if (find_probe_address(network, family_of(address), &probe) && is_same(&probe, address) &&
        balancers_load(sql, network->row.id, &balancers, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < balancers.count; i++) {
        const bool is_ipv6 = strchr(balancers.items[i]->listen_address, ':') != NULL;
        if (balancer_read_settings(balancers.items[i]).checks_health && is_ipv6 == (address->family == AF_INET6)) {
            return refuse("IP address", address, "is the source of the network's health checks", err);
        }
    }
    return STATUS_OK;
}

/* ---- NICs ---- */

static int check_not_router(struct sql *sql, const struct stored_network *uplink, const struct subnet *address,
                            struct error *err)
{
    char text[SUBNET_TEXT_MAX];
    int64_t routers = 0;
    subnet_text(address, false, text);
    if (sql_get_int(sql, &routers, err,
                    "SELECT count(*) FROM networks_config AS a WHERE " IS_ADDRESS_KEY " AND value = ?1 AND key = ?2"
                    " AND EXISTS (SELECT 1 FROM networks_config WHERE network_id = a.network_id AND node_id IS NULL"
                    " AND key = 'network' AND value = ?3)",
                    "sss", text, family_keys[family_of(address)].router_address, uplink->row.name) != STATUS_OK) {
        return (int)err->code;
    }
    return routers > 0 ? refuse("IP address", address, "is used by the router of an OVN network", err) : STATUS_OK;
}

int address_check_nic(struct sql *sql, const struct stored_network *network, const struct subnet *address,
                      struct arena *arena, struct error *err)
{
    bool taken = false;
    if (address_has_listener(sql, network->row.id, address, &taken, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (taken) {
        return refuse("IP address", address, "is the listen address of a forward or load balancer", err);
    }
    return network->driver->logical ? check_not_probe(sql, network, address, arena, err)
                                    : check_not_router(sql, network, address, err);
}

/* ---- subnets ---- */

/* The text with which all addresses of the subnet begin, as far as whole bytes or the first group determine it. */
static void common_prefix(const struct subnet *subnet, char out[SUBNET_TEXT_MAX])
{
    const bool ipv4 = subnet->family == AF_INET;
    const unsigned parts = ipv4 ? (subnet->prefix < 24 ? subnet->prefix / 8 : 3) : subnet->prefix >= 16;
    size_t length = 0;
    subnet_text(subnet, false, out);
    for (unsigned i = 0; i < parts && out[0] != ':'; i++) {
        length += strcspn(out + length, ipv4 ? "." : ":") + 1;
    }
    out[length] = '\0';
}

struct listener_table {
    const char *name, *query, *reason;
};

#define LISTENER_TABLE(table, noun)                                                                                    \
    {                                                                                                                  \
        table,                                                                                                         \
            "SELECT listen_address FROM " table " CROSS JOIN networks ON networks.id = network_id"                     \
            " WHERE listen_address BETWEEN ?1 AND ?1 || '~' AND network_id <> ?2 AND type <> ?3",                      \
            "is used by a " noun " of another network"                                                                 \
    }
static const struct listener_table forward_table = LISTENER_TABLE("networks_forwards", "forward");
static const struct listener_table balancer_table = LISTENER_TABLE("networks_load_balancers", "load balancer");

static int check_foreign_listeners(struct sql *sql, const struct listener_table *table, int64_t network,
                                   const struct subnet *subnet, struct error *err)
{
    char prefix[SUBNET_TEXT_MAX];
    struct subnet listen;
    bool found = false;
    common_prefix(subnet, prefix);
    struct sql_stmt *rows = sql_query(sql, table->query, "sii", prefix, network, (int64_t)NETWORK_OVN);
    while (!found && sql_next(rows)) {
        found = address_parse(sql_text(rows, 0), &listen) == 0 && subnet_contains(subnet, &listen);
    }
    if (sql_done(rows, err) != STATUS_OK) {
        return (int)err->code;
    }
    return found ? refuse("Its address", &listen, table->reason, err) : STATUS_OK;
}

static int check_gateway(struct sql *sql, int64_t network, const struct subnet *gateway, struct error *err)
{
    bool taken = false;
    if (address_has_listener(sql, network, gateway, &taken, err) != STATUS_OK) {
        return (int)err->code;
    }
    return taken ? refuse("The gateway", gateway, "is the listen address of a forward or load balancer", err)
                 : STATUS_OK;
}

int address_check_subnets(struct sql *sql, const struct network_change *change, struct error *err)
{
    for (size_t family = 0; family < FAMILY_COUNT; family++) {
        struct subnet now;
        struct subnet before = {0};
        if (!find_subnet(change->after, family, &now)) {
            continue;
        }
        const bool had = change->before != NULL && find_subnet(change->before, family, &before);
        const bool moves = !had || !is_same(&before, &now);
        const bool grows = change->type != NETWORK_OVN && (!had || !subnet_contains(&before, &now));
        if ((moves && check_gateway(sql, change->id, &now, err) != STATUS_OK) ||
            ((moves || grows) && change->type == NETWORK_BRIDGE &&
             proxy_tenants_check_subnet(sql, had ? &before : NULL, &now, err) != STATUS_OK) ||
            (grows && (check_foreign_listeners(sql, &forward_table, change->id, &now, err) != STATUS_OK ||
                       check_foreign_listeners(sql, &balancer_table, change->id, &now, err) != STATUS_OK))) {
            return error_prefix(err, "Invalid subnet in \"%s\"", family_keys[family].address);
        }
    }
    return STATUS_OK;
}
