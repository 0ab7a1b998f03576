/* Reads OVN networks from the cluster database; see network.h. */
#include "network.h"

#include "server/agent/network/ip_addresses.h"
#include "server/core/base/daemon.h"
#include "server/model/networks/acl_rules.h"
#include "server/model/syntax.h"

int ovn_usage_load(struct sql *sql, struct ovn_usage *out, struct error *err)
{
    *out = (struct ovn_usage){0};
    struct sql_stmt *row = sql_query(sql,
                                     "SELECT uuid, EXISTS (SELECT 1 FROM networks WHERE type = ?1),"
                                     " EXISTS (SELECT 1 FROM nodes_ovn) FROM ovn_identity",
                                     "i", (int64_t)NETWORK_OVN);
    if (sql_next(row)) {
        snprintf(out->cluster, sizeof out->cluster, "%s", sql_text(row, 0));
        out->has_networks = sql_int(row, 1) != 0;
        out->recorded = sql_int(row, 2) != 0;
    }
    return sql_done(row, err);
}

int ovn_gateways_load(struct sql *sql, struct arena *arena, struct ovn_gateway **out, size_t *count, struct error *err)
{
    *out = NULL;
    *count = 0;
    struct sql_stmt *rows = sql_query(sql,
                                      "SELECT id, chassis, nodes.state = ?1 AND nodes_ovn.state = ?2"
                                      " FROM nodes JOIN nodes_ovn ON node_id = id"
                                      " WHERE chassis <> '' AND " OVN_IS_CANDIDATE " ORDER BY id",
                                      "ii", (int64_t)MEMBER_CREATED, (int64_t)CHASSIS_CONNECTED);
    while (sql_next(rows)) {
        *out = arena_grow(arena, *out, *count, sizeof **out);
        (*out)[(*count)++] = (struct ovn_gateway){.member = (uint64_t)sql_int(rows, 0),
                                                  .chassis = arena_strdup(arena, sql_text(rows, 1)),
                                                  .preferred = sql_int(rows, 2) != 0};
    }
    return sql_done(rows, err);
}

static int load_config(struct sql *sql, int64_t network, struct settings *out, struct arena *arena, struct error *err)
{
    struct sql_stmt *rows = sql_query(
        sql, "SELECT key, value FROM networks_config WHERE network_id = ?1 AND node_id IS NULL", "i", network);
    while (sql_next(rows)) {
        settings_set(out, sql_text(rows, 0), sql_text(rows, 1), arena);
    }
    return sql_done(rows, err);
}

/* Loads the row and the configuration. `out` has its arena and cluster already. */
static int load_head(struct sql *sql, int64_t id, struct logical_network *out, struct error *err)
{
    struct sql_stmt *row = sql_query(
        sql,
        "SELECT name, project_id, (SELECT u.id FROM networks_config AS c, projects AS p, networks AS u"
        " WHERE c.network_id = ?1 AND c.node_id IS NULL AND c.key = 'network' AND p.name = 'default'"
        " AND u.project_id = p.id AND u.name = c.value AND u.type <> ?2) FROM networks WHERE id = ?1 AND type = ?2",
        "ii", id, (int64_t)NETWORK_OVN);
    if (sql_next(row)) {
        out->id = id;
        out->name = arena_strdup(out->arena, sql_text(row, 0));
        out->project = sql_int(row, 1);
        out->uplink = sql_int(row, 2);
    }
    if (sql_done(row, err) != STATUS_OK || load_config(sql, id, &out->config, out->arena, err) != STATUS_OK ||
        load_config(sql, out->uplink, &out->uplink_config, out->arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    logical_network_complete(out);
    return STATUS_OK;
}

/* ---- NICs ---- */

#define SELECT_PORTS                                                                                                   \
    "SELECT id, name, hwaddr, ipv4, ipv6, fixed_ipv4 = 'none', fixed_ipv6 = 'none', options FROM networks_addresses"   \
    " WHERE network_id = ?1 AND granted AND instance_id IS NOT NULL"

static void parse_options(const char *text, struct settings *out, struct arena *arena)
{
    json_t *options = json_loads(text, 0, NULL);
    const char *key = NULL;
    json_t *value = NULL;
    json_object_foreach(options, key, value)
    {
        settings_set(out, key, json_string_value(value), arena);
    }
    json_decref(options);
}

static int add_ports(struct sql_stmt *rows, struct logical_network *network, struct error *err)
{
    struct arena *arena = network->arena;
    while (sql_next(rows)) {
        struct logical_port port = {.id = sql_int(rows, 0),
                                    .instance = arena_strdup(arena, sql_text(rows, 1)),
                                    .hwaddr = arena_strdup(arena, sql_text(rows, 2)),
                                    .disabled = {sql_int(rows, 5) != 0, sql_int(rows, 6) != 0}};
        char ipv4[SUBNET_TEXT_MAX] = "";
        if (!sql_null(rows, 3)) {
            ipv4_text((uint32_t)sql_int(rows, 3), ipv4);
        }
        const char *const texts[] = {ipv4, sql_text(rows, 4)};
        for (size_t family = 0; family < FAMILY_COUNT; family++) {
            if (address_parse(texts[family], &port.addresses[family]) != 0) {
                port.addresses[family] = (struct subnet){0};
            }
        }
        parse_options(sql_text(rows, 7), &port.options, arena);
        network->ports = arena_grow(arena, network->ports, network->port_count, sizeof port);
        network->ports[network->port_count++] = port;
    }
    return sql_done(rows, err);
}

static int load_ports(struct sql *sql, const struct ovn_scope *scope, struct logical_network *network,
                      struct error *err)
{
    if (scope->nic_count == 0) {
        return add_ports(sql_query(sql, SELECT_PORTS, "i", network->id), network, err);
    }
    for (size_t i = 0; i < scope->nic_count; i++) {
        if (add_ports(sql_query(sql, SELECT_PORTS " AND id = ?2", "ii", network->id, scope->nics[i]), network, err) !=
            STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

/* ---- ACLs ---- */

static int load_acl_names(struct sql *sql, struct logical_network *network, struct error *err)
{
    struct sql_stmt *rows =
        sql_query(sql, "SELECT id, name FROM networks_acls WHERE project_id = ?1 ORDER BY name", "i", network->project);
    while (sql_next(rows)) {
        network->acls = arena_grow(network->arena, network->acls, network->acl_count, sizeof *network->acls);
        network->acls[network->acl_count++] =
            (struct ovn_acl){.id = sql_int(rows, 0), .name = arena_strdup(network->arena, sql_text(rows, 1))};
    }
    return sql_done(rows, err);
}

static int load_acl_contents(struct sql *sql, struct logical_network *network, const struct settings *user,
                             struct error *err)
{
    char name[ACL_ITEM_BYTES];
    for (const char *at = settings_get(user, "security.acls"); config__next_item(&at, name, sizeof name);) {
        struct ovn_acl *acl = ovn_find_acl(network, name);
        if (acl == NULL || acl->content != NULL) {
            continue;
        }
        struct sql_stmt *row = sql_query(sql, "SELECT content FROM networks_acls WHERE id = ?1", "i", acl->id);
        acl->content = arena_strdup(network->arena, sql_next(row) ? sql_text(row, 0) : "");
        if (sql_done(row, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

/* ---- forwards, load balancers and peers ---- */

static int add_listeners(struct sql_stmt *rows, bool are_balancers, struct logical_network *network, struct error *err)
{
    struct arena *arena = network->arena;
    while (sql_next(rows)) {
        network->listeners = arena_grow(arena, network->listeners, network->listener_count, sizeof *network->listeners);
        network->listeners[network->listener_count++] =
            (struct ovn_listener){.address = arena_strdup(arena, sql_text(rows, 0)),
                                  .content = arena_strdup(arena, sql_text(rows, 1)),
                                  .is_balancer = are_balancers};
    }
    return sql_done(rows, err);
}

static int load_peers(struct sql *sql, struct logical_network *network, struct error *err)
{
    struct arena *arena = network->arena;
    int64_t *targets = NULL;
    size_t count = 0;
    struct sql_stmt *rows = sql_query(sql,
                                      "SELECT a.name, b.network_id FROM networks_peers AS a JOIN networks_peers AS b"
                                      " ON b.network_id = a.target_network_id AND b.target_network_id = a.network_id"
                                      " WHERE a.network_id = ?1",
                                      "i", network->id);
    for (; sql_next(rows); count++) {
        network->peers = arena_grow(arena, network->peers, count, sizeof *network->peers);
        network->peers[count].name = arena_strdup(arena, sql_text(rows, 0));
        targets = arena_grow(arena, targets, count, sizeof *targets);
        targets[count] = sql_int(rows, 1);
    }
    if (sql_done(rows, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (; network->peer_count < count; network->peer_count++) {
        const int64_t id = targets[network->peer_count];
        struct logical_network *target = arena_alloc(arena, sizeof *target);
        *target = (struct logical_network){.arena = arena, .cluster = network->cluster};
        network->peers[network->peer_count].target = target;
        if (load_head(sql, id, target, err) != STATUS_OK ||
            add_ports(sql_query(sql, SELECT_PORTS " AND options LIKE '%.routes%'", "i", id), target, err) !=
                STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

static int load_rest(struct sql *sql, struct logical_network *network, struct error *err)
{
    if (load_acl_contents(sql, network, &network->config, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < network->port_count; i++) {
        if (load_acl_contents(sql, network, &network->ports[i].options, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    if (ovn_gateways_load(sql, network->arena, &network->gateways, &network->gateway_count, err) != STATUS_OK ||
        add_listeners(sql_query(sql, "SELECT listen_address, content FROM networks_forwards WHERE network_id = ?1", "i",
                                network->id),
                      false, network, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (add_listeners(sql_query(sql,
                                "SELECT listen_address, content FROM networks_load_balancers WHERE network_id = ?1",
                                "i", network->id),
                      true, network, err) != STATUS_OK) {
        return (int)err->code;
    }
    return load_peers(sql, network, err);
}

int logical_network_load(struct sql *sql, const struct ovn_scope *scope, struct arena *arena,
                         struct logical_network *out, bool *too_narrow, struct error *err)
{
    *out = (struct logical_network){.arena = arena, .cluster = scope->cluster};
    *too_narrow = false;
    if (load_head(sql, scope->network, out, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (out->id == 0) {
        *too_narrow = scope->nic_count > 0;
        return STATUS_OK;
    }
    if (load_ports(sql, scope, out, err) != STATUS_OK || load_acl_names(sql, out, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (scope->nic_count == 0) {
        return load_rest(sql, out, err);
    }
    int64_t health_checks = 0; /* They name the ports of their targets. */
    const int status = sql_get_int(sql, &health_checks, err,
                                   "SELECT count(*) FROM networks_load_balancers WHERE network_id = ?1"
                                   " AND content LIKE '%\"healthcheck\"%'",
                                   "i", out->id);
    *too_narrow = health_checks > 0;
    return status;
}
