/* See failover_addresses.h. */
#include "failover_addresses.h"

#include "assigned_addresses.h"
#include "proto/core/hint.h"
#include "server/agent/network/failover/failover.h"
#include "server/cluster/agents.h"
#include "server/cluster/members.h"
#include "server/model/networks/acl_rules.h"
#include "server/services/networks/delivery/rules.h"

#include <jansson.h>
#include <string.h>
#include <sys/socket.h>

enum { PROBE_TIMEOUT_MS = 5000, DRAIN_TIMEOUT_MS = 20000 };

static bool content_is_on(const char *content)
{
    json_t *json = json_loads(content, 0, NULL);
    const char *value = json_string_value(json_object_get(json_object_get(json, "config"), FAILOVER_KEY));
    bool on = false;
    on = value != NULL && parse_bool(value, &on) == 0 && on;
    json_decref(json);
    return on;
}

#define SELECT_LISTENERS(table, type)                                                                                  \
    "SELECT listen_address, name, '" type "', content FROM " table " CROSS JOIN networks ON networks.id = network_id"  \
    " WHERE instr(content, '\"" FAILOVER_KEY "\":') > 0"

int failover_addresses_load(struct sql *sql, struct arena *arena, struct stored_failover_address **out, size_t *count,
                            struct error *err)
{
    *out = NULL;
    *count = 0;
    static const char forwards[] = SELECT_LISTENERS("networks_forwards", "forward");
    static const char balancers[] = SELECT_LISTENERS("networks_load_balancers", "load-balancer");
    struct sql_stmt *rows = sql_query(sql, arena_printf(arena, "%s UNION ALL %s ORDER BY 1", forwards, balancers), "");
    while (sql_next(rows)) {
        if (content_is_on(sql_text(rows, 3))) {
            *out = arena_grow(arena, *out, *count, sizeof **out);
            (*out)[(*count)++] = (struct stored_failover_address){arena_strdup(arena, sql_text(rows, 0)),
                                                                  arena_strdup(arena, sql_text(rows, 1)),
                                                                  arena_strdup(arena, sql_text(rows, 2))};
        }
    }
    return sql_done(rows, err);
}

/* ---- checks in the database ---- */

/* Does not name the key, which `covey expose` sets without the user typing it. */
static int refuse(const char *address, const char *reason, struct error *err)
{
    return error_invalid(err, "config.failover", "The listen address %s cannot be a failover address, because it %s",
                         address, reason);
}

static int refuse_taken(const char *address, const char *reason, struct error *err)
{
    refuse(address, reason, err);
    return error_hint(err, "choose a free address of the LAN");
}

int failover_address_is_member(struct sql *sql, const char *address, bool *is_member, struct error *err)
{
    struct sql_stmt *row = sql_query(
        sql, "SELECT 1 FROM nodes WHERE address LIKE ?1 || ':%' OR address LIKE '[' || ?1 || ']:%'", "s", address);
    *is_member = sql_next(row);
    return sql_done(row, err);
}

static int check_new_address(struct sql *sql, const struct stored_network *network,
                             const struct failover_listener *next, struct error *err)
{
    struct subnet address;
    struct subnet subnet;
    if (!network->driver->spans_cluster || network->driver->logical) {
        return error_invalid(err, "config.failover",
                             "Cannot set \"" FAILOVER_KEY "\": the network must have bridge.mode=overlay");
    }
    if (next->member != 0) {
        return refuse(next->address, "belongs to one member; create it without a target", err);
    }
    if (packet_address_parse(next->address, &address) != 0) {
        return error_invalid(err, "listen_address", "Invalid listen address \"%.64s\"", next->address);
    }
    const char *own = settings_get(&network->config, address.family == AF_INET ? "ipv4.address" : "ipv6.address");
    if (own != NULL && subnet_parse(own, &subnet) == 0 && subnet_contains(&subnet, &address)) {
        return refuse(next->address, "is in the overlay's subnet, and not in the hosts' LAN", err);
    }
    if (subnet_parse("fe80::/10", &subnet) == 0 && subnet_contains(&subnet, &address)) {
        return refuse(next->address, "is a link-local address", err);
    }
    bool is_member = false;
    if (failover_address_is_member(sql, next->address, &is_member, err) != STATUS_OK) {
        return (int)err->code;
    }
    return is_member ? refuse_taken(next->address, "is the address of a cluster member", err) : STATUS_OK;
}

/* *is_new tells whether the listener turns failover on. */
static int check_listener(struct sql *sql, const struct stored_network *network, const struct failover_listener *next,
                          bool *is_new, struct arena *arena, struct error *err)
{
    struct stored_failover_address *stored = NULL;
    size_t count = 0;
    *is_new = false;
    if (!failover_is_on(next->config, next->config_count)) {
        return STATUS_OK;
    }
    if (failover_addresses_load(sql, arena, &stored, &count, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < count; i++) {
        if (str_eq(stored[i].address, next->address)) {
            return str_eq(stored[i].network, network->row.name) && !network->driver->logical
                       ? STATUS_OK
                       : refuse(next->address, "already fails over for another network", err);
        }
    }
    if (count >= FAILOVER_ADDRESSES_MAX) {
        return error_set(err, STATUS_RESOURCE_EXHAUSTED, "The cluster already has the maximum of %d failover addresses",
                         FAILOVER_ADDRESSES_MAX);
    }
    *is_new = true;
    return check_new_address(sql, network, next, err);
}

int failover_address_check(struct sql *sql, const struct stored_network *network, const struct failover_listener *next,
                           struct arena *arena, struct error *err)
{
    bool is_new = false;
    return check_listener(sql, network, next, &is_new, arena, err);
}

/* ---- checks on the link ---- */

struct probe {
    const struct caller *caller;
    const char *project, *network;
    const struct failover_listener *requested;
    struct arena *arena;
    bool is_new;
};

static int read_probe(struct sql *sql, void *ud, struct error *err)
{
    struct probe *probe = ud;
    struct stored_network network;
    if (listener_load_network(sql, probe->caller, probe->project, probe->network, probe->requested->address, &network,
                              probe->arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    return check_listener(sql, &network, probe->requested, &probe->is_new, probe->arena, err);
}

/* `questions` has one for each member of the view. */
static const char *find_obstacle(const struct agent_probe_link_address_question *questions,
                                 const Covey__Internal__V1__View *view, struct arena *arena)
{
    const char *failure = "";
    bool on_link = false;
    for (size_t i = 0; i < view->n_members; i++) {
        if (questions[i].answer != NULL && questions[i].answer->own) {
            return arena_printf(arena, "is in use on the host of %s", view->members[i]->name);
        }
    }
    for (size_t i = 0; i < view->n_members; i++) {
        const Covey__Internal__V1__ProbeLinkAddressResponse *answer = questions[i].answer;
        if (answer == NULL) {
            failure = arena_printf(arena, " (%s could not check: %s)", view->members[i]->name, questions[i].err.text);
        } else if (*answer->hwaddr != '\0') {
            return arena_printf(arena, "is in use by the host with MAC address %s", answer->hwaddr);
        } else {
            on_link = on_link || answer->on_link;
        }
    }
    return on_link ? NULL
                   : arena_printf(arena, "is not a host address in a subnet of any member's interfaces%s", failure);
}

const char *failover_addresses_find_obstacle(const char *const *addresses, size_t count, size_t *refused,
                                             struct arena *arena)
{
    const char *obstacle = NULL;
    if (count == 0) {
        return NULL;
    }
    /* A member may still hold an address for a listener that has ended with its instance. */
    rules_await_changed(PROBE_TIMEOUT_MS);
    const struct view *view = view_get();
    const size_t members = view->message->n_members;
    struct agent_probe_link_address_question *questions = arena_alloc(arena, (count * members + 1) * sizeof *questions);
    for (size_t i = 0; i < count * members; i++) {
        Covey__Internal__V1__ProbeLinkAddressRequest *request = arena_alloc(arena, sizeof *request);
        covey__internal__v1__probe_link_address_request__init(request);
        request->address = (char *)addresses[i / members];
        questions[i].member = view->message->members[i % members]->id;
        questions[i].request = request;
    }
    agent_probe_link_address_each(to_agents(arena, PROBE_TIMEOUT_MS), questions, count * members);
    for (size_t i = 0; i < count && obstacle == NULL; i++) {
        obstacle = find_obstacle(&questions[i * members], view->message, arena);
        *refused = i;
    }
    view_unref(view);
    return obstacle;
}

int failover_address_probe(const struct caller *caller, const char *project, const char *network,
                           const struct failover_listener *requested, struct arena *arena, struct error *err)
{
    struct probe probe = {caller, project, network, requested, arena};
    if (!failover_is_on(requested->config, requested->config_count)) {
        return STATUS_OK;
    }
    const int status = daemon_read(the_daemon, DB_LINEARIZABLE, read_probe, &probe, NULL, err);
    if (status != STATUS_OK || !probe.is_new) {
        return status;
    }
    size_t refused = 0;
    const char *obstacle = failover_addresses_find_obstacle(&requested->address, 1, &refused, arena);
    return obstacle != NULL ? refuse_taken(requested->address, obstacle, err) : STATUS_OK;
}

void failover_addresses_drain(uint64_t member)
{
    static const Covey__V1__Empty request = COVEY__V1__EMPTY__INIT;
    struct arena arena;
    if (!host_failover_is_used()) {
        return;
    }
    arena_init(&arena);
    /* A member that is unreachable has nothing to wait for. */
    agent_drain_failover_addresses(to_agent(member, &arena, DRAIN_TIMEOUT_MS), &request, NULL, ERROR_IGNORED);
    arena_clear(&arena);
}
