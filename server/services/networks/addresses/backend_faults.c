/* Reports the backends that do not answer, and the targets whose instance has no address. A scheduler job of the
 * leader, which sleeps while there is no load balancer. */
#include "backends.h"

#include "server/agent/network/ip_addresses.h"
#include "server/agent/system/conditions.h"
#include "server/cluster/members.h"
#include "server/core/base/table_watch.h"
#include "server/core/scheduler/scheduler.h"
#include "server/model/advice.h"
#include "server/model/culprits.h"
#include "server/model/networks/acl_rules.h"
#include "server/services/networks/delivery/drain.h"
#include "server/services/ovn/monitors.h"

#include "proto/core/speedup.h"

#include <stdatomic.h>
#include <stdcountof.h>
#include <string.h>

enum {
    CHECK_MS = 10000,
    PAUSE_MS = 1000,   /* between the checks that changes cause */
    CONFIRM_MS = 8000, /* a backend that has just started is no fault */
    NAMED_MAX = 3,     /* backends in one condition; the others are counted */
    RESUMES_MAX = 8,   /* commands in one fix */
    CODE_STOPPED = 102,
    CODE_FROZEN = 110,
};

static atomic_bool changed = true, has_balancers;
static atomic_uint_fast64_t checked_term;

/* Only the job uses this. */
static json_t *faults_since; /* for each backend that does not answer or is blocked, when that was first seen */

struct checked_balancer {
    struct placed_balancer placed;
    const char *project;
};

struct check {
    struct arena arena;
    struct checked_balancer *balancers;
    struct condition *found;
    size_t balancer_count, found_count;
    struct backend_survey survey;
    json_t *since; /* replaces faults_since */
    bool unconfirmed;
};

static void add_condition(struct check *check, struct condition condition)
{
    condition.kind = WARNING_BACKEND;
    condition.object = CONDITION_NETWORK;
    condition.by_leader = true;
    check->found = arena_grow(&check->arena, check->found, check->found_count, sizeof condition);
    check->found[check->found_count++] = condition;
}

/* ---- names without an address ---- */

/* For a row of add_missing_targets(). A name with a slash is in another project than the network. */
static Advice *removal_action(struct sql_stmt *row, const char *name, struct arena *arena)
{
    const char *network = sql_text(row, 2), *project = sql_text(row, 3), *listen = sql_text(row, 4);
    if (!str_eq(sql_text(row, 1), "load-balancer")) {
        return ACTION(arena, FORWARD_EDIT, .project = project, .name = network, .part = listen);
    }
    return strchr(name, '/') != NULL
               ? ACTION(arena, LOAD_BALANCER_EDIT, .project = project, .name = network, .part = listen)
               : ACTION(arena, UNEXPOSE, .project = project, .instance = name,
                        .flags = arena_printf(arena, "address=%s", listen));
}

/* Columns: the kind's noun, its command, network, project, listen address, content. */
static void add_missing_targets(struct check *check, struct sql_stmt *row)
{
    struct arena *arena = &check->arena;
    json_t *content = json_loads(sql_text(row, 5), 0, NULL);
    const char *name = NULL;
    const json_t *target = NULL;
    json_object_foreach(json_object_get(content, "targets"), name, target)
    {
        if (!str_empty(json_string_value(json_object_get(target, "address")))) {
            continue;
        }
        add_condition(
            check,
            (struct condition){
                .name = arena_strdup(arena, sql_text(row, 2)),
                .project = arena_strdup(arena, sql_text(row, 3)),
                .part = arena_printf(arena, "%s %s", sql_text(row, 4), name),
                .culprit = culprit_network(sql_text(row, 3), sql_text(row, 2), "", arena),
                .cause = arena_printf(arena, "The %s %s leads to the instance %s, which has no address in this network",
                                      sql_text(row, 0), sql_text(row, 4), name),
                .advice = advise(arena,
                                 "Remove the target with %p, unless its instance is about to get a NIC "
                                 "in the network.",
                                 removal_action(row, name, arena))});
    }
    json_decref(content);
}

#define SELECT_MISSING(words, table)                                                                                   \
    "SELECT " words ", n.name, p.name, listen_address, content FROM " table " JOIN networks AS n ON n.id = network_id" \
    " JOIN projects AS p ON p.id = n.project_id WHERE instr(content, ',\"address\":\"\"}')"

static int read_listeners(struct sql *sql, void *ud, struct error *err)
{
    struct check *check = ud;
    static const char forwards[] = SELECT_MISSING("'forward', 'forward'", "networks_forwards");
    static const char balancers[] = SELECT_MISSING("'load balancer', 'load-balancer'", "networks_load_balancers");
    const char *const queries[] = {forwards, balancers};
    for (size_t i = 0; i < countof(queries); i++) {
        struct sql_stmt *missing = sql_query(sql, queries[i], "");
        while (sql_next(missing)) {
            add_missing_targets(check, missing);
        }
        if (sql_done(missing, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    struct sql_stmt *rows = sql_query(sql,
                                      "SELECT " PLACED_BALANCER_COLUMNS ", p.name FROM networks_load_balancers AS b"
                                      " JOIN networks AS n ON n.id = b.network_id"
                                      " JOIN projects AS p ON p.id = n.project_id",
                                      "");
    while (sql_next(rows)) {
        struct checked_balancer one = {.project =
                                           arena_strdup(&check->arena, sql_text(rows, PLACED_BALANCER_COLUMN_COUNT))};
        if (placed_balancer_read(rows, &one.placed, &check->arena, err) != STATUS_OK ||
            placed_balancer_read_acls(sql, &one.placed, &check->arena, err) != STATUS_OK) {
            sql_done(rows, ERROR_IGNORED);
            return (int)err->code;
        }
        check->balancers = arena_grow(&check->arena, check->balancers, check->balancer_count, sizeof one);
        check->balancers[check->balancer_count++] = one;
    }
    return sql_done(rows, err);
}

/* ---- backends that do not answer ---- */

int backends_read_holder(struct sql *sql, void *ud, struct error *err)
{
    struct address_holder *holder = ud;
    struct subnet address;
    const bool ipv4 = address_parse(holder->address, &address) == 0 && strchr(holder->address, ':') == NULL;
    struct sql_stmt *row =
        sql_query(sql,
                  "SELECT i.node_id, p.name, i.name, a.options, i.id, a.device FROM networks_addresses AS a"
                  " JOIN instances AS i ON i.id = a.instance_id JOIN projects AS p ON p.id = i.project_id"
                  " WHERE a.network_id = ?1 AND a.ipv4 = ?2 OR a.network_id = ?1 AND a.ipv6 = ?3",
                  "iis", holder->network, (int64_t)(ipv4 ? ipv4_number(&address) : 0), holder->address);
    if (sql_next(row)) {
        holder->member = (uint64_t)sql_int(row, 0);
        holder->project = arena_strdup(holder->arena, sql_text(row, 1));
        holder->name = arena_strdup(holder->arena, sql_text(row, 2));
        holder->options = arena_strdup(holder->arena, sql_text(row, 3));
        holder->instance = sql_int(row, 4);
        holder->device = arena_strdup(holder->arena, sql_text(row, 5));
    }
    return sql_done(row, err);
}

/* The member is 0 if no instance is known to have the address. */
static struct address_holder find_holder(const struct placed_balancer *placed, const char *address, struct arena *arena)
{
    struct address_holder holder = {.network = placed->network_id, .address = address, .arena = arena};
    if (daemon_read(the_daemon, DB_LOCAL, backends_read_holder, &holder, NULL, ERROR_IGNORED) != STATUS_OK) {
        holder.member = 0;
    }
    return holder;
}

static bool has_status(const struct address_holder *holder, int64_t code)
{
    return holder->member != 0 &&
           instance_status(the_daemon, holder->member, holder->project, holder->name, NULL) == code;
}

static bool is_confirmed(struct check *check, const struct placed_balancer *placed, const char *endpoint)
{
    const char *key = arena_printf(&check->arena, "%lld %s", (long long)placed->id, endpoint);
    const json_t *seen = json_object_get(faults_since, key);
    const int64_t since_ms = seen != NULL ? json_integer_value(seen) : time_mono_ms();
    const bool confirmed = time_mono_ms() - since_ms >= speedup_shorten(CONFIRM_MS);
    json_object_set_new(check->since, key, json_integer(since_ms));
    check->unconfirmed = check->unconfirmed || !confirmed;
    return confirmed;
}

struct remedy {
    Advice *resumes; /* the commands for the first paused instances; NULL if none is */
    bool has_more_paused, has_dead_service;
};

static void note_paused(struct remedy *remedy, const struct address_holder *holder, struct arena *arena)
{
    Advice *resumes = advice_join(remedy->resumes, ", ",
                                  ACTION(arena, UNPAUSE, .project = holder->project, .instance = holder->name), arena);
    if (resumes->n_actions > RESUMES_MAX) {
        remedy->has_more_paused = true;
    } else {
        remedy->resumes = resumes;
    }
}

static Advice *describe_remedy(const struct remedy *remedy, struct arena *arena)
{
    if (remedy->resumes == NULL) {
        return PLAIN_ADVICE("Start the service in each instance");
    }
    return advise(arena, "Resume the paused instance%s with %p%s%s", remedy->resumes->n_actions > 1 ? "s" : "",
                  remedy->resumes, remedy->has_more_paused ? " and so on" : "",
                  remedy->has_dead_service ? ", and start the service in each other instance" : "");
}

static void check_balancer(struct check *check, const struct checked_balancer *checked)
{
    const struct placed_balancer *placed = &checked->placed;
    struct arena *arena = &check->arena;
    const char *list = "", *culprit = NULL;
    size_t count = 0;
    struct remedy remedy = {};
    for (size_t i = 0; i < placed->endpoints.count; i++) {
        const struct balancer_endpoint *endpoint = &placed->endpoints.items[i];
        const struct endpoint_health health = backend_survey_health(&check->survey, placed, endpoint, arena);
        const bool partly = health.unreachable_count > 0;
        const bool is_down = partly || str_eq(health.status, "offline");
        if (*endpoint->address == '\0' || (!is_down && !str_eq(health.status, "draining"))) {
            continue;
        }
        const struct address_holder holder = find_holder(placed, endpoint->address, arena);
        const bool is_paused = has_status(&holder, CODE_FROZEN);
        /* A stopped instance is as a user wants it, or has a condition of its own. A paused one counts as running. */
        if (!(is_down || is_paused) || has_status(&holder, CODE_STOPPED) ||
            !is_confirmed(check, placed, endpoint->key)) {
            continue;
        }
        if (is_paused) {
            note_paused(&remedy, &holder, arena);
        } else {
            remedy.has_dead_service = true;
        }
        /* A backend on an absent member must not hide one whose service has failed. */
        if (!partly && holder.member != 0 && (culprit == NULL || member_connected(holder.member))) {
            culprit = culprit_instance(holder.project, holder.name, arena);
        }
        const char *item = arena_printf(arena, "%s (%s/%d%s%s%s)", endpoint->backend->name, endpoint->listen->protocol,
                                        endpoint->port, partly ? ", on " : "", partly ? health.unreachable_from[0] : "",
                                        health.unreachable_count > 1 ? " and other members" : "");
        if (strstr(list, arena_printf(arena, " %s", item)) == NULL && count++ < NAMED_MAX) {
            list = arena_printf(arena, "%s%s %s", list, count > 1 ? "," : "", item);
        }
    }
    if (count == 0) {
        return;
    }
    add_condition(
        check,
        (struct condition){.name = placed->network,
                           .project = checked->project,
                           .part = placed->listen,
                           .culprit = culprit,
                           .cause = arena_printf(arena, "The load balancer %s gets no answer from%s%s", placed->listen,
                                                 list, count > NAMED_MAX ? " and other backends" : ""),
                           .advice = advise(arena, "%p; %p shows the backends.", describe_remedy(&remedy, arena),
                                            ACTION(arena, LOAD_BALANCER_INFO, .project = checked->project,
                                                   .name = placed->network, .part = placed->listen))});
}

/* Names the first blocked port, because each may need another rule. */
static void check_acls(struct check *check, const struct checked_balancer *checked)
{
    const struct placed_balancer *placed = &checked->placed;
    struct arena *arena = &check->arena;
    for (size_t i = 0; i < placed->endpoints.count; i++) {
        const struct balancer_endpoint *endpoint = &placed->endpoints.items[i];
        const struct acl_passage *passage = &placed->passages[i];
        if (passage->admits != ACL_NO_CLIENTS || !is_confirmed(check, placed, endpoint->key)) {
            continue;
        }
        const char *protocol = endpoint->listen->protocol, *port = arena_printf(arena, "%d", endpoint->port);
        const Advice *advice =
            passage->is_denied
                ? advise(arena, "Remove or narrow that rule with %p",
                         ACTION(arena, ACL_EDIT, .project = checked->project, .name = passage->acl))
                : advise(arena, "Allow the port for all instances that have this ACL with %p",
                         ACTION(arena, ACL_RULE_ADD, .project = checked->project, .name = passage->acl,
                                .config = {{"action", "allow"}, {"protocol", protocol}, {"destination_port", port}}));
        add_condition(
            check,
            (struct condition){
                .name = placed->network,
                .project = checked->project,
                .part = arena_printf(arena, "%s/acls", placed->listen),
                .culprit = culprit_network(checked->project, placed->network, "", arena),
                .cause = arena_printf(
                    arena, "No client reaches %s (%s/%s) through the load balancer %s. %s rule of the ACL %s %s it",
                    endpoint->backend->name, protocol, port, placed->listen, passage->is_denied ? "A" : "No",
                    passage->acl, passage->is_denied ? "blocks" : "allows"),
                .advice = advise(arena, "%p, or remove the port from the load balancer.", advice)});
        return;
    }
}

static void check_balancers(struct check *check)
{
    bool overlays = false;
    bool ovn = false;
    for (size_t i = 0; i < check->balancer_count; i++) {
        const struct placed_balancer *placed = &check->balancers[i].placed;
        overlays = overlays || !placed->is_ovn;
        ovn = ovn || (placed->is_ovn && placed->checks_health);
    }
    atomic_store(&has_balancers, check->balancer_count > 0);
    if (overlays) {
        backend_survey_overlays(&check->survey);
    }
    if (ovn) {
        ovn_read_monitors(&check->survey.ovn, ERROR_IGNORED); /* An outage of OVN has its own condition. */
    }
    for (size_t i = 0; i < check->balancer_count; i++) {
        check_balancer(check, &check->balancers[i]);
        check_acls(check, &check->balancers[i]);
    }
}

/* ---- the job ---- */

static void run_check(void)
{
    const uint64_t term = daemon_leading_term(the_daemon);
    struct check check = {.since = json_object()};
    struct error err = ERROR_INIT;
    const bool new_term = atomic_exchange(&checked_term, term) != term;
    if (new_term) {
        json_object_clear(faults_since);
    }
    arena_init(&check.arena);
    if (daemon_read(the_daemon, DB_LOCAL, read_listeners, &check, NULL, &err) == STATUS_OK) {
        if (new_term && check.balancer_count > 0) {
            drains_end_stale(term);
        }
        check_balancers(&check);
        conditions_replace_so_far(WARNING_BACKEND, check.found, check.found_count, !check.unconfirmed);
    } else {
        log_info("network.backend", "error=\"%s\"", err.text);
        scheduler_fail(&err);
        atomic_store(&has_balancers, true); /* to be repeated */
    }
    json_decref(faults_since);
    faults_since = check.since;
    backend_survey_clear(&check.survey);
    arena_clear(&check.arena);
}

static bool is_check_due(int64_t elapsed_ms)
{
    return elapsed_ms >= PAUSE_MS &&
           (atomic_exchange(&changed, false) || atomic_load(&checked_term) != daemon_leading_term(the_daemon) ||
            (atomic_load(&has_balancers) && elapsed_ms >= speedup_shorten(CHECK_MS)));
}

static void note_change(void)
{
    atomic_store(&changed, true);
}

void backend_faults_bind(void)
{
    static const char *const tables[] = {"networks", "networks_forwards", "networks_load_balancers", NULL};
    static const struct table_watch watch = {tables, note_change};
    static const struct scheduler_job job = {
        .name = "backends", .is_due = is_check_due, .run = run_check, .settles = true};
    table_watch_add(&watch);
    scheduler_add(&job);
}
