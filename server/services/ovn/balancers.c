/* Forwards and load balancers. Both become rows of Load_Balancer, one for each protocol, with one VIP for each listen
 * port. They are attached to the router for traffic from outside, and to the inner switch for traffic from NICs. */
#include "network.h"

#include "proto/core/json_text.h"
#include "server/lib/ovsdb/ovsdb_values.h"
#include "server/model/networks/acl_rules.h"
#include "server/model/networks/balancer_rules.h"
#include "server/model/networks/named_targets.h"
#include "server/model/networks/port_lists.h"
#include "withdrawals.h"
#include <stdcountof.h>

struct listener {
    const struct logical_network *network;
    struct subnet address;
    const json_t *config;
    json_t *backends;     /* name -> backend */
    json_t *vips;         /* protocol -> {VIP: targets} */
    json_t *draining;     /* VIP -> the TCP targets that are draining */
    json_t *targets;      /* the addresses of all targets, as keys */
    struct buf withdrawn; /* the value of OVN_OPTION_WITHDRAWN */
};

/* An address as it is written before a port. */
static const char *host_text(const struct logical_network *network, const struct subnet *address)
{
    const char *text = ovn_address_text(network, address);
    return ovn_family_of(address) == FAMILY_IPV6 ? arena_printf(network->arena, "[%s]", text) : text;
}

static int parse_target(const struct listener *listener, const char *text, struct subnet *out, struct error *err)
{
    if (packet_address_parse(text, out) != 0 || out->family != listener->address.family) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "Invalid target address \"%.64s\"", text);
    }
    return STATUS_OK;
}

/* ---- VIPs ---- */

struct target {
    const char *host, *ports;
    struct port_walk walk;
    json_int_t rank; /* its enum ovn_backend_state */
};

/* `source` has the fields target_address and target_port. */
static int read_target(struct listener *listener, const json_t *source, struct target *out, struct error *err)
{
    struct subnet address;
    if (parse_target(listener, json_text(source, "target_address"), &address, err) != STATUS_OK) {
        return (int)err->code;
    }
    *out = (struct target){.host = host_text(listener->network, &address), .ports = json_text(source, "target_port")};
    out->walk = port_walk_begin(out->ports);
    const char *text = ovn_address_text(listener->network, &address);
    out->rank = json_integer_value(json_object_get(listener->network->withdrawn, text));
    if (out->rank != OVN_BACKEND_IN_USE && json_object_get(listener->targets, out->host) == NULL) {
        buf_printf(&listener->withdrawn, "%s%s=%d", listener->withdrawn.len > 0 ? "," : "", text, (int)out->rank);
    }
    json_object_set_new(listener->targets, out->host, json_true());
    return STATUS_OK;
}

/* Returns the target port for the next listen port. A target lists either one port for all listen ports or one port
 * for each. If it lists none, the listen port is used. */
static int64_t next_target_port(struct target *target, int64_t listen_port)
{
    int64_t port = port_walk_next(&target->walk);
    if (port < 0) {
        target->walk = port_walk_begin(target->ports);
        port = port_walk_next(&target->walk);
    }
    return port >= 0 ? port : listen_port;
}

/* Keeps the targets with the lowest rank, so a port has some even if all are withdrawn. Returns their number. */
static size_t keep_best(struct target *targets, size_t count)
{
    size_t kept = 0;
    for (size_t i = 0; i < count; i++) {
        if (kept > 0 && targets[i].rank < targets[0].rank) {
            kept = 0;
        }
        if (kept == 0 || targets[i].rank == targets[0].rank) {
            targets[kept++] = targets[i];
        }
    }
    return kept;
}

static void add_vips(const struct listener *listener, json_t *vips, const char *host, const char *ports,
                     struct target *targets, size_t count)
{
    struct port_walk walk = port_walk_begin(ports);
    for (int64_t port; count > 0 && (port = port_walk_next(&walk)) >= 0;) {
        struct buf list = {0};
        for (size_t i = 0; i < count; i++) {
            buf_printf(&list, "%s%s:%" PRId64, i > 0 ? "," : "", targets[i].host, next_target_port(&targets[i], port));
        }
        if (port != 0) { /* OVN would take it for all ports. */
            json_object_set_new(vips, arena_printf(listener->network->arena, "%s:%" PRId64, host, port),
                                json_string(list.data));
        }
        buf_free(&list);
    }
}

/* The router translates only the replies of targets that some VIP lists. A VIP with a loopback address, which gets no
 * new connections, keeps the open ones of draining targets working. */
static void add_draining(struct listener *listener, const char *ports, const struct target *targets, size_t count)
{
    struct target *draining = arena_alloc(listener->network->arena, (count + 1) * sizeof *draining);
    size_t found = 0;
    for (size_t i = 0; i < count; i++) {
        if (targets[i].rank == OVN_BACKEND_DRAINING) {
            draining[found++] = targets[i];
        }
    }
    const char *host = ovn_family_of(&listener->address) == FAMILY_IPV6 ? "[::1]" : "127.0.0.1";
    add_vips(listener, listener->draining, host, ports, draining, found);
}

static int add_ports(struct listener *listener, const json_t *specification, struct error *err)
{
    json_t *vips = json_object_get(listener->vips, json_text(specification, "protocol"));
    if (vips == NULL) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "Invalid protocol \"%.16s\"",
                         json_text(specification, "protocol"));
    }
    /* A port of a forward is its own target. */
    const json_t *names = json_object_get(specification, "target_backend");
    size_t count = names != NULL ? json_array_size(names) : 1;
    struct target *targets = arena_alloc(listener->network->arena, (count + 1) * sizeof *targets);
    for (size_t i = 0; i < count; i++) {
        const char *name = json_string_value(json_array_get(names, i));
        const json_t *source = name != NULL ? json_object_get(listener->backends, name) : specification;
        if (read_target(listener, source, &targets[i], err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    const char *ports = json_text(specification, "listen_port");
    if (str_eq(json_text(specification, "protocol"), "tcp")) {
        add_draining(listener, ports, targets, count);
    }
    add_vips(listener, vips, host_text(listener->network, &listener->address), ports, targets,
             keep_best(targets, count));
    return STATUS_OK;
}

/* ---- health checks ---- */

static const char *setting(const struct listener *listener, const char *key)
{
    const char *value = json_text(listener->config, key);
    return *value != '\0' ? value : key_find(&balancer_keys, NULL, key)->fallback;
}

/* OVN probes a target through its switch port, and takes a target without one for healthy. */
static void add_probes(const struct listener *listener, json_t *mappings)
{
    const struct logical_network *network = listener->network;
    const size_t family = ovn_family_of(&listener->address);
    for (size_t i = 0; i < network->port_count && network->inner[family].family != 0; i++) {
        const struct logical_port *port = &network->ports[i];
        const char *host = port->addresses[family].family != 0 ? host_text(network, &port->addresses[family]) : "";
        if (json_object_get(listener->targets, host) != NULL) {
            const struct subnet source = ovn_probe_source(&network->inner[family]);
            ovsdb_map_add(
                mappings, host,
                arena_printf(network->arena, "%s:%s", ovn_port_name(network, port), host_text(network, &source)));
        }
    }
}

static void want_health_check(const struct listener *listener, struct ovn_rows *rows, const char *balancer,
                              const char *vip)
{
    static const char *const keys[] = {"healthcheck.interval", "healthcheck.timeout", "healthcheck.failure_count",
                                       "healthcheck.success_count"};
    json_t *options = ovsdb_map();
    for (size_t i = 0; i < countof(keys); i++) {
        ovsdb_map_add(options, strchr(keys[i], '.') + 1, setting(listener, keys[i]));
    }
    const char *key = arena_printf(listener->network->arena, "%s %s", balancer, vip);
    ovn_rows_add(rows, OVN_HEALTH_CHECK, key, json_pack("{s:s,s:o}", "vip", vip, "options", options));
    ovn_rows_link(rows, OVN_BALANCER, balancer, "health_check", key);
}

/* ---- rows ---- */

/* `protocol` is NULL for the default target of a forward. */
static void want_row(const struct listener *listener, struct ovn_rows *rows, const char *protocol, json_t *vips)
{
    const struct logical_network *network = listener->network;
    const char *key = arena_printf(network->arena, "%s-%s", ovn_address_text(network, &listener->address),
                                   protocol != NULL ? protocol : "all");
    const bool checked = ovn_is_true(setting(listener, "healthcheck"));
    json_t *map = ovsdb_map();
    const char *vip = NULL;
    json_t *targets = NULL;
    json_object_foreach(vips, vip, targets)
    {
        ovsdb_map_add(map, vip, json_string_value(targets));
        if (checked) {
            want_health_check(listener, rows, key, vip);
        }
    }
    json_t *mappings = ovsdb_map();
    if (checked) {
        add_probes(listener, mappings);
    }
    if (ovsdb_map_size(mappings) > 0) {
        ovn_want_probe_acl(network, rows, ovn_family_of(&listener->address));
    }
    json_t *options = ovsdb_map();
    ovsdb_map_add(options, "neighbor_responder", "all"); /* Listen addresses lie outside the uplink's subnet. */
    if (!str_eq(protocol, "tcp")) { /* A UDP flow that keeps sending would never leave a former target. */
        ovsdb_map_add(options, "ct_flush", "true");
    }
    if (listener->withdrawn.len > 0) {
        ovsdb_map_add(options, OVN_OPTION_WITHDRAWN, listener->withdrawn.data);
    }
    ovn_rows_add(rows, OVN_BALANCER, key,
                 json_pack("{s:s,s:o,s:o,s:o,s:o}", "name",
                           arena_printf(network->arena, "%s-lb-%s", network->prefix, key), "protocol",
                           protocol != NULL ? json_string(protocol) : ovsdb_set(), "vips", map, "ip_port_mappings",
                           mappings, "options", options));
    ovn_rows_link(rows, OVN_ROUTER, OVN_KEY_ROUTER, "load_balancer", key);
    ovn_rows_link(rows, OVN_SWITCH, OVN_KEY_INNER, "load_balancer", key);
}

/* A row of its own, because the router must not answer neighbour requests for its address. */
static void want_draining_row(const struct listener *listener, struct ovn_rows *rows)
{
    const struct logical_network *network = listener->network;
    const char *key = arena_printf(network->arena, "%s-draining", ovn_address_text(network, &listener->address));
    json_t *map = ovsdb_map(), *targets = NULL;
    const char *vip = NULL;
    json_object_foreach(listener->draining, vip, targets)
    {
        ovsdb_map_add(map, vip, json_string_value(targets));
    }
    ovn_rows_add(rows, OVN_BALANCER, key,
                 json_pack("{s:s,s:s,s:o,s:o,s:o}", "name",
                           arena_printf(network->arena, "%s-lb-%s", network->prefix, key), "protocol", "tcp", "vips",
                           map, "ip_port_mappings", ovsdb_map(), "options", ovsdb_map()));
    ovn_rows_link(rows, OVN_ROUTER, OVN_KEY_ROUTER, "load_balancer", key);
}

static int want_default_target(const struct listener *listener, struct ovn_rows *rows, struct error *err)
{
    const char *text = json_text(listener->config, "target_address");
    struct subnet target;
    if (*text == '\0') {
        return STATUS_OK;
    }
    if (parse_target(listener, text, &target, err) != STATUS_OK) {
        return (int)err->code;
    }
    json_t *vips = json_pack("{s:s}", ovn_address_text(listener->network, &listener->address),
                             ovn_address_text(listener->network, &target));
    want_row(listener, rows, NULL, vips);
    json_decref(vips);
    return STATUS_OK;
}

static int want_listener(struct listener *listener, const json_t *content, struct ovn_rows *rows, struct error *err)
{
    const json_t *backends = json_object_get(content, "backends");
    for (size_t i = 0; i < json_array_size(backends); i++) {
        json_object_set(listener->backends, json_text(json_array_get(backends, i), "name"),
                        json_array_get(backends, i));
    }
    const json_t *ports = json_object_get(content, "ports");
    for (size_t i = 0; i < json_array_size(ports); i++) {
        if (add_ports(listener, json_array_get(ports, i), err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    const char *protocol = NULL;
    json_t *vips = NULL;
    json_object_foreach(listener->vips, protocol, vips)
    {
        if (json_object_size(vips) > 0) {
            want_row(listener, rows, protocol, vips);
        }
    }
    if (json_object_size(listener->draining) > 0) {
        want_draining_row(listener, rows);
    }
    return want_default_target(listener, rows, err);
}

int ovn_want_balancers(const struct logical_network *network, struct ovn_rows *rows, struct error *err)
{
    for (size_t i = 0; i < network->listener_count; i++) {
        const struct ovn_listener *stored = &network->listeners[i];
        json_t *content = json_loads(stored->content, 0, NULL);
        targets_resolve(content);
        struct listener listener = {.network = network,
                                    .config = json_object_get(content, "config"),
                                    .backends = json_object(),
                                    .vips = json_pack("{s:{},s:{}}", "tcp", "udp"),
                                    .draining = json_object(),
                                    .targets = json_object()};
        const int status = content != NULL && packet_address_parse(stored->address, &listener.address) == 0
                               ? want_listener(&listener, content, rows, err)
                               : error_set(err, STATUS_DATA_LOSS, "Its stored form is not valid");
        json_decref(listener.backends);
        json_decref(listener.vips);
        json_decref(listener.draining);
        json_decref(listener.targets);
        buf_free(&listener.withdrawn);
        json_decref(content);
        if (status != STATUS_OK) {
            return error_prefix(err, "%s \"%s\"", stored->is_balancer ? "Load balancer" : "Forward", stored->address);
        }
    }
    return STATUS_OK;
}
