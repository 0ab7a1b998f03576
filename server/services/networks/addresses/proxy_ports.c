/* See proxy_ports.h. */
#include "proxy_ports.h"

#include "listener_addresses.h"
#include "proto/core/cleanup.h"
#include "proto/core/hint.h"
#include "server/model/devices/proxy_rules.h"
#include "server/model/networks/port_lists.h"
#include "server/services/networks/delivery/overlay.h"
#include "server/services/networks/delivery/rules.h"

#include <stdcountof.h>
#include <stdio.h>
#include <string.h>

/* ---- sets of ports ---- */

enum { WORD_BITS = 64, PROTOCOL_COUNT = PROXY_UDP + 1 };

/* The ports of one address. */
struct port_set {
    uint64_t bits[PROTOCOL_COUNT][PROXY_PORT_WORDS];
};

static void mark_ports(struct port_set *set, enum proxy_protocol protocol, const char *list, bool present)
{
    struct port_walk walk = port_walk_begin(list);
    for (int64_t port = port_walk_next(&walk); port >= 0; port = port_walk_next(&walk)) {
        uint64_t *word = &set->bits[protocol][port / WORD_BITS];
        const uint64_t bit = UINT64_C(1) << (port % WORD_BITS);
        *word = present ? *word | bit : *word & ~bit;
    }
}

/* The first port of the list that the set has, or -1. */
static int64_t find_port(const struct port_set *set, enum proxy_protocol protocol, const char *list)
{
    struct port_walk walk = port_walk_begin(list);
    int64_t port = port_walk_next(&walk);
    while (port >= 0 && (set->bits[protocol][port / WORD_BITS] >> (port % WORD_BITS) & 1U) == 0) {
        port = port_walk_next(&walk);
    }
    return port;
}

void proxy_ports_collect(struct proxy_ports *out, const struct proxy_address *address,
                         const struct proxy_address *except)
{
    struct port_set ports = {0};
    mark_ports(&ports, address->protocol, address->ports, true);
    if (except != NULL) {
        mark_ports(&ports, except->protocol, except->ports, false);
    }
    out->protocol = address->protocol;
    memcpy(out->bits, ports.bits[address->protocol], sizeof out->bits);
}

int64_t proxy_ports_find_shared(const struct proxy_ports *a, const struct proxy_ports *b)
{
    for (int64_t i = 0; a->protocol == b->protocol && i < PROXY_PORT_WORDS; i++) {
        const uint64_t shared = a->bits[i] & b->bits[i];
        if (shared != 0) {
            return (i * WORD_BITS) + __builtin_ctzll(shared);
        }
    }
    return -1;
}

static enum proxy_protocol protocol_of(const char *name)
{
    return str_eq(name, "udp") ? PROXY_UDP : PROXY_TCP;
}

static void mark_forward(struct port_set *set, const Covey__V1__NetworkForward *forward, bool present)
{
    if (forward_default_target(forward) != NULL) {
        memset(set, present ? 0xff : 0, sizeof *set);
    }
    for (size_t i = 0; i < forward->n_ports; i++) {
        mark_ports(set, protocol_of(forward->ports[i]->protocol), forward->ports[i]->listen_port, present);
    }
}

static void mark_balancer(struct port_set *set, const Covey__V1__NetworkLoadBalancer *balancer, bool present)
{
    for (size_t i = 0; i < balancer->n_ports; i++) {
        mark_ports(set, protocol_of(balancer->ports[i]->protocol), balancer->ports[i]->listen_port, present);
    }
}

int proxy_ports_refuse(const struct proxy_address *listen, int64_t port, const char *user, struct error *err)
{
    return error_set(err, STATUS_INVALID_ARGUMENT, "Listen address \"%s:%s%s%s:%d\" is used by a %s",
                     listen->protocol == PROXY_UDP ? "udp" : "tcp", listen->v6 ? "[" : "", listen->host,
                     listen->v6 ? "]" : "", (int)port, user);
}

/* `member` is as in overlay_list_tunnel_ports(). */
static int check_tunnels(struct sql *sql, const char *address, uint64_t member, const struct port_set *ports,
                         struct error *err)
{
    AUTO(arena_clear) struct arena arena;
    const char *tunnels = NULL;
    arena_init(&arena);
    if (overlay_list_tunnel_ports(sql, address, member, &arena, &tunnels, err) != STATUS_OK) {
        return (int)err->code;
    }
    const int64_t port = find_port(ports, PROXY_UDP, tunnels);
    if (port < 0) {
        return STATUS_OK;
    }
    struct proxy_address listen = {.protocol = PROXY_UDP, .v6 = strchr(address, ':') != NULL};
    snprintf(listen.host, sizeof listen.host, "%s", address);
    proxy_ports_refuse(&listen, port, "tunnel of an overlay", err);
    return error_hint(err, "list only other ports of this address, or the member would be cut off from the overlay");
}

/* The translation of a member's cluster port would take the connections of the other members away from its daemon. */
static int check_members(struct sql *sql, const char *address, const struct port_set *ports, struct error *err)
{
    struct sql_stmt *rows = sql_query(sql, "SELECT 'tcp:' || address, id FROM nodes", "");
    uint64_t member = 0;
    while (sql_next(rows)) {
        struct proxy_address own;
        if (proxy_address_parse(sql_text(rows, 0), &own, ERROR_IGNORED) != STATUS_OK || !str_eq(own.host, address)) {
            continue;
        }
        const int64_t port = find_port(ports, PROXY_TCP, own.ports);
        member = (uint64_t)sql_int(rows, 1);
        if (port >= 0) {
            proxy_ports_refuse(&own, port, "cluster member", err);
            sql_done(rows, ERROR_IGNORED);
            return error_hint(err, "list only other ports of this address, or the member would be cut off");
        }
    }
    if (sql_done(rows, err) != STATUS_OK) {
        return (int)err->code;
    }
    return check_tunnels(sql, address, member, ports, err);
}

/* ---- forwards and load balancers ---- */

#define IS_HOST_PROXY(kind)                                                                                            \
    " c.key = 'listen' AND c.value = ?1 COLLATE NOCASE AND (?2 = 0 OR i.node_id = ?2) AND NOT EXISTS"                  \
    " (SELECT 1 FROM " kind "s_devices_config AS o WHERE o." kind "_device_id = d.id"                                  \
    " AND (o.key = 'bind' AND o.value <> 'host' OR o.key = 'type' AND o.value <> 'proxy'))"

/* The device of a profile is replaced by one of the same name in a later profile, or in the instance. */
static int is_in_effect(struct sql *sql, const char *listen, uint64_t member, int64_t *found, struct error *err)
{
    static const char query[] =
        "SELECT EXISTS (SELECT 1 FROM instances_devices_config AS c"
        " CROSS JOIN instances_devices AS d ON d.id = c.instance_device_id JOIN instances AS i ON i.id = d.instance_id"
        " WHERE" IS_HOST_PROXY(
            "instance") ")"
                        " OR EXISTS (SELECT 1 FROM profiles_devices_config AS c"
                        " CROSS JOIN profiles_devices AS d ON d.id = c.profile_device_id"
                        " JOIN instances_profiles AS p ON p.profile_id = d.profile_id JOIN instances AS i ON i.id = "
                        "p.instance_id"
                        " WHERE NOT EXISTS (SELECT 1 FROM instances_devices WHERE instance_id = i.id AND name = d.name)"
                        " AND NOT EXISTS (SELECT 1 FROM instances_profiles AS later JOIN profiles_devices AS e USING "
                        "(profile_id)"
                        " WHERE later.instance_id = i.id AND later.apply_order > p.apply_order AND e.name = d.name)"
                        " AND" IS_HOST_PROXY("profile") ")";
    return sql_get_int(sql, found, err, query, "si", listen, (int64_t)member);
}

/* Reads every listen address of a proxy from the indexes, because an address has many spellings there. */
static int check_proxies(struct sql *sql, const char *address, const struct port_set *added, uint64_t member,
                         struct error *err)
{
    static const struct port_set none;
    if (memcmp(added, &none, sizeof none) == 0) {
        return STATUS_OK;
    }
    if (check_members(sql, address, added, err) != STATUS_OK) {
        return (int)err->code;
    }
    struct sql_stmt *rows = sql_query(sql,
                                      "SELECT value FROM instances_devices_config WHERE key = 'listen'"
                                      " UNION ALL SELECT value FROM profiles_devices_config WHERE key = 'listen'",
                                      "");
    while (sql_next(rows)) {
        struct proxy_address listen;
        if (proxy_address_parse(sql_text(rows, 0), &listen, ERROR_IGNORED) != STATUS_OK ||
            !str_eq(listen.host, address)) {
            continue;
        }
        const int64_t port = find_port(added, listen.protocol, listen.ports);
        int64_t found = 0;
        if (port >= 0 && (is_in_effect(sql, sql_text(rows, 0), member, &found, err) != STATUS_OK ||
                          (found != 0 && proxy_ports_refuse(&listen, port, "proxy device", err) != STATUS_OK))) {
            sql_done(rows, ERROR_IGNORED);
            return (int)err->code;
        }
    }
    return sql_done(rows, err);
}

int proxy_ports_check_forward(struct sql *sql, uint64_t member, const Covey__V1__NetworkForward *before,
                              const Covey__V1__NetworkForward *after, struct error *err)
{
    struct port_set added = {0};
    mark_forward(&added, after, true);
    if (before != NULL) {
        mark_forward(&added, before, false);
    }
    return check_proxies(sql, after->listen_address, &added, member, err);
}

int proxy_ports_check_balancer(struct sql *sql, const Covey__V1__NetworkLoadBalancer *before,
                               const Covey__V1__NetworkLoadBalancer *after, struct error *err)
{
    struct port_set added = {0};
    mark_balancer(&added, after, true);
    if (before != NULL) {
        mark_balancer(&added, before, false);
    }
    return check_proxies(sql, after->listen_address, &added, 0, err);
}

/* ---- proxy devices ---- */

static bool find_host_address(const struct device_settings *device, struct proxy_address *out)
{
    const char *bind = settings_get(&device->options, "bind");
    const char *listen = settings_get(&device->options, "listen");
    return listen != NULL && str_eq(settings_get(&device->options, "type"), "proxy") &&
           (bind == NULL || str_eq(bind, "host")) && proxy_address_parse(listen, out, ERROR_IGNORED) == STATUS_OK &&
           out->protocol != PROXY_UNIX && !proxy_address_any(out);
}

struct listener_kind {
    const char *name, *table;
    const char *query; /* the content of those on the address ?1 that the member ?2 has */
    const ProtobufCMessageDescriptor *descriptor;
};

static const struct listener_kind listener_kinds[] = {
    {"network forward", "networks_forwards",
     "SELECT content FROM networks_forwards WHERE listen_address = ?1 AND (node_id IS NULL OR node_id = ?2)",
     &covey__v1__network_forward__descriptor},
    {"network load balancer", "networks_load_balancers",
     "SELECT content FROM networks_load_balancers WHERE listen_address = ?1 AND ?2 IS NOT NULL",
     &covey__v1__network_load_balancer__descriptor},
};

static int load_taken(struct sql *sql, const struct listener_kind *kind, const char *address, uint64_t member,
                      struct port_set *out, struct arena *arena, struct error *err)
{
    struct sql_stmt *rows = sql_query(sql, kind->query, "si", address, (int64_t)member);
    while (sql_next(rows)) {
        const ProtobufCMessage *content = rules_read_content(kind->descriptor, sql_text(rows, 0), arena, err);
        if (content == NULL) {
            sql_done(rows, ERROR_IGNORED);
            return (int)err->code;
        }
        if (kind->descriptor == &covey__v1__network_forward__descriptor) {
            mark_forward(out, (const Covey__V1__NetworkForward *)content, true);
        } else {
            mark_balancer(out, (const Covey__V1__NetworkLoadBalancer *)content, true);
        }
    }
    return sql_done(rows, err);
}

static int check_device(struct sql *sql, uint64_t member, const struct device_set *before,
                        const struct proxy_address *listen, struct arena *arena, struct error *err)
{
    for (size_t k = 0; k < countof(listener_kinds); k++) {
        struct port_set taken = {0};
        if (load_taken(sql, &listener_kinds[k], listen->host, member, &taken, arena, err) != STATUS_OK) {
            return (int)err->code;
        }
        for (size_t i = 0; i < before->count; i++) {
            struct proxy_address had;
            if (find_host_address(&before->items[i], &had) && str_eq(had.host, listen->host)) {
                mark_ports(&taken, had.protocol, had.ports, false);
            }
        }
        const int64_t port = find_port(&taken, listen->protocol, listen->ports);
        if (port >= 0) {
            return proxy_ports_refuse(listen, port, listener_kinds[k].name, err);
        }
    }
    return STATUS_OK;
}

/* Without NAT, a proxy cannot open a port on which the daemon listens. */
static int check_nat(struct sql *sql, const struct device_settings *device, const struct proxy_address *listen,
                     struct error *err)
{
    const char *value = settings_get(&device->options, "nat");
    bool nat = false;
    if (value == NULL || parse_bool(value, &nat) != 0 || !nat) {
        return STATUS_OK;
    }
    struct port_set ports = {0};
    mark_ports(&ports, listen->protocol, listen->ports, true);
    return check_members(sql, listen->host, &ports, err);
}

int proxy_ports_check_devices(struct sql *sql, uint64_t member, const struct device_set *before,
                              const struct device_set *after, struct arena *arena, struct error *err)
{
    static const struct device_set no_devices;
    const struct device_set *stored = before != NULL ? before : &no_devices;
    const struct device_set changed = devices_changed(stored, after, arena);
    for (size_t i = 0; i < changed.count; i++) {
        struct proxy_address listen;
        if (find_host_address(&changed.items[i], &listen) &&
            (listener_addresses_check_proxy(sql, after, devices_find(stored, changed.items[i].name), &changed.items[i],
                                            err) != STATUS_OK ||
             check_nat(sql, &changed.items[i], &listen, err) != STATUS_OK ||
             check_device(sql, member, stored, &listen, arena, err) != STATUS_OK)) {
            error_prefix(err, "Invalid devices: Device validation failed for \"%s\"", changed.items[i].name);
            return error_field(err, "devices.%s", changed.items[i].name);
        }
    }
    return STATUS_OK;
}

int proxy_ports_find_on_member(struct sql *sql, uint64_t member, const struct device_set *devices,
                               struct error *conflict, struct arena *arena, struct error *err)
{
    static const struct listener_kind own = {
        "network forward", "networks_forwards",
        "SELECT content FROM networks_forwards WHERE listen_address = ?1 AND node_id = ?2",
        &covey__v1__network_forward__descriptor};
    *conflict = (struct error)ERROR_INIT;
    for (size_t i = 0; i < devices->count && conflict->code == STATUS_OK; i++) {
        struct proxy_address listen;
        if (!find_host_address(&devices->items[i], &listen)) {
            continue;
        }
        struct port_set taken = {0};
        if (load_taken(sql, &own, listen.host, member, &taken, arena, err) != STATUS_OK) {
            return (int)err->code;
        }
        const int64_t port = find_port(&taken, listen.protocol, listen.ports);
        if (port >= 0) {
            proxy_ports_refuse(&listen, port, own.name, conflict);
            error_prefix(conflict, "Device \"%s\"", devices->items[i].name);
        }
    }
    return STATUS_OK;
}
