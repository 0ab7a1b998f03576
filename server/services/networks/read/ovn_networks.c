/* Loads OVN networks and the options of their NICs; see ovn_networks.h. */
#include "ovn_networks.h"

#include "server/model/networks/ovn_names.h"

#include <stdlib.h>

/* ---- networks ---- */

int ovn_uplink_is_none(struct sql *sql, const char *name, bool *out, struct error *err)
{
    int64_t namesakes = 1;
    if (str_eq(name, OVN_NO_UPLINK) &&
        sql_get_int(sql, &namesakes, err,
                    "SELECT count(*) FROM networks WHERE project_id = ?1 AND name = ?2 AND type <> ?3", "isi",
                    (int64_t)HOST_NETWORKS_PROJECT_ID, name, (int64_t)NETWORK_OVN) != STATUS_OK) {
        return (int)err->code;
    }
    *out = namesakes == 0;
    return STATUS_OK;
}

int ovn_uplink_load(struct sql *sql, const char *name, struct arena *arena, struct ovn_uplink *out, struct error *err)
{
    struct stored_network stored;
    bool none = false;
    const int status = ovn_uplink_is_none(sql, name, &none, err);
    if (status != STATUS_OK || none) {
        *out = (struct ovn_uplink){.name = OVN_NO_UPLINK};
        return status;
    }
    if (network_load(sql, HOST_NETWORKS_PROJECT, name, &stored, arena, err) != STATUS_OK) {
        return error_prefix(err, "Failed to load uplink network \"%s\"", name);
    }
    *out = (struct ovn_uplink){.id = stored.row.id,
                               .type = stored.row.type_id,
                               .name = stored.row.name,
                               .config = stored.config,
                               .routed = str_eq(network_setting(&stored.config, "ovn.ingress_mode"), "routed")};
    for (size_t family = 0; family < FAMILY_COUNT; family++) {
        uplink_gateway(network_options(&stored.config), stored.config.count, family, &out->gateway[family]);
    }
    return STATUS_OK;
}

static void parse_router(struct ovn_network *network, const char *identity, struct arena *arena)
{
    network->hwaddr = settings_get(&network->config, "bridge.hwaddr");
    if (network->hwaddr == NULL) {
        char *derived = arena_alloc(arena, sizeof "00:00:00:00:00:00");
        ovn_router_hwaddr(identity, network->id, derived);
        network->hwaddr = derived;
    }
    for (size_t family = 0; family < FAMILY_COUNT; family++) {
        const char *internal = settings_get(&network->config, family_keys[family].address);
        const char *external = settings_get(&network->config, family_keys[family].router_address);
        struct subnet address;
        if (internal != NULL && subnet_parse(internal, &address) == 0) {
            network->internal[family] = address;
        }
        if (external != NULL && address_parse(external, &address) == 0) {
            network->external[family] = address;
            network->external[family].prefix = network->uplink.gateway[family].prefix;
        }
    }
}

static int load_details(struct sql *sql, struct ovn_network *networks, size_t count, struct arena *arena,
                        struct error *err)
{
    char *identity = NULL;
    int status = count > 0 ? sql_get_text(sql, &identity, err, "SELECT uuid FROM ovn_identity", "") : STATUS_OK;
    for (size_t i = 0; i < count && status == STATUS_OK; i++) {
        struct ovn_network *network = &networks[i];
        status = phased_load_config(sql, &network_kind, network->id, 0, &network->config, arena, err);
        if (status != STATUS_OK) {
            break;
        }
        if (i > 0 && str_eq(networks[i - 1].uplink.name, network->uplink.name)) {
            network->uplink = networks[i - 1].uplink;
        } else {
            status = ovn_uplink_load(sql, network->uplink.name, arena, &network->uplink, err);
        }
        parse_router(network, identity, arena);
    }
    free(identity);
    return status;
}

#define SELECT_NETWORKS(condition)                                                                                     \
    "SELECT n.id, n.project_id, n.name, p.name, c.value FROM networks AS n"                                            \
    " CROSS JOIN networks_config AS c ON c.network_id = n.id AND c.node_id IS NULL AND c.key = 'network'"              \
    " JOIN projects AS p ON p.id = n.project_id WHERE n.type = ?1 " condition " ORDER BY n.id"

static int read_networks(struct sql *sql, struct sql_stmt *rows, struct arena *arena, struct ovn_network **out,
                         size_t *count, struct error *err)
{
    *out = NULL;
    *count = 0;
    while (sql_next(rows)) {
        *out = arena_grow(arena, *out, *count, sizeof **out);
        (*out)[(*count)++] = (struct ovn_network){.id = sql_int(rows, 0),
                                                  .project_id = sql_int(rows, 1),
                                                  .name = arena_strdup(arena, sql_text(rows, 2)),
                                                  .project = arena_strdup(arena, sql_text(rows, 3)),
                                                  .uplink.name = arena_strdup(arena, sql_text(rows, 4))};
    }
    if (sql_done(rows, err) != STATUS_OK) {
        return (int)err->code;
    }
    return load_details(sql, *out, *count, arena, err);
}

int ovn_networks_on_uplink(struct sql *sql, const char *uplink, struct arena *arena, struct ovn_network **out,
                           size_t *count, struct error *err)
{
    struct sql_stmt *rows = sql_query(sql, SELECT_NETWORKS("AND c.value = ?2"), "is", (int64_t)NETWORK_OVN, uplink);
    return read_networks(sql, rows, arena, out, count, err);
}

int ovn_network_load(struct sql *sql, int64_t id, struct arena *arena, struct ovn_network *out, struct error *err)
{
    struct ovn_network *found = NULL;
    size_t count = 0;
    *out = (struct ovn_network){0};
    struct sql_stmt *rows = sql_query(sql, SELECT_NETWORKS("AND n.id = ?2"), "ii", (int64_t)NETWORK_OVN, id);
    if (read_networks(sql, rows, arena, &found, &count, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (count != 1) {
        return error_because(err, CAUSE_NO_NETWORK, STATUS_NOT_FOUND, "Network not found");
    }
    *out = *found;
    return STATUS_OK;
}

/* ---- routers ---- */

/* The keys arrive in order, so a NAT flag follows its subnet. */
static void read_router_key(struct ovn_router *router, const char *key, const char *value, struct arena *arena)
{
    if (str_eq(key, "bridge.hwaddr")) {
        router->hwaddr = arena_strdup(arena, value);
    }
    for (size_t family = 0; family < FAMILY_COUNT; family++) {
        const struct family_keys *keys = &family_keys[family];
        struct subnet parsed;
        bool has_nat = false;
        if (str_eq(key, keys->address) && subnet_parse(value, &parsed) == 0) {
            router->subnet[family] = parsed;
        } else if (str_eq(key, keys->nat) && parse_bool(value, &has_nat) == 0 && has_nat) {
            router->subnet[family] = (struct subnet){0};
        } else if (str_eq(key, keys->nat_address) && address_parse(value, &parsed) == 0) {
            router->nat_address[family] = parsed;
        } else if (str_eq(key, keys->router_address) && address_parse(value, &parsed) == 0) {
            router->address[family] = parsed;
        }
    }
}

int ovn_routers_on_uplink(struct sql *sql, const char *uplink, struct arena *arena, struct ovn_router **out,
                          size_t *count, struct error *err)
{
    *out = NULL;
    *count = 0;
    struct sql_stmt *rows =
        sql_query(sql,
                  "SELECT network_id, key, value FROM networks_config WHERE node_id IS NULL AND network_id IN"
                  " (SELECT network_id FROM networks_config WHERE key = 'network' AND value = ?1)"
                  " ORDER BY network_id, key",
                  "s", uplink);
    while (sql_next(rows)) {
        if (*count == 0 || (*out)[*count - 1].network != sql_int(rows, 0)) {
            *out = arena_grow(arena, *out, *count, sizeof **out);
            (*out)[(*count)++] = (struct ovn_router){.network = sql_int(rows, 0)};
        }
        read_router_key(&(*out)[*count - 1], sql_text(rows, 1), sql_text(rows, 2), arena);
    }
    return sql_done(rows, err);
}

/* ---- NICs ---- */

const char *ovn_nic_options_write(const struct settings *options, struct arena *arena)
{
    struct buf text = {0};
    buf_puts(&text, "{");
    for (size_t i = 0; i < options->count; i++) {
        const char *key = options->items[i].key;
        if (str_prefix(key, "ipv4.routes") || str_prefix(key, "ipv6.routes") || str_prefix(key, "security.acls")) {
            buf_puts(&text, text.len > 1 ? "," : "");
            buf_json_string(&text, key);
            buf_puts(&text, ":");
            buf_json_string(&text, options->items[i].value);
        }
    }
    buf_puts(&text, "}");
    const char *column = arena_strdup(arena, text.data);
    buf_free(&text);
    return column;
}

struct settings ovn_nic_options_read(const char *column, struct arena *arena)
{
    struct settings options = {0};
    const char *key = NULL;
    json_t *value = NULL;
    json_t *object = json_loads(column, 0, NULL);
    json_object_foreach(object, key, value)
    {
        settings_set(&options, key, json_string_value(value), arena);
    }
    json_decref(object);
    return options;
}
