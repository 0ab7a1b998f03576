/* `covey expose`: creates or extends a load balancer with health checks, whose backends are instances. */
#include "client/cli/commands/copies/protect.h"

#include "client/cli/core/call.h"
#include "client/cli/core/remote.h"
#include "proto/core/hint.h"

#include <poll.h>
#include <stdlib.h>
#include <string.h>

#define BALANCERS "NetworkLoadBalancers/"

enum { PORT_MAX = 65535, HEALTH_WAIT_MS = 10000, POLL_MS = 250 };

struct exposed_port {
    const char *protocol, *listen, *target;
};

struct exposure {
    struct cli *cli;
    struct covey_client *client;
    struct arena arena;
    json_t *names; /* of the instances */
    const char *address, *network;
    bool is_overlay;
    const char *member; /* of all instances; "" if they are on several */
    struct exposed_port *ports;
    size_t port_count;
    json_t *balancer;
};

static const char *name_at(const struct exposure *in, size_t index)
{
    return json_string_value(json_array_get(in->names, index));
}

static json_t *address_request(const struct exposure *in)
{
    return json_pack("{s:s, s:s}", "network", in->network, "listen_address", in->address);
}

/* ---- the flags ---- */

static int read_port(const char *text, struct exposed_port *out, struct arena *arena, struct error *err)
{
    char *protocol = arena_strdup(arena, text), *target = strsep(&protocol, "/"), *listen = strsep(&target, ":");
    int64_t outer = 0, inner = 0;
    out->protocol = protocol != NULL ? protocol : "tcp";
    if (parse_i64(listen, 1, PORT_MAX, &outer) != 0 ||
        parse_i64(target != NULL ? target : listen, 1, PORT_MAX, &inner) != 0 ||
        (!str_eq(out->protocol, "tcp") && !str_eq(out->protocol, "udp"))) {
        return error_set(err, STATUS_INVALID_ARGUMENT,
                         "--port must be PORT[:INSTANCE_PORT][/udp], with ports from 1 to 65535, not \"%.64s\"", text);
    }
    out->listen = arena_printf(arena, "%d", (int)outer);
    out->target = arena_printf(arena, "%d", (int)inner);
    return STATUS_OK;
}

static int read_flags(struct exposure *in, struct error *err)
{
    const char *values[CLI_FLAGS_MAX];
    in->address = cli_flag(in->cli, "expose-address");
    in->network = cli_flag(in->cli, "expose-network");
    in->port_count = cli_flag_list(in->cli, "expose-port", values, CLI_FLAGS_MAX);
    if (str_empty(in->address) || in->port_count == 0) {
        return error_set(err, STATUS_INVALID_ARGUMENT,
                         "--address and --port are required, as in --address 192.0.2.50 --port 80:8080");
    }
    if (!utf8_valid(in->address, strlen(in->address)) ||
        (in->network != NULL && !utf8_valid(in->network, strlen(in->network)))) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "The arguments must be valid UTF-8");
    }
    in->ports = arena_alloc(&in->arena, in->port_count * sizeof *in->ports);
    for (size_t i = 0; i < in->port_count; i++) {
        if (read_port(values[i], &in->ports[i], &in->arena, err) != STATUS_OK) {
            return (int)err->code;
        }
        const struct exposed_port *port = &in->ports[i];
        for (const struct exposed_port *earlier = in->ports; earlier < port; earlier++) {
            if (str_eq(earlier->listen, port->listen) && str_eq(earlier->protocol, port->protocol)) {
                return error_set(err, STATUS_INVALID_ARGUMENT, "--port names %s/%s twice", port->listen,
                                 port->protocol);
            }
        }
    }
    return STATUS_OK;
}

/* ---- the network ---- */

/* Returns the names of the instance's managed networks as the keys of a new object. */
static json_t *networks_of(const json_t *instance)
{
    json_t *networks = json_object(), *device = NULL;
    const char *name = NULL;
    json_object_foreach(json_object_get(instance, "expanded_devices"), name, device)
    {
        if (str_eq(json_text(device, "type"), "nic") && *json_text(device, "network") != '\0') {
            json_object_set_new(networks, json_text(device, "network"), json_true());
        }
    }
    return networks;
}

/* Sets *common to the networks that all instances have, and in->member. */
static int read_instances(struct exposure *in, json_t **common, struct error *err)
{
    for (size_t i = 0; i < json_array_size(in->names); i++) {
        json_t *instance = NULL, *both = json_object(), *value = NULL;
        const char *network = NULL;
        const int status = cli_call(in->cli, in->client, "Instances/GetInstance",
                                    json_pack("{s:s}", "name", name_at(in, i)), &instance, err);
        json_t *own = networks_of(instance);
        json_object_foreach(own, network, value)
        {
            if (i == 0 || json_object_get(*common, network) != NULL) {
                json_object_set(both, network, value);
            }
        }
        const char *member = json_text(instance, "location");
        in->member = i == 0 || str_eq(in->member, member) ? arena_strdup(&in->arena, member) : "";
        json_decref(own);
        json_decref(instance);
        json_decref(*common);
        *common = both;
        if (status != STATUS_OK) {
            return status;
        }
    }
    return STATUS_OK;
}

static int choose_network(struct exposure *in, struct error *err)
{
    json_t *common = NULL, *network = NULL;
    const int status = read_instances(in, &common, err);
    const size_t count = json_object_size(common);
    if (in->network == NULL && count == 1) {
        in->network = arena_strdup(&in->arena, json_object_iter_key(json_object_iter(common)));
    }
    json_decref(common);
    if (status != STATUS_OK) {
        return status;
    }
    if (in->network == NULL) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "%s",
                         count == 0 ? "The instances need NICs in one overlay or OVN network"
                                    : "The instances have several networks; choose one with --network");
    }
    if (cli_call(in->cli, in->client, "Networks/GetNetwork", json_pack("{s:s}", "name", in->network), &network, err) !=
        STATUS_OK) {
        return (int)err->code;
    }
    in->is_overlay = !str_eq(json_text(network, "type"), "ovn"); /* the server refuses any other network */
    const json_t *config = json_object_get(network, "config");   /* hidden from restricted clients */
    const bool is_bridge = str_eq(json_text(network, "type"), "bridge") && json_object_size(config) > 0 &&
                           !str_eq(json_text(config, "bridge.mode"), "overlay");
    json_decref(network);
    if (is_bridge) {
        error_set(err, STATUS_FAILED_PRECONDITION,
                  "The network %s is a bridge, but load balancers need an overlay or OVN", in->network);
        return error_hint(err, "publish the port with \"%s network forward\"", in->cli->program);
    }
    return STATUS_OK;
}

/* ---- the load balancer ---- */

static json_t *find_entry(const json_t *list, const char *field, const char *value, const char *protocol)
{
    for (size_t i = 0; i < json_array_size(list); i++) {
        json_t *entry = json_array_get(list, i);
        if (str_eq(json_text(entry, field), value) && str_eq(json_text(entry, "protocol"), protocol)) {
            return entry;
        }
    }
    return NULL;
}

static bool contains_text(const json_t *texts, const char *text)
{
    for (size_t i = 0; i < json_array_size(texts); i++) {
        if (str_eq(json_string_value(json_array_get(texts, i)), text)) {
            return true;
        }
    }
    return false;
}

/* Returns the name of the backend for a port of an instance, and adds the backend unless it exists. */
static const char *ensure_backend(struct exposure *in, const char *instance, const char *port)
{
    json_t *backends = json_object_get(in->balancer, "backends");
    const char *project = cli_project(in->cli, in->client);
    const char *target = *project == '\0' || str_eq(project, "default")
                             ? instance
                             : arena_printf(&in->arena, "%s/%s", project, instance);
    for (size_t i = 0; i < json_array_size(backends); i++) {
        const json_t *one = json_array_get(backends, i);
        if (str_eq(json_text(one, "target_address"), target) && str_eq(json_text(one, "target_port"), port)) {
            return arena_strdup(&in->arena, json_text(one, "name"));
        }
    }
    const char *name = arena_printf(&in->arena, "%s:%s", instance, port);
    for (int number = 2; find_entry(backends, "name", name, "") != NULL; number++) {
        name = arena_printf(&in->arena, "%s:%s.%d", instance, port, number);
    }
    json_array_append_new(backends,
                          json_pack("{s:s, s:s, s:s}", "name", name, "target_address", target, "target_port", port));
    return name;
}

static void remove_if_unused(const struct exposure *in, const char *backend)
{
    json_t *ports = json_object_get(in->balancer, "ports"), *backends = json_object_get(in->balancer, "backends");
    for (size_t i = 0; i < json_array_size(ports); i++) {
        if (contains_text(json_object_get(json_array_get(ports, i), "target_backend"), backend)) {
            return;
        }
    }
    for (size_t i = json_array_size(backends); i-- > 0;) {
        if (str_eq(json_text(json_array_get(backends, i), "name"), backend)) {
            json_array_remove(backends, i);
        }
    }
}

static int set_port(struct exposure *in, const struct exposed_port *port, struct error *err)
{
    json_t *ports = json_object_get(in->balancer, "ports"), *wanted = json_array();
    json_t *entry = find_entry(ports, "listen_port", port->listen, port->protocol);
    for (size_t i = 0; i < json_array_size(in->names); i++) {
        const char *backend = ensure_backend(in, name_at(in, i), port->target);
        if (!contains_text(wanted, backend)) {
            json_array_append_new(wanted, json_string(backend));
        }
    }
    if (entry == NULL) {
        entry = json_pack("{s:s, s:s}", "protocol", port->protocol, "listen_port", port->listen);
        json_array_append_new(ports, entry);
    }
    json_t *former = json_incref(json_object_get(entry, "target_backend"));
    int status = STATUS_OK;
    json_object_set_new(entry, "target_backend", wanted);
    for (size_t i = 0; i < json_array_size(former) && status == STATUS_OK; i++) {
        const char *backend = json_string_value(json_array_get(former, i));
        if (!contains_text(wanted, backend) && !cli_switch(in->cli, "force")) {
            error_set(err, STATUS_FAILED_PRECONDITION, "Port %s of %s already leads to %s", port->listen, in->address,
                      backend);
            status = error_hint(err, "name its instance too, or replace it with --force");
        }
        remove_if_unused(in, backend);
    }
    json_decref(former);
    return status;
}

static int store_balancer(struct exposure *in, struct error *err)
{
    char *etag = NULL;
    int status = cli_call_etag(in->cli, in->client, BALANCERS "GetNetworkLoadBalancer", address_request(in),
                               &in->balancer, &etag, err);
    const bool is_new = status == STATUS_NOT_FOUND;
    if (is_new) {
        *err = (struct error)ERROR_INIT;
        status = STATUS_OK;
        in->balancer = json_pack("{s:s, s:{}, s:[], s:[]}", "description", "", "config", "backends", "ports");
    }
    for (size_t i = 0; i < in->port_count && status == STATUS_OK; i++) {
        status = set_port(in, &in->ports[i], err);
    }
    if (status == STATUS_OK) {
        json_t *config = json_object_get(in->balancer, "config"), *request = address_request(in);
        /* OVN moves the addresses of its networks without a key. */
        json_object_update_new(
            config, json_pack("{s:s, s:s*}", "healthcheck", "true", "failover", in->is_overlay ? "true" : NULL));
        json_object_update_missing_new(
            config, json_pack("{s:s, s:s}", "healthcheck.interval", "2", "healthcheck.timeout", "2"));
        json_object_update_new(
            request, json_pack("{s:s, s:O, s:O, s:O, s:s*}", "description", json_text(in->balancer, "description"),
                               "config", config, "backends", json_object_get(in->balancer, "backends"), "ports",
                               json_object_get(in->balancer, "ports"), "if_match", is_new ? NULL : etag));
        status = cli_call(in->cli, in->client,
                          is_new ? BALANCERS "CreateNetworkLoadBalancer" : BALANCERS "UpdateNetworkLoadBalancer",
                          request, NULL, err);
    }
    free(etag);
    return status;
}

/* ---- the result ---- */

static const char *health_of(struct exposure *in, const json_t *state, const struct exposed_port *port, size_t instance)
{
    const char *backend = ensure_backend(in, name_at(in, instance), port->target);
    const json_t *ports = json_object_get(json_object_get(json_object_get(state, "backend_health"), backend), "ports");
    for (size_t i = 0; i < json_array_size(ports); i++) {
        if (str_eq(json_text(json_array_get(ports, i), "protocol"), port->protocol)) {
            return json_text(json_array_get(ports, i), "status");
        }
    }
    return "offline";
}

static bool all_online(struct exposure *in, const json_t *state)
{
    const size_t count = json_array_size(in->names);
    bool online = true;
    for (size_t i = 0; i < in->port_count * count && online; i++) {
        online = str_eq(health_of(in, state, &in->ports[i / count], i % count), "online");
    }
    return online;
}

static int print_health(struct exposure *in, struct error *err)
{
    const int64_t until_ms = time_mono_ms() + HEALTH_WAIT_MS;
    json_t *state = NULL;
    for (;; poll(NULL, 0, POLL_MS)) {
        if (cli_call(in->cli, in->client, BALANCERS "GetNetworkLoadBalancerState", address_request(in), &state, err) !=
            STATUS_OK) {
            return (int)err->code;
        }
        if (all_online(in, state) || time_mono_ms() >= until_ms) {
            break;
        }
        json_decref(state);
    }
    for (const struct exposed_port *port = in->ports; port < in->ports + in->port_count; port++) {
        cli_say(in->cli, "Port %s/%s of %s leads to port %s of:\n", port->listen, port->protocol, in->address,
                port->target);
        for (size_t i = 0; i < json_array_size(in->names); i++) {
            cli_say(in->cli, "  %s (%s)\n", name_at(in, i), health_of(in, state, port, i));
        }
    }
    if (!all_online(in, state)) {
        fprintf(stderr, "Warning: Not all instances answer yet; see \"%s network load-balancer info %s %s\".\n",
                in->cli->program, in->network, in->address);
    }
    json_decref(state);
    return STATUS_OK;
}

static int print_holder(struct exposure *in, struct error *err)
{
    json_t *reply = NULL, *stored = NULL;
    if (cli_call(in->cli, in->client, BALANCERS "GetNetworkLoadBalancer", address_request(in), &stored, err) !=
            STATUS_OK ||
        cli_call(in->cli, in->client, "NetworkFailoverAddresses/ListNetworkFailoverAddresses",
                 json_pack("{s:s}", "network", in->network), &reply, err) != STATUS_OK) {
        json_decref(stored);
        return (int)err->code;
    }
    const json_t *found = /* the stored address is canonical */
        find_entry(json_object_get(reply, "addresses"), "listen_address", json_text(stored, "listen_address"), "");
    const size_t standbys = json_array_size(json_object_get(found, "standbys")),
                 members = standbys + json_array_size(json_object_get(found, "holders"));
    if (members > 1) {
        cli_say(in->cli, "The address fails over between %zu members.\n", members);
    } else {
        fprintf(stderr, "Warning: No other member could take the address over now.\n");
    }
    json_decref(stored);
    json_decref(reply);
    return STATUS_OK;
}

static int expose(struct exposure *in, struct error *err)
{
    if (read_flags(in, err) != STATUS_OK || cli_instance_names(in->cli, &in->client, &in->names, err) != STATUS_OK ||
        choose_network(in, err) != STATUS_OK || store_balancer(in, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (print_health(in, err) != STATUS_OK || (in->is_overlay && print_holder(in, err) != STATUS_OK)) {
        return error_prefix(err, "The ports are published, but their state is unknown");
    }
    if (json_array_size(in->names) > 1 && !str_empty(in->member) && !str_eq(in->member, "none")) {
        fprintf(stderr, "Warning: All instances are on %s, so they would fail together.\n", in->member);
    }
    return STATUS_OK;
}

int run_expose(struct cli *cli, struct error *err)
{
    struct exposure in = {.cli = cli};
    arena_init(&in.arena);
    const int status = expose(&in, err);
    json_decref(in.names);
    json_decref(in.balancer);
    arena_clear(&in.arena);
    return status;
}
