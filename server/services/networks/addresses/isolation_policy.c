/* See isolation_policy.h. */
#include "isolation_policy.h"

#include "instance_ports.h"
#include "proto/core/cleanup.h"
#include "proto/core/fnv.h"
#include "server/cluster/facts.h"
#include "server/core/base/background_task.h"
#include "server/core/base/restrictions.h"
#include "server/core/base/table_watch.h"
#include "server/services/networks/delivery/rules.h"

#include <stdatomic.h>

enum { GAP_MS = 200, RETRY_MS = 3000 };

typedef Covey__Internal__V1__IsolationPolicy Policy;

static struct {
    atomic_bool serves, has_projects;
    _Atomic uint64_t digest; /* of the policy that was read last; 0 for the empty one */
    atomic_bool unsent;      /* some member may have an earlier one */
} state;

/* ---- reading ---- */

static int read_projects(struct sql *sql, Policy *policy, struct arena *arena, struct error *err)
{
    struct sql_stmt *rows = sql_query(sql,
                                      "SELECT p.name, c.key, c.value FROM projects_config AS c JOIN projects AS p"
                                      " ON p.id = c.project_id WHERE c.key IN ('restricted',"
                                      " 'restricted.networks.isolation', 'restricted.networks.destinations')"
                                      " ORDER BY p.name",
                                      "");
    for (bool has_row = sql_next(rows); has_row;) {
        char *name = arena_strdup(arena, sql_text(rows, 0));
        struct settings config = {0};
        struct restrictions rules;
        for (; has_row && str_eq(sql_text(rows, 0), name); has_row = sql_next(rows)) {
            settings_set(&config, sql_text(rows, 1), sql_text(rows, 2), arena);
        }
        restrictions_from(&rules, &config, arena);
        if (restriction_isolates(&rules)) {
            Covey__Internal__V1__IsolatedProject *project = arena_alloc(arena, sizeof *project);
            covey__internal__v1__isolated_project__init(project);
            project->name = name;
            project->destinations = (char *)restriction_value(&rules, "restricted.networks.destinations");
            policy->projects = arena_grow(arena, policy->projects, policy->n_projects, sizeof(void *));
            policy->projects[policy->n_projects++] = project;
        }
    }
    return sql_done(rows, err);
}

static Covey__Internal__V1__MemberAddresses *describe_member(uint64_t id, struct arena *arena)
{
    Covey__Internal__V1__MemberAddresses *member = arena_alloc(arena, sizeof *member);
    struct host_facts *facts = NULL;
    covey__internal__v1__member_addresses__init(member);
    member->member = id;
    members_facts(&id, 1, &facts);
    for (size_t i = 0; facts != NULL && i < facts->count; i++) {
        if (facts->items[i].kind == SOURCE_OWN_ADDRESS) {
            member->addresses = arena_grow(arena, member->addresses, member->n_addresses, sizeof(void *));
            member->addresses[member->n_addresses++] = arena_strdup(arena, facts->items[i].name);
        }
    }
    host_facts_unref(facts);
    return member;
}

static int read_members(struct sql *sql, Policy *policy, struct arena *arena, struct error *err)
{
    struct sql_stmt *rows = sql_query(sql, "SELECT id FROM nodes ORDER BY id", "");
    while (sql_next(rows)) {
        policy->members = arena_grow(arena, policy->members, policy->n_members, sizeof(void *));
        policy->members[policy->n_members++] = describe_member((uint64_t)sql_int(rows, 0), arena);
    }
    return sql_done(rows, err);
}

static void add_port(Policy *policy, uint64_t member, const char *address, const char *protocol, const char *ports,
                     struct arena *arena)
{
    Covey__Internal__V1__MemberPort *port = arena_alloc(arena, sizeof *port);
    covey__internal__v1__member_port__init(port);
    port->member = member;
    port->address = (char *)address;
    port->protocol = (char *)protocol;
    port->ports = (char *)ports;
    policy->ports = arena_grow(arena, policy->ports, policy->n_ports, sizeof(void *));
    policy->ports[policy->n_ports++] = port;
}

static int read_proxies(struct sql *sql, Policy *policy, struct arena *arena, struct error *err)
{
    struct host_proxy *proxies = NULL;
    size_t count = 0;
    if (host_proxies_read(sql, arena, &proxies, &count, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < count; i++) {
        const struct proxy_address *listen = &proxies[i].listen;
        if (listen->protocol != PROXY_UNIX && !proxy_address_loopback(listen)) {
            add_port(policy, proxies[i].member, proxy_address_any(listen) ? "" : listen->host,
                     listen->protocol == PROXY_UDP ? "udp" : "tcp", listen->ports, arena);
        }
    }
    return STATUS_OK;
}

/* Every member translates the other forwards itself. */
static int read_forwards(struct sql *sql, Policy *policy, struct arena *arena, struct error *err)
{
    struct sql_stmt *rows = sql_query(
        sql, "SELECT node_id, listen_address, content FROM networks_forwards WHERE node_id IS NOT NULL ORDER BY id",
        "");
    while (sql_next(rows)) {
        const uint64_t member = (uint64_t)sql_int(rows, 0);
        const Covey__V1__NetworkForward *forward = forward_read(sql_text(rows, 1), sql_text(rows, 2), arena, err);
        if (forward == NULL) {
            sql_done(rows, ERROR_IGNORED);
            return (int)err->code;
        }
        for (size_t i = 0; i < forward->n_ports; i++) {
            add_port(policy, member, forward->listen_address, forward->ports[i]->protocol,
                     forward->ports[i]->listen_port, arena);
        }
        if (forward_default_target(forward) != NULL) {
            add_port(policy, member, forward->listen_address, "", "", arena);
        }
    }
    return sql_done(rows, err);
}

static int64_t send_changed(void *ud);
static struct background_task sender = {.name = "isolation", .run = send_changed, .gap_ms = GAP_MS};

/* Whoever reads another policy than the last one may give it to a single member, so all have to get it. */
static void note_policy(const Policy *policy, struct arena *arena)
{
    const size_t size = protobuf_c_message_get_packed_size(&policy->base);
    uint8_t *packed = arena_alloc(arena, size + 1);
    protobuf_c_message_pack(&policy->base, packed);
    const uint64_t digest = size > 0 ? fnv64(FNV64_BASIS, (const char *)packed, size) : 0;
    state.has_projects = policy->n_projects > 0;
    if (atomic_exchange(&state.digest, digest) != digest) {
        state.unsent = true;
        background_task_request(&sender);
    }
}

static int read_policy(struct sql *sql, struct arena *arena, Policy **out, struct error *err)
{
    Policy *policy = *out = arena_alloc(arena, sizeof *policy);
    covey__internal__v1__isolation_policy__init(policy);
    if (read_projects(sql, policy, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (policy->n_projects > 0 &&
        (read_members(sql, policy, arena, err) != STATUS_OK || read_proxies(sql, policy, arena, err) != STATUS_OK ||
         read_forwards(sql, policy, arena, err) != STATUS_OK)) {
        return (int)err->code;
    }
    note_policy(policy, arena);
    return STATUS_OK;
}

/* ---- sending ---- */

static int compare_policy(struct sql *sql, void *ud, struct error *err)
{
    AUTO(arena_clear) struct arena arena;
    Policy *policy = NULL;
    arena_init(&arena);
    return read_policy(sql, &arena, &policy, err);
}

/* A member that misses the policy is synchronized later, and so are all members by a new leader. */
static int64_t send_changed(void *ud)
{
    struct error err = ERROR_INIT;
    if (!daemon_leads(the_daemon)) {
        state.serves = false;
        return BACKGROUND_DONE;
    }
    if (daemon_read(the_daemon, DB_LOCAL, compare_policy, NULL, NULL, &err) != STATUS_OK) {
        return RETRY_MS;
    }
    if (atomic_exchange(&state.unsent, false)) {
        rules_send_isolation(&err);
    }
    return BACKGROUND_DONE;
}

static void note_projects_changed(void)
{
    if (state.serves) {
        background_task_request(&sender);
    }
}

static void note_members_changed(void)
{
    if (state.has_projects) {
        note_projects_changed();
    }
}

void isolation_policy_tick(bool serves)
{
    static uint64_t seen;
    const uint64_t version = members_facts_version();
    const bool served = atomic_exchange(&state.serves, serves);
    if (!served || version != seen) {
        seen = version;
        note_projects_changed();
    }
}

void isolation_policy_bind(void)
{
    static const char *const projects[] = {"projects*", NULL};
    static const char *const members[] = {
        "nodes", "instances", "instances_devices*", "instances_profiles", "profiles_devices*", "networks_forwards",
        NULL};
    static const struct table_watch watches[] = {{projects, note_projects_changed}, {members, note_members_changed}};
    table_watch_add(&watches[0]);
    table_watch_add(&watches[1]);
    rules_register_isolation(read_policy);
}
