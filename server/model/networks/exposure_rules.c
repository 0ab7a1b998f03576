/* See exposure_rules.h. */
#include "exposure_rules.h"

#include "proto/core/hint.h"
#include "proto/rpc/refusal.h"

#include <string.h>

typedef Covey__V1__NetworkLoadBalancer Balancer;
typedef Covey__V1__NetworkLoadBalancerBackend Backend;
typedef Covey__V1__NetworkLoadBalancerPort Port;

enum { PORT_NUMBER_MAX = 65535, REQUEST_PORTS_MAX = 1000 };

static char *protocol_of(const Covey__V1__ExposedPort *port)
{
    return str_empty(port->protocol) ? (char *)"tcp" : port->protocol;
}

/* ---- requests ---- */

static int check_port(const Covey__V1__ExposedPort *port, struct error *err)
{
    if (!str_eq(protocol_of(port), "tcp") && !str_eq(protocol_of(port), "udp")) {
        return error_choice(err, "tcp udp", "Invalid protocol \"%.32s\"", port->protocol);
    }
    if (port->listen_port < 1 || port->listen_port > PORT_NUMBER_MAX) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "The listen port must be from 1 to 65535, not %d",
                         port->listen_port);
    }
    if (port->target_port < 0 || port->target_port > PORT_NUMBER_MAX) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "The target port must be from 1 to 65535, not %d",
                         port->target_port);
    }
    return STATUS_OK;
}

int exposure_check_ports(Covey__V1__ExposedPort *const *ports, size_t count, struct error *err)
{
    if (count > REQUEST_PORTS_MAX) {
        return error_invalid(err, "ports", "A request can have at most %d ports", REQUEST_PORTS_MAX);
    }
    for (size_t i = 0; i < count; i++) {
        if (check_port(ports[i], err) != STATUS_OK) {
            return error_field(err, "ports[%zu]", i);
        }
        for (size_t k = 0; k < i; k++) {
            if (ports[k]->listen_port == ports[i]->listen_port &&
                str_eq(protocol_of(ports[k]), protocol_of(ports[i]))) {
                return error_invalid(err, "ports", "The ports include %d/%s twice", ports[i]->listen_port,
                                     protocol_of(ports[i]));
            }
        }
    }
    return STATUS_OK;
}

int exposure_check_request(const Covey__V1__ExposeInstancesRequest *request, struct error *err)
{
    if (request->n_instances == 0) {
        return error_invalid(err, "instances", "At least one instance is required");
    }
    if (str_empty(request->listen_address)) {
        return error_invalid(err, "listen_address", "A listen address is required");
    }
    if (request->n_ports == 0) {
        return error_invalid(err, "ports", "At least one port is required");
    }
    if (request->n_instances * request->n_ports > BALANCER_BACKENDS_MAX) {
        return error_invalid(err, "instances", "A request can have at most %d pairs of an instance and a port",
                             BALANCER_BACKENDS_MAX);
    }
    return exposure_check_ports(request->ports, request->n_ports, err);
}

static bool is_port(const char *list, int number)
{
    int64_t value = 0;
    return parse_i64(list, 1, PORT_NUMBER_MAX, &value) == 0 && value == number;
}

bool exposure_has_port(const Covey__V1__Exposure *exposure, const Covey__V1__ExposedPort *port)
{
    return str_eq(exposure->protocol, protocol_of(port)) && is_port(exposure->listen_port, port->listen_port) &&
           (port->target_port == 0 || is_port(exposure->target_port, port->target_port));
}

/* ---- the parts of a load balancer ---- */

bool exposure_port_uses(const Port *port, const char *backend)
{
    for (size_t i = 0; i < port->n_target_backend; i++) {
        if (str_eq(port->target_backend[i], backend)) {
            return true;
        }
    }
    return false;
}

Covey__V1__Exposure *exposure_describe(const Balancer *balancer, const Port *port, const Backend *backend,
                                       struct arena *arena)
{
    Covey__V1__Exposure *out = arena_alloc(arena, sizeof *out);
    covey__v1__exposure__init(out);
    out->listen_address = balancer->listen_address;
    out->protocol = port->protocol;
    out->listen_port = port->listen_port;
    out->target_port = str_empty(backend->target_port) ? port->listen_port : backend->target_port;
    out->backend = backend->name;
    return out;
}

/* Both return the number of entries if none matches. */
static size_t find_backend(const Balancer *balancer, const char *name)
{
    size_t at = 0;
    while (at < balancer->n_backends && !str_eq(balancer->backends[at]->name, name)) {
        at++;
    }
    return at;
}

static size_t find_port(const Balancer *balancer, const char *protocol, const char *listen)
{
    size_t at = 0;
    while (at < balancer->n_ports &&
           !(str_eq(balancer->ports[at]->protocol, protocol) && str_eq(balancer->ports[at]->listen_port, listen))) {
        at++;
    }
    return at;
}

/* Returns a copy of a message's list of pointers, with space for `more`. */
static void *with_space(void *items, size_t count, size_t more, struct arena *arena)
{
    void *copy = arena_alloc(arena, (count + more) * sizeof(void *));
    if (count > 0) {
        memcpy(copy, items, count * sizeof(void *));
    }
    return copy;
}

static void remove_at(void *items, size_t *count, size_t at)
{
    char *slot = (char *)items + at * sizeof(void *);
    *count -= 1;
    memmove(slot, slot + sizeof(void *), (*count - at) * sizeof(void *));
}

static void remove_backend_if_unused(Balancer *balancer, const char *name)
{
    for (size_t i = 0; i < balancer->n_ports; i++) {
        if (exposure_port_uses(balancer->ports[i], name)) {
            return;
        }
    }
    const size_t at = find_backend(balancer, name);
    if (at < balancer->n_backends) {
        remove_at(balancer->backends, &balancer->n_backends, at);
    }
}

void exposure_remove(Balancer *balancer, const Covey__V1__Exposure *exposure)
{
    const size_t at = find_port(balancer, exposure->protocol, exposure->listen_port);
    if (at == balancer->n_ports) {
        return;
    }
    Port *port = balancer->ports[at];
    for (size_t i = port->n_target_backend; i-- > 0;) {
        if (str_eq(port->target_backend[i], exposure->backend)) {
            remove_at(port->target_backend, &port->n_target_backend, i);
        }
    }
    if (port->n_target_backend == 0) {
        remove_at(balancer->ports, &balancer->n_ports, at);
    }
    remove_backend_if_unused(balancer, exposure->backend);
}

char *exposure_show_backend(const Balancer *balancer, const char *backend, const char *instance, struct arena *arena)
{
    const size_t length = strcspn(backend, ":");
    if (backend[length] == '\0' || (instance != NULL && strlen(instance) == length && str_prefix(backend, instance))) {
        return (char *)backend;
    }
    const size_t at = find_backend(balancer, backend);
    char *name = arena_printf(arena, "backend-%zu", at + 1);
    for (int number = 2; find_backend(balancer, name) < balancer->n_backends; number++) {
        name = arena_printf(arena, "backend-%zu.%d", at + 1, number);
    }
    return name;
}

void exposure_hide_backend(Balancer *balancer, size_t at, const char *instance, struct arena *arena)
{
    const char *former = balancer->backends[at]->name;
    char *name = exposure_show_backend(balancer, former, instance, arena);
    balancer->backends[at]->name = name;
    for (size_t i = 0; i < balancer->n_ports; i++) {
        const Port *port = balancer->ports[i];
        for (size_t k = 0; k < port->n_target_backend; k++) {
            port->target_backend[k] = str_eq(port->target_backend[k], former) ? name : port->target_backend[k];
        }
    }
}

/* ---- adding ---- */

struct addition {
    Balancer *balancer; /* its lists have space for all that the request adds */
    const Covey__V1__ExposeInstancesRequest *request;
    const struct exposure_network *network;
    const char *project; /* of the instances */
    Covey__V1__ExposureChange *change;
    struct arena *arena;
};

static Backend *ensure_backend(const struct addition *in, const char *instance, int port_number)
{
    Balancer *balancer = in->balancer;
    char *port = arena_printf(in->arena, "%d", port_number);
    char *target = str_eq(in->project, in->network->project) ? arena_strdup(in->arena, instance)
                                                             : arena_printf(in->arena, "%s/%s", in->project, instance);
    for (size_t i = 0; i < balancer->n_backends; i++) {
        Backend *one = balancer->backends[i];
        if (str_eq(one->target_address, target) && str_eq(one->target_port, port)) {
            return one;
        }
    }
    Backend *added = arena_alloc(in->arena, sizeof *added);
    covey__v1__network_load_balancer_backend__init(added);
    added->name = arena_printf(in->arena, "%s:%s", instance, port);
    for (int number = 2; find_backend(balancer, added->name) < balancer->n_backends; number++) {
        added->name = arena_printf(in->arena, "%s:%s.%d", instance, port, number);
    }
    added->target_address = target;
    added->target_port = port;
    balancer->backends[balancer->n_backends++] = added;
    return added;
}

static Port *ensure_port(const struct addition *in, const Covey__V1__ExposedPort *wanted)
{
    Balancer *balancer = in->balancer;
    char *listen = arena_printf(in->arena, "%d", wanted->listen_port);
    const size_t at = find_port(balancer, protocol_of(wanted), listen);
    if (at == balancer->n_ports) {
        Port *added = arena_alloc(in->arena, sizeof *added);
        covey__v1__network_load_balancer_port__init(added);
        added->protocol = protocol_of(wanted);
        added->listen_port = listen;
        balancer->ports[balancer->n_ports++] = added;
    }
    return balancer->ports[at];
}

static void lead_to(const struct addition *in, Port *port, const char *instance, int target_port)
{
    const Backend *backend = ensure_backend(in, instance, target_port);
    if (exposure_port_uses(port, backend->name)) {
        return;
    }
    port->target_backend[port->n_target_backend++] = backend->name;
    Covey__V1__Exposure *exposure = exposure_describe(in->balancer, port, backend, in->arena);
    exposure->project = (char *)in->project;
    exposure->instance = (char *)instance;
    exposure->network = (char *)in->network->name;
    in->change->exposures[in->change->n_exposures++] = exposure;
}

static int set_port(const struct addition *in, const Covey__V1__ExposedPort *wanted, struct error *err)
{
    Port *port = ensure_port(in, wanted);
    const Port former = *port;
    port->target_backend = with_space(NULL, 0, in->request->n_instances, in->arena);
    port->n_target_backend = 0;
    for (size_t i = 0; i < in->request->n_instances; i++) {
        lead_to(in, port, in->request->instances[i],
                wanted->target_port != 0 ? wanted->target_port : wanted->listen_port);
    }
    for (size_t i = 0; i < former.n_target_backend; i++) {
        if (!in->request->replace && !exposure_port_uses(port, former.target_backend[i])) {
            error_set(err, STATUS_FAILED_PRECONDITION, "Port %s of %s already leads to %s", port->listen_port,
                      in->balancer->listen_address, former.target_backend[i]);
            return error_offer(err, OPTION_REPLACE_PORT, "name its instance too[, or replace it with {}]");
        }
        remove_backend_if_unused(in->balancer, former.target_backend[i]);
    }
    return STATUS_OK;
}

static void set_key(Balancer *balancer, const char *key, const char *value, bool overwrite, struct arena *arena)
{
    for (size_t i = 0; i < balancer->n_config; i++) {
        if (str_eq(balancer->config[i]->key, key)) {
            balancer->config[i]->value = overwrite ? (char *)value : balancer->config[i]->value;
            return;
        }
    }
    Covey__V1__NetworkLoadBalancer__ConfigEntry *entry = arena_alloc(arena, sizeof *entry);
    covey__v1__network_load_balancer__config_entry__init(entry);
    entry->key = (char *)key;
    entry->value = (char *)value;
    balancer->config = with_space(balancer->config, balancer->n_config, 1, arena);
    balancer->config[balancer->n_config++] = entry;
}

int exposure_add(Balancer *balancer, const Covey__V1__ExposeInstancesRequest *request,
                 const struct exposure_network *network, Covey__V1__ExposureChange *change, struct arena *arena,
                 struct error *err)
{
    const char *project = str_empty(request->project) ? "default" : request->project;
    const struct addition in = {balancer, request, network, project, change, arena};
    const size_t pairs = request->n_instances * request->n_ports;
    balancer->ports = with_space(balancer->ports, balancer->n_ports, request->n_ports, arena);
    balancer->backends = with_space(balancer->backends, balancer->n_backends, pairs, arena);
    change->exposures = with_space(change->exposures, change->n_exposures, pairs, arena);
    for (size_t i = 0; i < request->n_ports; i++) {
        if (set_port(&in, request->ports[i], err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    set_key(balancer, "healthcheck", "true", true, arena);
    set_key(balancer, "healthcheck.interval", "2", false, arena);
    set_key(balancer, "healthcheck.timeout", "2", false, arena);
    if (network->is_overlay) { /* OVN moves the addresses of its networks without a key. */
        set_key(balancer, "failover", "true", true, arena);
    }
    return STATUS_OK;
}
