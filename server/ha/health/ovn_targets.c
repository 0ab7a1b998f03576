/* The targets of forwards and load balancers on OVN networks. No host can reach the inside of such a network, so each
 * container's member looks at its sockets. Runs on the leader. */
#include "health.h"

#include "covey/internal/v1/backends.call.h"
#include "server/cluster/agents.h"
#include "server/cluster/members.h"
#include "server/model/advice.h"
#include "server/model/culprits.h"
#include "server/model/networks/port_lists.h"
#include "server/services/instances/instance.h"
#include "server/services/networks/addresses/backends.h"
#include "server/services/networks/delivery/rules.h"

enum {
    CALL_MS = 3000,
    PORTS_MAX = 16, /* of one port specification; services open the ports of a large range on demand */
};

typedef Covey__Internal__V1__InspectBackendRequest Request;

struct target {
    const char *project, *network, *listen;
    struct address_holder holder;
    Request request;
    bool refuses;
};

struct targets {
    struct arena *arena;
    struct target *items;
    size_t count;
    struct target next; /* has the listen address that is being read, */
    size_t first;       /* whose targets begin here */
};

static void add_port(struct targets *all, const char *address, const char *protocol, int64_t port)
{
    size_t at = all->first;
    while (at < all->count && !str_eq(all->items[at].holder.address, address)) {
        at++;
    }
    if (at == all->count) {
        all->items = arena_grow(all->arena, all->items, all->count++, sizeof *all->items);
        all->items[at] = all->next;
        all->items[at].holder.address = address;
    }
    Request *request = &all->items[at].request;
    uint32_t **ports = str_eq(protocol, "udp") ? &request->udp_ports : &request->tcp_ports;
    size_t *count = str_eq(protocol, "udp") ? &request->n_udp_ports : &request->n_tcp_ports;
    *ports = arena_grow(all->arena, *ports, *count, sizeof **ports);
    (*ports)[(*count)++] = (uint32_t)port;
}

static int add_forward(struct targets *all, const char *content, struct error *err)
{
    const Covey__V1__NetworkForward *forward =
        forward_read_as(all->next.listen, content, TARGETS_SUBSTITUTED, all->arena, err);
    if (forward == NULL) {
        return (int)err->code;
    }
    for (size_t i = 0; i < forward->n_ports; i++) {
        const Covey__V1__NetworkForwardPort *one = forward->ports[i];
        const char *ports = str_empty(one->target_port) ? one->listen_port : one->target_port;
        const char *address = listen_address_canonical(one->target_address, all->arena);
        struct port_walk walk = port_walk_begin(port_list_count(ports) <= PORTS_MAX ? ports : "");
        for (int64_t port = port_walk_next(&walk); port >= 0; port = port_walk_next(&walk)) {
            add_port(all, address, one->protocol, port);
        }
    }
    return STATUS_OK;
}

/* The condition `backend` reports those with health checks. */
static int add_balancer(struct targets *all, struct sql_stmt *row, struct error *err)
{
    struct placed_balancer placed;
    if (placed_balancer_read(row, &placed, all->arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < placed.endpoints.count && !placed.checks_health; i++) {
        const struct balancer_endpoint *one = &placed.endpoints.items[i];
        add_port(all, one->address, one->listen->protocol, one->port);
    }
    return STATUS_OK;
}

static int read_table(struct sql *sql, struct targets *all, const char *table, struct error *err)
{
    enum { NETWORK_ID = 1, NETWORK, LISTEN = 4, CONTENT, PROJECT };
    struct arena *arena = all->arena;
    int status = STATUS_OK;
    struct sql_stmt *rows = sql_query(sql,
                                      arena_printf(arena,
                                                   "SELECT " PLACED_BALANCER_COLUMNS ", p.name FROM %s b"
                                                   " JOIN networks n ON n.id = b.network_id"
                                                   " JOIN projects p ON p.id = n.project_id WHERE n.type = ?1",
                                                   table),
                                      "i", (int64_t)NETWORK_OVN);
    while (status == STATUS_OK && sql_next(rows)) {
        all->first = all->count;
        all->next = (struct target){.project = arena_strdup(arena, sql_text(rows, PROJECT)),
                                    .network = arena_strdup(arena, sql_text(rows, NETWORK)),
                                    .listen = arena_strdup(arena, sql_text(rows, LISTEN)),
                                    .holder = {.network = sql_int(rows, NETWORK_ID), .arena = arena},
                                    .request = COVEY__INTERNAL__V1__INSPECT_BACKEND_REQUEST__INIT};
        status = str_eq(table, "networks_forwards") ? add_forward(all, sql_text(rows, CONTENT), err)
                                                    : add_balancer(all, rows, err);
    }
    if (status != STATUS_OK) {
        sql_done(rows, ERROR_IGNORED);
        return status;
    }
    return sql_done(rows, err);
}

static int read_targets(struct sql *sql, void *ud, struct error *err)
{
    struct targets *all = ud;
    if (read_table(sql, all, "networks_forwards", err) != STATUS_OK ||
        read_table(sql, all, "networks_load_balancers", err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < all->count; i++) {
        if (backends_read_holder(sql, &all->items[i].holder, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

/* A stopped instance is as a user wants it, and a member that does not answer has a condition of its own. */
static void inspect_target(void *ud, size_t index, struct arena *arena)
{
    struct target *target = &((struct targets *)ud)->items[index];
    const struct address_holder *holder = &target->holder;
    Covey__Internal__V1__BackendInstance instance = COVEY__INTERNAL__V1__BACKEND_INSTANCE__INIT;
    Covey__Internal__V1__InspectBackendResponse *answer = NULL;
    Request request = target->request;
    instance.project = (char *)holder->project;
    instance.name = (char *)holder->name;
    request.instance = &instance;
    request.address = (char *)holder->address;
    target->refuses =
        holder->member != 0 &&
        instance_status(the_daemon, holder->member, holder->project, holder->name, NULL) == CODE_RUNNING &&
        backend_agent_inspect_backend(to_agent_as_leader(holder->member, arena, CALL_MS), &request, &answer,
                                      ERROR_IGNORED) == STATUS_OK &&
        answer->refuses;
}

int check_ovn_targets(struct findings *findings, struct error *err)
{
    struct arena *arena = findings->arena;
    struct targets all = {.arena = arena};
    if (daemon_read(the_daemon, DB_LOCAL, read_targets, &all, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    members_each(all.count, inspect_target, &all);
    for (const struct target *one = all.items; one < all.items + all.count; one++) {
        if (one->refuses) {
            findings_add(findings,
                         (struct condition){
                             .kind = WARNING_FORWARDING,
                             .object = CONDITION_NETWORK,
                             .project = one->project,
                             .name = one->network,
                             .part = arena_printf(arena, "%s %s", one->listen, one->holder.address),
                             .member = one->holder.member,
                             .culprit = culprit_instance(one->holder.project, one->holder.name, arena),
                             .cause = arena_printf(
                                 arena, "The address %s leads to %s, which listens on none of its forwarded ports.",
                                 one->listen, one->holder.name),
                             .advice = PLAIN_ADVICE(
                                 "Start the service in the instance, or correct the forward or load balancer.")});
        }
    }
    return STATUS_OK;
}
