/* See backend_health.h. */
#include "backend_health.h"

#include "backends.h"
#include "bridge_nics.h"
#include "covey/internal/v1/backends.call.h"
#include "proto/core/cleanup.h"
#include "server/cluster/members.h"
#include "server/model/syntax.h"
#include "server/services/networks/delivery/catch_up.h"
#include "server/services/networks/delivery/drain.h"
#include "server/services/networks/delivery/rules.h"
#include "server/services/networks/read/ovn_networks.h"
#include "server/services/ovn/monitors.h"
#include "server/services/ovn/withdrawals.h"

#include <stdlib.h>
#include <string.h>

typedef Covey__V1__NetworkLoadBalancerBackendHealth BackendHealth;
typedef Covey__V1__NetworkLoadBalancerState__BackendHealthEntry HealthEntry;

int placed_balancer_read(struct sql_stmt *row, struct placed_balancer *out, struct arena *arena, struct error *err)
{
    const Covey__V1__NetworkLoadBalancer *balancer =
        balancer_read(sql_text(row, 4), sql_text(row, 5), TARGETS_SUBSTITUTED, arena, err);
    if (balancer == NULL) {
        return (int)err->code;
    }
    *out = (struct placed_balancer){.id = sql_int(row, 0),
                                    .network_id = sql_int(row, 1),
                                    .network = arena_strdup(arena, sql_text(row, 2)),
                                    .listen = balancer->listen_address,
                                    .is_ovn = sql_int(row, 3) == NETWORK_OVN,
                                    .checks_health = balancer_read_settings(balancer).checks_health,
                                    .balancer = balancer};
    out->endpoints = balancer_list_endpoints(balancer, out->is_ovn, arena);
    return STATUS_OK;
}

/* ---- ACLs ---- */

static int add_acls(struct sql *sql, int64_t project, const struct settings *user, struct acl_filter *filter,
                    struct arena *arena, struct error *err)
{
    char name[ACL_ITEM_BYTES];
    for (const char *at = settings_get(user, "security.acls"); config__next_item(&at, name, sizeof name);) {
        AUTO(free_memory) char *content = NULL;
        if (sql_get_text(sql, &content, err, "SELECT content FROM networks_acls WHERE project_id = ?1 AND name = ?2",
                         "is", project, name) != STATUS_OK) {
            return (int)err->code;
        }
        filter->acls = arena_grow(arena, (void *)filter->acls, filter->count, sizeof(void *));
        filter->acls[filter->count] = acl_read(name, content, arena, err);
        if (filter->acls[filter->count] == NULL) {
            return (int)err->code;
        }
        filter->count++;
    }
    const char *action = settings_get(user, "security.acls.default.ingress.action");
    filter->allows_by_default = action != NULL ? str_eq(action, "allow") : filter->allows_by_default;
    return STATUS_OK;
}

/* A connection must pass both filters. */
struct backend_filters {
    struct acl_filter network, nic;
};

/* OVN applies a NIC's ACLs together with those of its network. On an overlay, they are a second filter. */
static int add_acls_of_nic(struct sql *sql, const struct stored_network *network, bool is_ovn, const char *address,
                           struct backend_filters *filters, struct arena *arena, struct error *err)
{
    struct address_holder holder = {.network = network->row.id, .address = address, .arena = arena};
    struct settings options;
    if (backends_read_holder(sql, &holder, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (holder.member == 0) {
        return STATUS_OK;
    }
    if (is_ovn) {
        options = ovn_nic_options_read(holder.options, arena);
    } else if (bridge_nic_read_options(sql, holder.instance, holder.device, &options, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    return add_acls(sql, network->project_id, &options, is_ovn ? &filters->network : &filters->nic, arena, err);
}

static struct acl_passage find_passage(const struct backend_filters *filters, const struct balancer_endpoint *endpoint)
{
    const char *protocol = endpoint->listen->protocol;
    const struct acl_passage first = acl_passage_find(&filters->network, protocol, endpoint->address, endpoint->port);
    const struct acl_passage second = acl_passage_find(&filters->nic, protocol, endpoint->address, endpoint->port);
    return second.admits > first.admits ? second : first;
}

int placed_balancer_read_acls(struct sql *sql, struct placed_balancer *placed, struct arena *arena, struct error *err)
{
    struct stored_network network;
    struct backend_filters common = {0}, filters = {0};
    if (network_load_id(sql, placed->network_id, &network, arena, err) != STATUS_OK ||
        add_acls(sql, network.project_id, &network.config, &common.network, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    placed->passages = arena_alloc(arena, (placed->endpoints.count + 1) * sizeof *placed->passages);
    for (size_t i = 0; i < placed->endpoints.count; i++) {
        const struct balancer_endpoint *one = &placed->endpoints.items[i];
        if (i == 0 || one->backend != one[-1].backend) {
            filters = common;
            if (add_acls_of_nic(sql, &network, placed->is_ovn, one->address, &filters, arena, err) != STATUS_OK) {
                return (int)err->code;
            }
        }
        placed->passages[i] = find_passage(&filters, one);
    }
    return STATUS_OK;
}

int placed_balancer_load(struct sql *sql, int64_t network, const char *address, struct placed_balancer *out,
                         struct arena *arena, struct error *err)
{
    *out = (struct placed_balancer){0};
    struct sql_stmt *row =
        sql_query(sql,
                  "SELECT " PLACED_BALANCER_COLUMNS " FROM networks_load_balancers AS b"
                  " JOIN networks AS n ON n.id = b.network_id WHERE n.id = ?1 AND listen_address = ?2",
                  "is", network, address);
    if (sql_next(row) && (placed_balancer_read(row, out, arena, err) != STATUS_OK ||
                          placed_balancer_read_acls(sql, out, arena, err) != STATUS_OK)) {
        sql_done(row, ERROR_IGNORED);
        return (int)err->code;
    }
    return sql_done(row, err);
}

/* ---- asking ---- */

struct inquiry {
    const struct view *view;
    const Covey__Internal__V1__ListBackendsRequest *request;
    pthread_mutex_t lock; /* protects `reports` */
    json_t *reports;
};

static char *report_key(const char *network, const char *listen, const char *endpoint, const char *status,
                        struct arena *arena)
{
    return arena_printf(arena, "%s %s %s %s", network, listen, endpoint, status);
}

static void ask_member(void *ud, size_t index, struct arena *arena)
{
    struct inquiry *inquiry = ud;
    const Covey__Internal__V1__ViewMember *member = inquiry->view->message->members[index];
    Covey__Internal__V1__ListBackendsResponse *response = NULL;
    if (member->state == MEMBER_PENDING ||
        backend_agent_list_backends(to_agent(member->id, arena, BACKEND_CALL_MS), inquiry->request, &response,
                                    ERROR_IGNORED) != STATUS_OK) {
        return;
    }
    pthread_mutex_lock(&inquiry->lock);
    for (size_t i = 0; i < response->n_reports; i++) {
        const Covey__Internal__V1__BackendReport *report = response->reports[i];
        const char *key = report_key(report->network, report->listen_address, report->endpoint, report->status, arena);
        if (json_object_get(inquiry->reports, key) == NULL) {
            json_object_set_new(inquiry->reports, key, json_array());
        }
        json_array_append_new(json_object_get(inquiry->reports, key), json_string(member->name));
    }
    pthread_mutex_unlock(&inquiry->lock);
}

static void ask_members(struct backend_survey *survey, const char *network, const char *listen)
{
    Covey__Internal__V1__ListBackendsRequest request = COVEY__INTERNAL__V1__LIST_BACKENDS_REQUEST__INIT;
    request.network = (char *)network;
    request.listen_address = (char *)listen;
    survey->overlays = json_object();
    struct inquiry inquiry = {view_get(), &request, PTHREAD_MUTEX_INITIALIZER, survey->overlays};
    members_each(inquiry.view->message->n_members, ask_member, &inquiry);
    view_unref(inquiry.view);
}

void backend_survey_overlays(struct backend_survey *survey)
{
    ask_members(survey, "", "");
}

int backend_survey_one(struct backend_survey *survey, const struct placed_balancer *placed, struct error *err)
{
    if (placed->is_ovn) {
        return placed->checks_health ? ovn_read_monitors(&survey->ovn, err) : STATUS_OK;
    }
    ask_members(survey, placed->network, placed->listen);
    return STATUS_OK;
}

void backend_survey_clear(struct backend_survey *survey)
{
    json_decref(survey->overlays);
    json_decref(survey->ovn);
    *survey = (struct backend_survey){0};
}

/* ---- combining ---- */

static int compare_names(const void *a, const void *b)
{
    return strcmp(*(char *const *)a, *(char *const *)b);
}

static struct endpoint_health degraded_health(const json_t *members, struct arena *arena)
{
    struct endpoint_health health = {.status = "degraded", .unreachable_count = json_array_size(members)};
    health.unreachable_from = arena_alloc(arena, (health.unreachable_count + 1) * sizeof(char *));
    for (size_t i = 0; i < health.unreachable_count; i++) {
        health.unreachable_from[i] = arena_strdup(arena, json_string_value(json_array_get(members, i)));
    }
    qsort((void *)health.unreachable_from, health.unreachable_count, sizeof(char *), compare_names);
    return health;
}

static struct endpoint_health overlay_health(const json_t *reports, const struct placed_balancer *placed,
                                             const char *endpoint, struct arena *arena)
{
    enum { ONLINE, UNKNOWN, DRAINING, OFFLINE, STATUS_COUNT };
    static const char *const names[STATUS_COUNT] = {"online", "unknown", "draining", "offline"};
    const json_t *members[STATUS_COUNT];
    for (size_t i = 0; i < STATUS_COUNT; i++) {
        members[i] = json_object_get(reports, report_key(placed->network, placed->listen, endpoint, names[i], arena));
    }
    struct endpoint_health health = {.status = names[UNKNOWN]};
    if (members[DRAINING] != NULL) {
        health.status = names[DRAINING];
    } else if (members[OFFLINE] != NULL && members[ONLINE] != NULL) {
        health = degraded_health(members[OFFLINE], arena);
    } else if (members[OFFLINE] != NULL) {
        health.status = names[OFFLINE];
    } else if (members[ONLINE] != NULL && members[UNKNOWN] == NULL && placed->checks_health) {
        health.status = names[ONLINE]; /* Without health checks, a backend is no longer probed once it has answered. */
    }
    health.uses = json_array_size(members[ONLINE]);
    health.gaps =
        json_array_size(members[UNKNOWN]) + json_array_size(members[DRAINING]) + json_array_size(members[OFFLINE]);
    health.gaps += health.uses + health.gaps == 0; /* No member has reported it. */
    return health;
}

static struct endpoint_health ovn_health(const json_t *monitors, const struct placed_balancer *placed,
                                         const struct balancer_endpoint *endpoint)
{
    const enum ovn_backend_state state = ovn_backend_state(placed->network_id, endpoint->address);
    if (state != OVN_BACKEND_IN_USE) {
        return (struct endpoint_health){.status = state == OVN_BACKEND_DRAINING ? "draining" : "offline", .gaps = 1};
    }
    if (!placed->checks_health) {
        return (struct endpoint_health){.status = "unknown", .uses = 1};
    }
    const char *status = ovn_monitor_status(monitors, placed->network_id, endpoint->key);
    const bool online = str_eq(status, "online");
    return (struct endpoint_health){.status = status, .uses = online, .gaps = !online};
}

struct endpoint_health backend_survey_health(const struct backend_survey *survey, const struct placed_balancer *placed,
                                             const struct balancer_endpoint *endpoint, struct arena *arena)
{
    if (*endpoint->address == '\0') {
        return (struct endpoint_health){.status = "offline", .gaps = 1};
    }
    const enum acl_clients admits =
        placed->passages != NULL ? placed->passages[endpoint - placed->endpoints.items].admits : ACL_ALL_CLIENTS;
    if (admits == ACL_NO_CLIENTS) {
        return (struct endpoint_health){.status = "blocked", .reason = "ACLs admit no client from outside", .gaps = 1};
    }
    struct endpoint_health health = placed->is_ovn ? ovn_health(survey->ovn, placed, endpoint)
                                                   : overlay_health(survey->overlays, placed, endpoint->key, arena);
    health.reason = admits == ACL_SOME_CLIENTS ? "ACLs admit only some clients" : NULL;
    return health;
}

/* ---- the API's form ---- */

static HealthEntry *create_entry(const Covey__V1__NetworkLoadBalancerBackend *backend, struct arena *arena)
{
    HealthEntry *entry = arena_alloc(arena, sizeof *entry);
    covey__v1__network_load_balancer_state__backend_health_entry__init(entry);
    entry->key = backend->name;
    entry->value = arena_alloc(arena, sizeof *entry->value);
    covey__v1__network_load_balancer_backend_health__init(entry->value);
    entry->value->address = backend->target_address;
    return entry;
}

static void add_port(BackendHealth *backend, const struct balancer_endpoint *endpoint, struct endpoint_health health,
                     struct arena *arena)
{
    Covey__V1__NetworkLoadBalancerPortHealth *port = arena_alloc(arena, sizeof *port);
    covey__v1__network_load_balancer_port_health__init(port);
    port->protocol = endpoint->listen->protocol;
    port->port = endpoint->port;
    port->status = (char *)health.status;
    port->reason = (char *)(health.reason != NULL ? health.reason : "");
    port->unreachable_from = health.unreachable_from;
    port->n_unreachable_from = health.unreachable_count;
    backend->ports = arena_grow(arena, backend->ports, backend->n_ports, sizeof(void *));
    backend->ports[backend->n_ports++] = port;
}

int backend_health_describe(const struct placed_balancer *placed, Covey__V1__NetworkLoadBalancerState **out,
                            struct arena *arena, struct error *err)
{
    const Covey__V1__NetworkLoadBalancer *balancer = placed->balancer;
    struct backend_survey survey = {0};
    if (backend_survey_one(&survey, placed, err) != STATUS_OK) {
        return error_prefix(err, "Failed to read the health of the backends from OVN");
    }
    Covey__V1__NetworkLoadBalancerState *state = *out = arena_alloc(arena, sizeof *state);
    covey__v1__network_load_balancer_state__init(state);
    state->backend_health = arena_alloc(arena, (balancer->n_backends + 1) * sizeof(void *));
    json_t *listed = json_object(); /* Several listen ports can lead to one port of a backend. */
    for (size_t i = 0; i < balancer->n_backends; i++) {
        HealthEntry *entry = state->backend_health[state->n_backend_health++] =
            create_entry(balancer->backends[i], arena);
        for (size_t k = 0; k < placed->endpoints.count; k++) {
            const struct balancer_endpoint *endpoint = &placed->endpoints.items[k];
            if (endpoint->backend == balancer->backends[i] && json_object_get(listed, endpoint->key) == NULL) {
                json_object_set_new(listed, endpoint->key, json_true());
                add_port(entry->value, endpoint, backend_survey_health(&survey, placed, endpoint, arena), arena);
            }
        }
        json_object_clear(listed);
    }
    json_decref(listed);
    backend_survey_clear(&survey);
    return STATUS_OK;
}
