/* See port_health.h. */
#include "port_health.h"

#include "backend_health.h"
#include "server/core/base/daemon.h"
#include "server/services/ovn/monitors.h"

#include <stdcountof.h>

struct answering {
    struct arena *arena;
    const struct asked_port *port;
    struct placed_balancer placed; /* of that port; without endpoints if it has been deleted since */
    struct backend_survey survey;
    struct error ovn_failure;
};

Covey__V1__Reachability *port_inquiry_add(struct port_inquiry *inquiry, struct asked_port port, struct arena *arena)
{
    port.answer = arena_alloc(arena, sizeof *port.answer);
    covey__v1__reachability__init(port.answer);
    port.answer->status = "unknown";
    inquiry->ports = arena_grow(arena, inquiry->ports, inquiry->count, sizeof port);
    inquiry->ports[inquiry->count++] = port;
    return port.answer;
}

static int read_balancer(struct sql *sql, void *ud, struct error *err)
{
    struct answering *in = ud;
    return placed_balancer_load(sql, in->port->network, in->port->listen_address, &in->placed, in->arena, err);
}

/* The members and OVN are each asked at most once. */
static void extend_survey(struct answering *in)
{
    if (!in->placed.is_ovn && in->survey.overlays == NULL) {
        backend_survey_overlays(&in->survey);
    } else if (in->placed.is_ovn && in->placed.checks_health && in->survey.ovn == NULL &&
               in->ovn_failure.code == STATUS_OK) {
        ovn_read_monitors(&in->survey.ovn, &in->ovn_failure);
    }
}

static size_t rank_of(const char *status)
{
    static const char *const from_best[] = {"online", "unknown", "draining", "degraded", "offline", "blocked"};
    size_t rank = 0;
    while (rank < countof(from_best) && !str_eq(from_best[rank], status)) {
        rank++;
    }
    return rank;
}

static void answer_port(const struct answering *in)
{
    const struct asked_port *port = in->port;
    struct endpoint_health worst = {0};
    for (size_t i = 0; i < in->placed.endpoints.count; i++) {
        const struct balancer_endpoint *endpoint = &in->placed.endpoints.items[i];
        if (!str_eq(endpoint->backend->name, port->backend) || !str_eq(endpoint->listen->protocol, port->protocol) ||
            !str_eq(endpoint->listen->listen_port, port->listen_port)) {
            continue;
        }
        const struct endpoint_health health = backend_survey_health(&in->survey, &in->placed, endpoint, in->arena);
        if (worst.status == NULL || rank_of(health.status) > rank_of(worst.status)) {
            worst = health;
        }
    }
    if (worst.status == NULL) {
        return;
    }
    port->answer->status = (char *)worst.status;
    if (worst.reason != NULL) {
        port->answer->reason = (char *)worst.reason;
    } else if (in->placed.is_ovn && in->ovn_failure.code != STATUS_OK && str_eq(worst.status, "unknown")) {
        port->answer->reason = "OVN does not answer";
    }
}

int port_inquiry_answer(const struct port_inquiry *inquiry, struct arena *arena, struct error *err)
{
    struct answering in = {.arena = arena, .ovn_failure = ERROR_INIT};
    int status = STATUS_OK;
    for (size_t i = 0; i < inquiry->count && status == STATUS_OK; i++) {
        const struct asked_port *previous = in.port;
        in.port = &inquiry->ports[i];
        if (previous == NULL || previous->network != in.port->network ||
            !str_eq(previous->listen_address, in.port->listen_address)) {
            status = daemon_read(the_daemon, DB_LOCAL, read_balancer, &in, NULL, err);
        }
        if (status == STATUS_OK) {
            extend_survey(&in);
            answer_port(&in);
        }
    }
    backend_survey_clear(&in.survey);
    return status;
}
