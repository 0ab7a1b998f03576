/* The handler of covey.internal.v1.AddressProbeAgent. It runs on a worker thread, and holds the lock of the networks
 * only to list its work. On an overlay, a member tries only its own instances; overlay_paths.c covers the tunnels. */
#include "covey/internal/v1/probes.rpc.h"
#include "server/agent/network/backends/backend_probes.h"
#include "server/agent/network/firewall/firewall_advice.h"
#include "server/agent/network/overlay/overlay.h"
#include "server/agent/system/sysfs.h"
#include "server/model/networks/port_lists.h"

#include <errno.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <poll.h>
#include <stdcountof.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

typedef Covey__Internal__V1__AddressFault Fault;

enum {
    BATCH_MAX = 256, /* attempts at a time; well below the size of the kernel's neighbor table */
    BATCH_MS = 1500, /* includes one retransmission */
    UDP_MS = 200,    /* for the error that a closed port returns; an open one need not answer */
    BATCHES_MS = 5000,
    PORTS_MAX = 16, /* of one port specification */
};

struct attempt {
    const char *network, *listen, *target; /* the attempts of one listen address share the first two pointers */
    int port;
    bool udp;
    int error; /* 0 if it has succeeded or could not be made */
};

/* A network with listen addresses of one family. */
struct entrance {
    const char *network, *listen;
    bool ipv6;
    struct subnet gateway;
};

struct round {
    struct arena *arena;
    struct entrance *entrances;
    struct attempt *attempts;
    size_t entrance_count, attempt_count;
    Covey__Internal__V1__AddressProbe *result;
};

static Fault *add_fault(struct round *round, const char *network, const char *listen)
{
    Fault *fault = arena_alloc(round->arena, sizeof *fault);
    covey__internal__v1__address_fault__init(fault);
    fault->network = (char *)network;
    fault->listen_address = (char *)listen;
    round->result->faults = arena_grow(round->arena, round->result->faults, round->result->n_faults, sizeof(void *));
    round->result->faults[round->result->n_faults++] = fault;
    return fault;
}

/* ---- the work ---- */

/* `local` has the addresses of this member's instances, or is NULL on a standard bridge. */
static void add_attempt(struct round *round, const json_t *local, struct attempt attempt)
{
    struct subnet address;
    char text[SUBNET_TEXT_MAX];
    if (packet_address_parse(attempt.target, &address) != 0) {
        return;
    }
    subnet_text(&address, false, text);
    if (local == NULL || json_object_get(local, text) != NULL) {
        attempt.target = arena_strdup(round->arena, text);
        round->attempts = arena_grow(round->arena, round->attempts, round->attempt_count, sizeof attempt);
        round->attempts[round->attempt_count++] = attempt;
    }
}

static void list_forward(struct round *round, const json_t *local, const struct entrance *at,
                         const Covey__V1__NetworkForward *forward)
{
    for (size_t i = 0; i < forward->n_ports; i++) {
        const Covey__V1__NetworkForwardPort *one = forward->ports[i];
        const char *ports = str_empty(one->target_port) ? one->listen_port : one->target_port;
        struct port_walk walk = port_walk_begin(ports);
        if (port_list_count(ports) > PORTS_MAX) {
            continue; /* services open the ports of a large range on demand */
        }
        for (int64_t port = port_walk_next(&walk); port >= 0; port = port_walk_next(&walk)) {
            add_attempt(round, local,
                        (struct attempt){at->network, at->listen, one->target_address, (int)port,
                                         str_eq(one->protocol, "udp"), 0});
        }
    }
}

/* backend_probes.c watches all backends but the online ones of a load balancer without health checks. */
static void list_balancer(struct round *round, const json_t *local, const struct entrance *at,
                          const struct balancer_state *balancer)
{
    for (const struct backend *one = balancer->backends; one != NULL; one = one->hh.next) {
        if (!balancer->settings.checks_health && one->state == BACKEND_ONLINE) {
            add_attempt(round, local, (struct attempt){at->network, at->listen, one->address, one->port, one->udp, 0});
        }
    }
}

static void list_network(struct round *round, const struct network *network)
{
    const struct stored_rule *rule = rule_store_forwards(network->all->rules, network->name);
    const struct overlay_state *overlay = network->driver == &overlay_driver ? network->driver_state : NULL;
    if (rule == NULL || (overlay != NULL && overlay->topology == NULL)) {
        return;
    }
    const char *name = arena_strdup(round->arena, network->name);
    json_t *local = overlay != NULL ? overlay__list_local_addresses(overlay) : NULL;
    bool listed[2] = {!network__bool(network, "ipv4.routing"), !network__bool(network, "ipv6.routing")};
    for (; rule != NULL; rule = rule->hh.next) {
        struct entrance at = {name, arena_strdup(round->arena, rule->key), strchr(rule->key, ':') != NULL};
        const struct balancer_state *balancer = backend_states_find(&network->all->backends->states, name, at.listen);
        if (!listed[at.ipv6]) {
            listed[at.ipv6] = true;
            if (!network__subnet(network, at.ipv6 ? "ipv6" : "ipv4", &at.gateway)) {
                at.gateway = (struct subnet){0};
            }
            round->entrances = arena_grow(round->arena, round->entrances, round->entrance_count, sizeof at);
            round->entrances[round->entrance_count++] = at;
        }
        if (balancer != NULL) {
            list_balancer(round, local, &at, balancer);
        } else {
            list_forward(round, local, &at, (const Covey__V1__NetworkForward *)rule->message);
        }
    }
    json_decref(local);
}

/* ---- the way through this host ---- */

static void check_entrances(struct round *round)
{
    struct firewall_survey survey = {0};
    struct error err = ERROR_INIT;
    if (round->entrance_count > 0 && firewall_survey_read(&survey, round->arena, &err) != STATUS_OK) {
        log_warn("network.probe", "error=\"%s\"", err.text); /* a table may just have been deleted */
        survey = (struct firewall_survey){0};
    }
    for (size_t i = 0; i < round->entrance_count; i++) {
        const struct entrance *one = &round->entrances[i];
        const char *family = one->ipv6 ? "ipv6" : "ipv4", *interface = one->ipv6 ? "all" : one->network;
        struct firewall_needs needs = {.bridge = one->network};
        struct firewall_advice advice;
        needs.families[one->ipv6] = (struct bridge_needs){.published = true, .gateway = one->gateway};
        if (sysfs_number("", 1, "/proc/sys/net/%s/conf/%s/forwarding", family, interface) == 0) {
            add_fault(round, one->network, one->listen)->reason =
                arena_printf(round->arena, "net.%s.conf.%s.forwarding is 0", family, interface);
        } else if (firewall_advise(&survey, &needs, &advice, round->arena)) {
            Fault *fault = add_fault(round, one->network, one->listen);
            fault->reason = arena_printf(round->arena, "another firewall drops them in the chain \"%s\"", advice.chain);
            fault->fix = (char *)advice.fix;
        }
    }
}

/* ---- the targets ---- */

/* Returns a socket that has sent an empty datagram, or -1. */
static int begin_datagram(const struct attempt *attempt)
{
    struct sockaddr_storage address;
    const socklen_t length = overlay__socket_address(attempt->target, attempt->port, &address);
    const int fd = backends__open_socket(attempt->network, address.ss_family, SOCK_DGRAM);
    if (fd >= 0 && (connect(fd, (const struct sockaddr *)&address, length) != 0 || send(fd, "", 0, 0) != 0)) {
        close(fd);
        return -1;
    }
    return fd;
}

/* Returns a socket that is connecting, or -1. It delays the last packet of the handshake and is closed with a reset, so
 * the service sees no connection. Some, such as MySQL, would block a host that often connects and sends nothing. */
static int begin_attempt(struct attempt *attempt)
{
    static const struct linger reset = {.l_onoff = 1};
    static const int on = 1;
    struct sockaddr_storage address;
    const socklen_t length = overlay__socket_address(attempt->target, attempt->port, &address);
    const int fd = backends__open_socket(attempt->network, address.ss_family, SOCK_STREAM);
    if (fd < 0) {
        return -1;
    }
    if (setsockopt(fd, SOL_SOCKET, SO_LINGER, &reset, sizeof reset) == 0 &&
        setsockopt(fd, IPPROTO_TCP, TCP_DEFER_ACCEPT, &on, sizeof on) == 0) {
        attempt->error = connect(fd, (const struct sockaddr *)&address, length) == 0 ? 0 : errno;
    }
    if (attempt->error == EINPROGRESS) {
        return fd;
    }
    close(fd);
    return -1;
}

static void try_batch(struct attempt *attempts, size_t count)
{
    struct pollfd fds[BATCH_MAX];
    size_t pending = 0;
    covey_assert(count <= BATCH_MAX);
    for (size_t i = 0; i < count; i++) {
        fds[i] = attempts[i].udp ? (struct pollfd){.fd = begin_datagram(&attempts[i]), .events = POLLIN}
                                 : (struct pollfd){.fd = begin_attempt(&attempts[i]), .events = POLLOUT};
        pending += fds[i].fd >= 0;
    }
    for (const int64_t begun_ms = time_mono_ms(); pending > 0;) {
        const bool ready = poll(fds, count, UDP_MS) > 0;
        const int64_t waited_ms = time_mono_ms() - begun_ms;
        for (size_t i = 0; i < count; i++) {
            const bool ended = ready && fds[i].revents != 0, udp = attempts[i].udp;
            if (fds[i].fd >= 0 && (ended || waited_ms >= (udp ? UDP_MS : BATCH_MS))) {
                attempts[i].error = ended ? backends__socket_error(fds[i].fd) : udp ? 0 : ETIMEDOUT;
                close(fds[i].fd);
                fds[i].fd = -1;
                pending--;
            }
        }
    }
}

static int by_target(const void *a, const void *b)
{
    const struct attempt *x = a, *y = b;
    const int order = strcmp(x->listen, y->listen);
    return order != 0 ? order : strcmp(x->target, y->target);
}

/* Ports are often forwarded before they are used, so a target is faulty only if it accepts none. A silent
 * UDP port proves little, so those count only for a target without TCP ports. */
static void check_targets(struct round *round)
{
    struct attempt *attempts = round->attempts;
    const size_t count = round->attempt_count;
    const int64_t until_ms = time_mono_ms() + BATCHES_MS;
    if (count > 0) {
        qsort(attempts, count, sizeof *attempts, by_target);
    }
    for (size_t done = 0; done < count; done += BATCH_MAX) {
        if (time_mono_ms() >= until_ms) {
            log_warn("network.probe", "untried=%zu text=\"too many targets do not answer\"", count - done);
            break;
        }
        try_batch(attempts + done, count - done < BATCH_MAX ? count - done : BATCH_MAX);
    }
    for (size_t first = 0, next = 0; first < count; first = next) {
        bool accepted = false, refused = false, has_tcp = false;
        for (; next < count && by_target(&attempts[first], &attempts[next]) == 0; next++) {
            has_tcp = has_tcp || !attempts[next].udp;
        }
        for (const struct attempt *one = attempts + first; one < attempts + next; one++) {
            accepted = accepted || (one->udp != has_tcp && one->error == 0);
            refused = refused || (one->udp != has_tcp && one->error == ECONNREFUSED);
        }
        if (!accepted) {
            Fault *fault = add_fault(round, attempts[first].network, attempts[first].listen);
            fault->target = (char *)attempts[first].target;
            fault->refused = refused;
        }
    }
}

static int probe_addresses(struct rpc_call *call, const Covey__V1__Empty *request,
                           Covey__Internal__V1__AddressProbe **response, struct error *err, void *ud)
{
    struct networks *all = ((const struct host *)ud)->networks;
    struct round round = {.arena = rpc_arena(call), .result = arena_alloc(rpc_arena(call), sizeof **response)};
    covey__internal__v1__address_probe__init(round.result);
    pthread_mutex_lock(&all->lock);
    for (const struct network *network = all->all; network != NULL; network = network->hh.next) {
        list_network(&round, network);
    }
    pthread_mutex_unlock(&all->lock);
    check_entrances(&round);
    check_targets(&round);
    *response = round.result;
    return STATUS_OK;
}

void address_probe__bind(struct host *host)
{
    static const struct rpc_binding bindings[] = {
        RPC_METHOD(Internal_AddressProbeAgent, ProbeAddresses, probe_addresses)};
    rpc_bind("covey.internal.v1.AddressProbeAgent", bindings, countof(bindings), host);
}
