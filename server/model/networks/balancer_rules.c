/* See balancer_rules.h. The error texts follow those of Incus. */
#include "balancer_rules.h"

#include "acl_rules.h"
#include "failover_rules.h"
#include "port_lists.h"

#include <sys/socket.h>

typedef Covey__V1__NetworkLoadBalancer Balancer;
typedef Covey__V1__NetworkLoadBalancerBackend Backend;
typedef Covey__V1__NetworkLoadBalancerPort Port;

enum { KEY_NAME_BYTES_MAX = 255, HEALTHCHECK_VALUE_MAX = 86400, DRAIN_SECONDS_MAX = 300 };

static const struct value_type boolean = {VALUE_BOOL, "true or false"};
static const struct value_type positive = {VALUE_INTEGER, "a number from 1 to 86400", .min = 1,
                                           .max = HEALTHCHECK_VALUE_MAX};
static const struct value_type drain_seconds = {VALUE_INTEGER, "a number from 0 to 300", .max = DRAIN_SECONDS_MAX};

static const struct config_key rows[] = {
    {"drain.timeout", &drain_seconds, "10", KEY_LIVE,
     "Seconds for which the stop of a backend waits for its open connections."},
    FAILOVER_KEY_ROW,
    {"healthcheck", &boolean, "false", KEY_LIVE, "Probe the backends, and send no traffic to those that fail."},
    {"healthcheck.interval", &positive, "10", KEY_LIVE, "Seconds between two probes."},
    {"healthcheck.timeout", &positive, "30", KEY_LIVE, "Seconds after which a probe has failed."},
    {"healthcheck.failure_count", &positive, "3", KEY_LIVE, "Failed probes after which a backend is offline."},
    {"healthcheck.success_count", &positive, "3", KEY_LIVE, "Successful probes after which a backend is online."},
    USER_KEYS,
};
const struct key_table balancer_keys = {KEY_ROWS(rows), .name_bytes_max = KEY_NAME_BYTES_MAX};

static const Backend *find_backend(const Balancer *balancer, const char *name)
{
    for (size_t i = 0; i < balancer->n_backends; i++) {
        if (str_eq(balancer->backends[i]->name, name)) {
            return balancer->backends[i];
        }
    }
    return NULL;
}

static int check_backend_name(const Balancer *balancer, size_t index, struct error *err)
{
    const char *name = balancer->backends[index]->name;
    if (*name == '\0') {
        return error_set(err, STATUS_INVALID_ARGUMENT, "Name cannot be empty in backend specification %zu", index);
    }
    if (strchr(name, ' ') != NULL || !str_plain(name)) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "Name cannot contain white space in backend specification %zu",
                         index);
    }
    if (strlen(name) > BALANCER_BACKEND_NAME_MAX) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "Name is longer than %d bytes in backend specification %zu",
                         BALANCER_BACKEND_NAME_MAX, index);
    }
    if (find_backend(balancer, name) != balancer->backends[index]) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "Duplicate name \"%s\" in backend specification %zu", name,
                         index);
    }
    return STATUS_OK;
}

static int check_backends(Balancer *balancer, int family, const char *subnet, struct arena *arena, struct error *err)
{
    if (balancer->n_backends > BALANCER_BACKENDS_MAX) {
        return error_invalid(err, "backends", "A load balancer can have at most %d backends", BALANCER_BACKENDS_MAX);
    }
    for (size_t i = 0; i < balancer->n_backends; i++) {
        Backend *backend = balancer->backends[i];
        if (check_backend_name(balancer, i, err) != STATUS_OK) {
            return error_field(err, "backends[%zu].name", i);
        }
        backend->target_port = list_without_blanks(backend->target_port, arena);
        if (forward_target_check(backend->target_address, family, subnet, err) != STATUS_OK ||
            port_list_check("target_port", backend->target_port, true, err) != STATUS_OK) {
            error_prefix(err, "Invalid backend specification %zu", i);
            return error_field(err, "backends[%zu]", i);
        }
    }
    return STATUS_OK;
}

/* What the port specifications checked so far have used. */
struct usage {
    uint8_t tcp[PORT_COUNT_MAX / 8], udp[PORT_COUNT_MAX / 8]; /* a bit for each listen port */
    int64_t ports, mappings;
};

static int claim_ports(const Port *port, size_t index, struct usage *usage, struct error *err)
{
    const int64_t count = port_list_count(port->listen_port);
    usage->ports += count;
    if (usage->ports > OVN_LISTEN_PORTS_MAX) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "A load balancer can have at most %d listen ports",
                         OVN_LISTEN_PORTS_MAX);
    }
    usage->mappings += count * (int64_t)port->n_target_backend;
    if (usage->mappings > BALANCER_MAPPINGS_MAX) {
        return error_set(err, STATUS_INVALID_ARGUMENT,
                         "A load balancer can have at most %d pairs of a listen port and a backend",
                         BALANCER_MAPPINGS_MAX);
    }
    uint8_t *used = str_eq(port->protocol, "tcp") ? usage->tcp : usage->udp;
    struct port_walk walk = port_walk_begin(port->listen_port);
    for (int64_t number; (number = port_walk_next(&walk)) >= 0;) {
        const uint8_t bit = (uint8_t)(1U << (number % 8));
        if ((used[number / 8] & bit) != 0) {
            return error_set(err, STATUS_INVALID_ARGUMENT,
                             "Duplicate listen port %d for protocol \"%s\" in port specification %zu", (int)number,
                             port->protocol, index);
        }
        used[number / 8] |= bit;
    }
    return STATUS_OK;
}

static int check_targets(const Balancer *balancer, const Port *port, size_t index, struct error *err)
{
    if (port->n_target_backend == 0) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "Missing target backend in port specification %zu", index);
    }
    const int64_t listen_count = port_list_count(port->listen_port);
    for (size_t i = 0; i < port->n_target_backend; i++) {
        const Backend *backend = find_backend(balancer, port->target_backend[i]);
        if (backend == NULL) {
            return error_set(err, STATUS_INVALID_ARGUMENT,
                             "Invalid target backend name \"%.64s\" in port specification %zu", port->target_backend[i],
                             index);
        }
        const int64_t target_count = port_list_count(backend->target_port);
        if (target_count > 1 && target_count != listen_count) {
            return error_set(
                err, STATUS_INVALID_ARGUMENT,
                "Mismatch of listen port(s) and target port(s) count for backend \"%s\" in port specification %zu",
                backend->name, index);
        }
    }
    return STATUS_OK;
}

static int check_port(const Balancer *balancer, size_t index, struct usage *usage, struct arena *arena,
                      struct error *err)
{
    Port *port = balancer->ports[index];
    if (!str_eq(port->protocol, "tcp") && !str_eq(port->protocol, "udp")) {
        return error_set(err, STATUS_INVALID_ARGUMENT,
                         "Invalid port protocol in port specification %zu, protocol must be one of: tcp, udp", index);
    }
    port->listen_port = list_without_blanks(port->listen_port, arena);
    if (port_list_check("listen_port", port->listen_port, false, err) != STATUS_OK) {
        return error_prefix(err, "Invalid listen port in port specification %zu", index);
    }
    if (claim_ports(port, index, usage, err) != STATUS_OK) {
        return (int)err->code;
    }
    return check_targets(balancer, port, index, err);
}

int balancer_check(Balancer *balancer, const char *ipv4, const char *ipv6, struct arena *arena, struct error *err)
{
    struct subnet listen;
    if (packet_address_parse(balancer->listen_address, &listen) != 0) {
        return error_invalid(err, "listen_address", "Invalid listen address \"%.64s\"", balancer->listen_address);
    }
    for (size_t i = 0; i < balancer->n_config; i++) {
        if (listener_key_check(&balancer_keys, balancer->config[i]->key, balancer->config[i]->value, err) !=
            STATUS_OK) {
            return (int)err->code;
        }
    }
    if (check_backends(balancer, listen.family, listen.family == AF_INET ? ipv4 : ipv6, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    struct usage *usage = arena_alloc(arena, sizeof *usage);
    for (size_t i = 0; i < balancer->n_ports; i++) {
        if (check_port(balancer, i, usage, arena, err) != STATUS_OK) {
            return error_field(err, "ports[%zu]", i);
        }
    }
    return STATUS_OK;
}

static const char *find_value(const Balancer *balancer, const char *key)
{
    for (size_t i = 0; i < balancer->n_config; i++) {
        if (str_eq(balancer->config[i]->key, key)) {
            return balancer->config[i]->value;
        }
    }
    return NULL;
}

static int64_t find_number(const Balancer *balancer, const char *key)
{
    return key_integer(&balancer_keys, key, find_value(balancer, key));
}

struct balancer_settings balancer_read_settings(const Balancer *balancer)
{
    return (struct balancer_settings){.checks_health =
                                          key_bool(&balancer_keys, "healthcheck", find_value(balancer, "healthcheck")),
                                      .interval_ms = find_number(balancer, "healthcheck.interval") * 1000,
                                      .timeout_ms = find_number(balancer, "healthcheck.timeout") * 1000,
                                      .failure_count = find_number(balancer, "healthcheck.failure_count"),
                                      .success_count = find_number(balancer, "healthcheck.success_count"),
                                      .drain_ms = find_number(balancer, "drain.timeout") * 1000};
}

static void add_endpoints(struct balancer_endpoints *out, const Port *port, const Backend *backend, bool all_ports,
                          struct arena *arena)
{
    struct subnet address;
    char *text = arena_alloc(arena, SUBNET_TEXT_MAX);
    if (packet_address_parse(backend->target_address, &address) == 0) {
        subnet_text(&address, false, text);
    }
    struct port_walk walk = port_walk_begin(str_empty(backend->target_port) ? port->listen_port : backend->target_port);
    for (int64_t number = port_walk_next(&walk); number >= 0; number = all_ports ? port_walk_next(&walk) : -1) {
        out->items = arena_grow(arena, out->items, out->count, sizeof *out->items);
        out->items[out->count++] =
            (struct balancer_endpoint){.listen = port,
                                       .backend = backend,
                                       .address = text,
                                       .port = (int)number,
                                       .key = arena_printf(arena, "%s %s %d", port->protocol, text, (int)number)};
    }
}

struct balancer_endpoints balancer_list_endpoints(const Balancer *balancer, bool all_ports, struct arena *arena)
{
    struct balancer_endpoints out = {0};
    for (size_t i = 0; i < balancer->n_ports; i++) {
        const Port *port = balancer->ports[i];
        for (size_t k = 0; k < port->n_target_backend; k++) {
            const Backend *backend = find_backend(balancer, port->target_backend[k]);
            covey_assert(backend != NULL);
            add_endpoints(&out, port, backend, all_ports, arena);
        }
    }
    return out;
}
