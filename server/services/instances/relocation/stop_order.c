/* See stop_order.h. */
#include "stop_order.h"

#include "server/cluster/members.h"
#include "server/cluster/offline.h"
#include "server/core/operations/interrupt.h"
#include "server/services/instances/run/power.h"
#include "server/services/networks/addresses/backends.h"
#include "server/services/placement/candidates.h"

#include <pthread.h>
#include <stdlib.h>
#include <unistd.h>
#include <utlist.h>

enum {
    STOP_ORDER_POLL_MS = 100,
    BACKEND_POLL_MS = 500,        /* each look asks all members */
    BACKEND_RECOVERY_MS = 120000, /* from a backend's start until its load balancers must use it */
    MANUAL_WAIT_MS = 600000,      /* of a user's request, and for one: a restart may have no time limit */
};

struct stop_ticket {
    struct arena arena;
    int64_t instance, project;
    const char *name;
    const char *spread; /* the label of its spread group, or NULL */
    int64_t *balancers;
    size_t balancer_count;
    bool manual;            /* of a user's request */
    bool down;              /* its turn has come, and it does not run yet */
    bool starting;          /* it has been started, and its load balancers may not use it yet */
    const char *unanswered; /* the name of the backend that it has awaited in vain, or NULL */
    const char *outage_in;  /* the operation for which it remains as an outage, or NULL */
    /* queue.lock protects the rest */
    bool has_turn;                 /* it may be out of service */
    int64_t expires_ms;            /* not 0: the ticket has no holder, and remains for the instance's load balancers */
    struct backend_service before; /* its use before its stop; without gaps, it must come back without any */
    const char *failed;            /* the name of an earlier instance that has been left stopped */
    struct stop_ticket *next;
};

static struct {
    pthread_mutex_t lock;
    struct stop_ticket *tickets; /* manual ones and those without a holder, then the others from the oldest on */
    struct stop_ticket *outages;
} queue = {.lock = PTHREAD_MUTEX_INITIALIZER};

static bool share_balancer(const struct stop_ticket *a, const struct stop_ticket *b)
{
    for (size_t i = 0; i < a->balancer_count; i++) {
        for (size_t k = 0; k < b->balancer_count; k++) {
            if (a->balancers[i] == b->balancers[k]) {
                return true;
            }
        }
    }
    return false;
}

static bool share_group(const struct stop_ticket *a, const struct stop_ticket *b)
{
    return (a->project == b->project && a->spread != NULL && str_eq(a->spread, b->spread)) || share_balancer(a, b);
}

static bool must_wait_for(const struct stop_ticket *own, const struct stop_ticket *other)
{
    if (own->manual && (other->manual || (!other->has_turn && other->expires_ms == 0))) {
        return false;
    }
    return other->expires_ms != 0 ? other->instance != own->instance && share_balancer(own, other)
                                  : share_group(own, other);
}

/* The holders of earlier tickets allocate in the arena too. */
static const char *copy_into_ticket(struct stop_ticket *ticket, const char *text)
{
    pthread_mutex_lock(&queue.lock);
    const char *copy = arena_strdup(&ticket->arena, text);
    pthread_mutex_unlock(&queue.lock);
    return copy;
}

static void ticket_destroy(struct stop_ticket *ticket)
{
    arena_clear(&ticket->arena);
    free(ticket);
}

/* Drops the tickets without a holder that belong to `instance`, or that expired before `before_ms`. Under the lock. */
static void drop_remains(int64_t instance, int64_t before_ms)
{
    struct stop_ticket *ticket = NULL, *next = NULL;
    LL_FOREACH_SAFE(queue.tickets, ticket, next)
    {
        if (ticket->expires_ms != 0 && (ticket->instance == instance || ticket->expires_ms < before_ms)) {
            LL_DELETE(queue.tickets, ticket);
            ticket_destroy(ticket);
        }
    }
}

static int read_balancers(struct sql *sql, void *ud, struct error *err)
{
    struct stop_ticket *ticket = ud;
    return backends_find_balancers(sql, ticket->instance, &ticket->arena, &ticket->balancers, &ticket->balancer_count,
                                   err);
}

static bool is_manual(const struct held *held)
{
    return held->priority == STOP_MANUAL || held->priority == STOP_FORCED;
}

static int add_ticket(struct held *held, struct error *err)
{
    if (held->ticket != NULL) {
        return STATUS_OK;
    }
    struct placement_rules rules;
    struct stop_ticket *ticket = xcalloc(1, sizeof *ticket);
    placement_rules_read(&held->instance->expanded.config, &rules);
    arena_init(&ticket->arena);
    ticket->manual = is_manual(held);
    ticket->instance = held->instance->id;
    ticket->project = held->instance->project_id;
    ticket->name = arena_strdup(&ticket->arena, held->instance->name);
    ticket->spread = rules.spread != DISTANCE_NONE ? arena_strdup(&ticket->arena, rules.among) : NULL;
    const int status = daemon_read(the_daemon, DB_LOCAL, read_balancers, ticket, NULL, err);
    if (status != STATUS_OK || (ticket->spread == NULL && ticket->balancer_count == 0)) {
        ticket_destroy(ticket);
        return status;
    }
    pthread_mutex_lock(&queue.lock);
    drop_remains(0, time_mono_ms());
    if (ticket->manual) {
        LL_PREPEND(queue.tickets, ticket);
    } else {
        LL_APPEND(queue.tickets, ticket);
    }
    pthread_mutex_unlock(&queue.lock);
    held->ticket = ticket;
    return STATUS_OK;
}

int stop_order_enter(struct held *held, struct error *err)
{
    return is_manual(held) ? STATUS_OK : add_ticket(held, err);
}

/* A copy of what a waiting instance needs to know about an earlier one. */
struct predecessor {
    int64_t instance, expires_ms;
    struct backend_service before;
    char name[256];
    bool failed, manual;
};

/* Without a predecessor, the instance has its turn. */
static bool find_predecessor(const struct held *held, struct predecessor *out)
{
    struct stop_ticket *own = held->ticket;
    pthread_mutex_lock(&queue.lock);
    for (const struct stop_ticket *outage = queue.outages; outage != NULL && own->failed == NULL;
         outage = outage->next) {
        if (str_eq(outage->outage_in, op_uuid(held->op)) && share_group(own, outage)) {
            own->failed = arena_strdup(&own->arena, outage->unanswered != NULL ? outage->unanswered : outage->name);
        }
    }
    const struct stop_ticket *other = queue.tickets;
    while (other != NULL && (other == own ? own->manual : !must_wait_for(own, other))) {
        other = other->next;
    }
    other = other != NULL ? other : own;
    own->has_turn = other == own;
    *out = (struct predecessor){.instance = other->instance, .expires_ms = other->expires_ms, .before = other->before};
    out->manual = other->manual;
    out->failed = own->failed != NULL;
    snprintf(out->name, sizeof out->name, "%s", out->failed ? own->failed : other->name);
    pthread_mutex_unlock(&queue.lock);
    return other != own;
}

struct power_lookup {
    int64_t instance;
    struct arena *arena;
    struct power power;
};

static int read_power(struct sql *sql, void *ud, struct error *err)
{
    struct power_lookup *in = ud;
    return power_read(sql, in->instance, in->arena, &in->power, err);
}

/* A backend that some members could not reach is awaited until it is as good as before. Either count shows that, in
 * case a member has come or gone. An instance that a user has stopped or deleted meanwhile is not awaited. */
static bool is_awaited(const struct predecessor *backend, struct arena *arena)
{
    struct power_lookup in = {.instance = backend->instance, .arena = arena};
    const struct backend_service before = backend->before;
    struct backend_service now;
    if (daemon_read(the_daemon, DB_LOCAL, read_power, &in, NULL, ERROR_IGNORED) == STATUS_OK &&
        !power_should_run(in.power.state)) {
        return false;
    }
    if (backends_read_service(backend->instance, &now, ERROR_IGNORED) != STATUS_OK) {
        return true;
    }
    return now.gaps > before.gaps ? before.gaps == 0 || now.uses < before.uses : now.gaps > 0 && now.uses == 0;
}

/* One look at a backend that has been started. Its ticket is dropped when the wait for it ends. */
static int poll_backend(struct held *held, const struct predecessor *backend, struct error *err)
{
    const bool awaited = is_awaited(backend, &held->arena);
    if (awaited && time_mono_ms() < backend->expires_ms) {
        usleep(BACKEND_POLL_MS * 1000);
        return STATUS_OK;
    }
    pthread_mutex_lock(&queue.lock);
    drop_remains(backend->instance, 0);
    pthread_mutex_unlock(&queue.lock);
    if (awaited && !backend->manual && held->priority == STOP_PLANNED) {
        held->ticket->unanswered = copy_into_ticket(held->ticket, backend->name);
        return error_set(err, STATUS_FAILED_PRECONDITION,
                         "\"%s\" of the same load balancer has not answered within %d seconds of its start",
                         backend->name, BACKEND_RECOVERY_MS / 1000);
    }
    return STATUS_OK;
}

static int may_stop(struct held *held, struct error *err)
{
    if (op_check_cancelled(held->op, err) != STATUS_OK) {
        return (int)err->code;
    }
    return held->owner != NULL ? held->owner->may_stop(held, err) : STATUS_OK;
}

static int await_predecessors(struct held *held, struct error *err)
{
    for (int64_t announced = 0, since_ms = 0;;) {
        struct predecessor earlier;
        const bool found = find_predecessor(held, &earlier);
        if (may_stop(held, err) != STATUS_OK) {
            return (int)err->code;
        }
        if (earlier.failed && held->priority == STOP_PLANNED) {
            return error_set(err, STATUS_ABORTED, "\"%s\" of the same spread group or load balancer does not run again",
                             earlier.name);
        }
        if (!found) {
            return STATUS_OK;
        }
        if (!daemon_leads(the_daemon)) {
            return error_not_leader(err, daemon_leader_id(the_daemon));
        }
        if (member_check_online(held->instance->member, err) != STATUS_OK) {
            return (int)err->code;
        }
        if (announced != earlier.instance) {
            announced = earlier.instance;
            since_ms = time_mono_ms();
            held_show_progress(held, "Waiting to stop", "after", earlier.name);
        }
        if ((earlier.manual || is_manual(held)) && time_mono_ms() - since_ms > MANUAL_WAIT_MS) {
            return error_set(err, STATUS_ABORTED,
                             "\"%s\" of the same spread group or load balancer is still being restarted or moved",
                             earlier.name);
        }
        if (earlier.expires_ms == 0) {
            usleep(STOP_ORDER_POLL_MS * 1000);
        } else if (poll_backend(held, &earlier, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
}

/* An instance that is still starting keeps the mark that it had to reach. After a user's request, which may have
 * changed anything, a backend that was in use is awaited only until one member uses it again. */
static void note_service(struct stop_ticket *ticket, bool returns)
{
    struct backend_service before = ticket->before;
    bool was_starting = ticket->starting, was_requested = false;
    pthread_mutex_lock(&queue.lock);
    for (const struct stop_ticket *other = queue.tickets; other != NULL; other = other->next) {
        if (other->expires_ms != 0 && other->instance == ticket->instance) {
            before = other->before;
            was_starting = !other->manual;
            was_requested = other->manual;
        }
    }
    drop_remains(ticket->instance, 0); /* Until now, the instances ahead of this one had to wait for its last start. */
    pthread_mutex_unlock(&queue.lock);
    if (returns && ticket->balancer_count > 0 && !was_starting &&
        backends_read_service(ticket->instance, &before, ERROR_IGNORED) != STATUS_OK) {
        before = (struct backend_service){.gaps = 1}; /* An outage of OVN blocks no evacuation. */
    }
    if (before.uses > 0 ? ticket->manual : was_requested) {
        before = (struct backend_service){.uses = 1, .gaps = INT32_MAX};
    }
    pthread_mutex_lock(&queue.lock);
    ticket->before = before;
    pthread_mutex_unlock(&queue.lock);
}

int stop_order_wait(struct held *held, bool returns, struct error *err)
{
    if (add_ticket(held, err) != STATUS_OK) {
        return (int)err->code;
    }
    struct stop_ticket *ticket = held->ticket;
    if (ticket == NULL) {
        return may_stop(held, err);
    }
    if (held->priority != STOP_FORCED && await_predecessors(held, err) != STATUS_OK) {
        return (int)err->code;
    }
    note_service(ticket, returns);
    ticket->starting = false;
    ticket->down = returns;
    return STATUS_OK;
}

void stop_order_note_up(struct held *held)
{
    struct error err = ERROR_INIT;
    if (stop_order_enter(held, &err) != STATUS_OK) {
        log_warn("evacuation.order", "instance=%s error=\"%s\"", held->instance->name, err.text);
    }
    if (held->ticket != NULL) {
        const bool was_unused = held->ticket->before.gaps > 0 && held->ticket->before.uses == 0;
        held->ticket->down = false;
        held->ticket->starting = held->ticket->balancer_count > 0 && !was_unused;
    }
}

void stop_order_yield(struct held *held)
{
    if (held->ticket != NULL) {
        pthread_mutex_lock(&queue.lock);
        held->ticket->has_turn = false;
        pthread_mutex_unlock(&queue.lock);
    }
}

static bool is_down(const struct held *held)
{
    return held->ticket->down && !held->gone && power_should_run(held->instance->power.state);
}

void stop_order_leave(struct held *held)
{
    struct stop_ticket *ticket = held->ticket;
    if (ticket == NULL) {
        return;
    }
    const bool down = is_down(held);
    held->ticket = NULL;
    pthread_mutex_lock(&queue.lock);
    for (struct stop_ticket *later = ticket->next; down && later != NULL; later = later->next) {
        if (later->expires_ms == 0 && share_group(ticket, later)) {
            later->failed = arena_strdup(&later->arena, ticket->name);
        }
    }
    LL_DELETE(queue.tickets, ticket);
    if (ticket->outage_in != NULL) {
        LL_PREPEND(queue.outages, ticket);
    } else if (ticket->starting) {
        drop_remains(ticket->instance, 0);
        ticket->expires_ms = time_mono_ms() + BACKEND_RECOVERY_MS;
        LL_PREPEND(queue.tickets, ticket);
    } else {
        ticket_destroy(ticket);
    }
    pthread_mutex_unlock(&queue.lock);
}

void stop_order_keep_outage(struct held *held, bool rests)
{
    struct error err = ERROR_INIT;
    if (rests && stop_order_enter(held, &err) != STATUS_OK) {
        log_warn("evacuation.order", "instance=%s error=\"%s\"", held->instance->name, err.text);
    }
    struct stop_ticket *ticket = held->ticket;
    if (ticket != NULL && (rests || ticket->unanswered != NULL || is_down(held))) {
        ticket->outage_in = copy_into_ticket(ticket, op_uuid(held->op));
    }
}

void stop_order_forget_outages(const struct op *op)
{
    struct stop_ticket *ticket = NULL, *next = NULL;
    pthread_mutex_lock(&queue.lock);
    LL_FOREACH_SAFE(queue.outages, ticket, next)
    {
        if (str_eq(ticket->outage_in, op_uuid(op))) {
            LL_DELETE(queue.outages, ticket);
            ticket_destroy(ticket);
        }
    }
    pthread_mutex_unlock(&queue.lock);
}

int stop_order_begin_restart(struct held *out, struct op *op, const struct instance *instance, bool forced,
                             struct error *err)
{
    *out = (struct held){.op = op, .id = instance->id, .priority = forced ? STOP_FORCED : STOP_MANUAL};
    arena_init(&out->arena);
    out->instance = arena_memdup(&out->arena, instance, sizeof *instance);
    return stop_order_wait(out, true, err);
}

void stop_order_end_restart(struct held *held)
{
    const struct instance *instance = held->instance;
    if (code_alive(instance_status(the_daemon, instance->member, instance->project, instance->name, NULL))) {
        stop_order_note_up(held);
    }
    held_release(held);
}
