/* See hosts.h. */
#include "hosts.h"

#include "server/core/warnings/warnings.h"
#include "server/model/network_rules.h"
#include "server/services/networks/read/nic_networks.h"
#include "server/services/pools/pools.h"
#include <stdcountof.h>
#include <string.h>

/* The conditions of a pool or a network that count against the member that has them. */
static const struct fault_rule {
    enum condition_object object;
    enum warning_kind kind;
    const char *part; /* NULL: any */
    enum fit_cause cause, escalated_cause;
} fault_rules[] = {
    {CONDITION_POOL, WARNING_POOL_UNAVAILABLE, NULL, FIT_POOL_BROKEN, FIT_POOL_BROKEN},
    {CONDITION_POOL, WARNING_POOL_UNWRITABLE, "", FIT_POOL_BROKEN, FIT_POOL_BROKEN},
    {CONDITION_POOL, WARNING_POOL_DAMAGED, NULL, FIT_POOL_DAMAGED, FIT_POOL_DAMAGED},
    /* A full pool takes no writes either, and an escalated condition replaces that cause. */
    {CONDITION_POOL, WARNING_POOL_FULL, "", FIT_POOL_ALMOST_FULL, FIT_POOL_FULL},
    {CONDITION_NETWORK, WARNING_LAN, NULL, FIT_NETWORK_DOUBT, FIT_NETWORK_FAULT},
};

struct loading {
    struct sql *sql;
    struct placement_query *query;
    struct arena *arena;
};

/* Returns NULL for an unknown member. */
static struct need_state *state_of(const struct loading *in, int64_t id, const struct need *need)
{
    struct placement_member *member = placement_member_of(in->query, (uint64_t)id);
    if (member == NULL) {
        return NULL;
    }
    if (member->states == NULL) {
        member->states = arena_alloc(in->arena, in->query->needs.count * sizeof *member->states);
    }
    return &member->states[need - in->query->needs.items];
}

/* ---- conditions ---- */

static int apply_fault_rule(const struct loading *in, struct need *need, const struct fault_rule *rule, const char *url,
                            struct error *err)
{
    struct sql_stmt *rows = sql_query(in->sql,
                                      "SELECT node_id, part, escalation FROM warnings WHERE type_code = ?1"
                                      " AND entity = ?2 AND status <> ?3 AND node_id IS NOT NULL",
                                      "isi", (int64_t)rule->kind, url, (int64_t)WARNING_RESOLVED);
    while (sql_next(rows)) {
        const enum fit_cause cause = sql_int(rows, 2) != 0 ? rule->escalated_cause : rule->cause;
        const bool applies = rule->part == NULL || str_eq(rule->part, sql_text(rows, 1));
        struct need_state *state = applies ? state_of(in, sql_int(rows, 0), need) : NULL;
        if (state != NULL && (state->fault == FIT_NO_CAUSE || sql_int(rows, 2) != 0)) {
            state->fault = cause;
        }
    }
    return sql_done(rows, err);
}

static int load_faults(const struct loading *in, struct need *need, const struct condition *object, struct error *err)
{
    const char *url = condition_url(object, in->arena);
    for (size_t i = 0; i < countof(fault_rules); i++) {
        if (fault_rules[i].object == object->object &&
            apply_fault_rule(in, need, &fault_rules[i], url, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

/* The condition of a disk names only one of the pools on it, so it counts for all local pools of its member. */
static int load_disk_faults(const struct loading *in, const struct need *need, struct error *err)
{
    struct sql_stmt *rows = sql_query(in->sql,
                                      "SELECT node_id FROM warnings WHERE type_code = ?1 AND status <> ?2"
                                      " AND node_id IS NOT NULL AND NOT EXISTS (SELECT 1 FROM storage_pools o"
                                      " WHERE o.name = ?3 AND o." POOL_REMOTE ")",
                                      "iis", (int64_t)WARNING_DISK_FAULT, (int64_t)WARNING_RESOLVED, need->name);
    while (sql_next(rows)) {
        struct need_state *state = state_of(in, sql_int(rows, 0), need);
        if (state != NULL && state->fault == FIT_NO_CAUSE) {
            state->fault = FIT_DISK_FAULT;
        }
    }
    return sql_done(rows, err);
}

static bool refuses_member(enum fit_cause fault)
{
    return fault == FIT_POOL_BROKEN || fault == FIT_POOL_DAMAGED || fault == FIT_POOL_FULL;
}

static void apply_demand(const struct loading *in, const struct need *need, const struct pool_demand *demand)
{
    for (size_t i = 0; i < demand->member_count; i++) {
        const enum fit_cause cause = pool_demand_check(demand, demand->members[i].member);
        struct need_state *state = state_of(in, (int64_t)demand->members[i].member, need);
        if (state != NULL &&
            (state->fault == FIT_NO_CAUSE || (cause == FIT_POOL_TOO_SMALL && !refuses_member(state->fault)))) {
            state->fault = cause;
        }
    }
}

/* Each demand gets a need of its own, because a restore places its instance before the volumes are attached. */
static void add_demands(struct placement_query *query, struct arena *arena)
{
    struct needs all = {.items = arena_alloc(arena, (query->needs.count + query->space.count) * sizeof *all.items)};
    for (size_t i = 0; i < query->needs.count; i++) {
        all.items[all.count++] = query->needs.items[i];
    }
    for (size_t i = 0; i < query->space.count; i++) {
        all.items[all.count++] =
            (struct need){.device = "", .kind = SOURCE_POOL, .name = query->space.pools[i].pool, .writes = true};
    }
    query->needs = all;
}

/* A member that cannot reach an NFS server certainly cannot start its users, so only Ceph counts as managed. */
static int load_pool(const struct loading *in, struct need *need, struct error *err)
{
    int64_t shared = 0;
    if (sql_get_int(in->sql, &shared, err,
                    "SELECT count(*) FROM storage_pools o WHERE o.name = ?1 AND o.driver <> 'nfs' AND o." POOL_REMOTE,
                    "s", need->name) != STATUS_OK) {
        return (int)err->code;
    }
    need->managed = shared > 0;
    need->writes = need->writes || in->query->reason != REASON_NEW; /* its volumes may come along */
    if (load_faults(in, need, &(struct condition){.object = CONDITION_POOL, .name = need->name}, err) != STATUS_OK) {
        return (int)err->code;
    }
    return load_disk_faults(in, need, err);
}

/* ---- networks ---- */

static int load_parents(const struct loading *in, const struct need *need, struct error *err)
{
    struct sql_stmt *rows =
        sql_query(in->sql, "SELECT node_id, value FROM networks_config WHERE network_id = ?1 AND key = 'parent'", "i",
                  need->network_id);
    while (sql_next(rows)) {
        struct need_state *state = state_of(in, sql_int(rows, 0), need);
        if (state != NULL) {
            state->parent = arena_strdup(in->arena, sql_text(rows, 1));
        }
    }
    return sql_done(rows, err);
}

/* The NICs on a LAN are bridged, on every member. */
static int load_lan(const struct loading *in, struct need *need, struct error *err)
{
    struct sql_stmt *row = sql_query(in->sql,
                                     "SELECT EXISTS (SELECT 1 FROM networks_config WHERE network_id = ?1"
                                     " AND node_id IS NULL AND key IN ('vlan', 'vlan.tagged'))"
                                     " FROM networks_lans WHERE network_id = ?1 LIMIT 1",
                                     "i", need->network_id);
    if (sql_next(row)) {
        need->traits |= sql_int(row, 0) != 0 || need->has_vlans ? TRAIT_BRIDGE | TRAIT_VLAN_FILTERING : TRAIT_BRIDGE;
    }
    return sql_done(row, err);
}

static int load_network(const struct loading *in, struct need *need, struct error *err)
{
    int64_t type = NETWORK_OVN, vlans = 0;
    if (networks_find_named(in->sql, in->query->project, need->network, &need->network_id, err) != STATUS_OK ||
        (need->network_id != 0 && sql_get_int(in->sql, &type, err, "SELECT type FROM networks WHERE id = ?1", "i",
                                              need->network_id) != STATUS_OK)) {
        return (int)err->code;
    }
    need->obstacles &= type == NETWORK_PHYSICAL ? TRAIT_VITAL : type == NETWORK_MACVLAN ? TRAIT_PORT : 0;
    if (need->obstacles != 0 &&
        sql_get_int(in->sql, &vlans, err, "SELECT count(*) FROM networks_config WHERE network_id = ?1 AND key = 'vlan'",
                    "i", need->network_id) != STATUS_OK) {
        return (int)err->code;
    }
    need->obstacles = vlans == 0 ? need->obstacles : 0;
    if (type == NETWORK_OVN) { /* it has no interface of its own */
        need->managed = true;
        return STATUS_OK;
    }
    need->managed = type != NETWORK_MACVLAN && type != NETWORK_PHYSICAL && type != NETWORK_SRIOV;
    need->name = need->managed ? need->network : NULL;
    if (need->managed) {
        return STATUS_OK;
    }
    if (load_parents(in, need, err) != STATUS_OK || load_lan(in, need, err) != STATUS_OK) {
        return (int)err->code;
    }
    return load_faults(in, need, &(struct condition){.object = CONDITION_NETWORK, .name = need->network}, err);
}

int placement__load_hosts(struct sql *sql, struct placement_query *query, struct arena *arena, struct error *err)
{
    const struct loading in = {sql, query, arena};
    const struct device_set *devices = query->all_devices != NULL ? query->all_devices : query->devices;
    if (devices != NULL) {
        query->needs = needs_of_instance(query->config, devices, query->type, arena);
    }
    if (query->count == 1 &&
        !query->is_dry_run) { /* there is no choice, and the host itself says best why a start fails */
        query->needs.count = 0;
    }
    const size_t demands = query->needs.count > 0 && devices != NULL ? query->space.count : 0;
    if (demands > 0) {
        add_demands(query, arena);
    }
    for (size_t i = 0; i < query->online.host_count && query->needs.count > 0; i++) {
        struct placement_member *member = placement_member_of(query, query->online.hosts[i].id);
        if (member != NULL) {
            member->facts = query->online.hosts[i].facts;
        }
    }
    for (struct need *need = query->needs.items; need < query->needs.items + query->needs.count; need++) {
        if ((need->kind == SOURCE_POOL && load_pool(&in, need, err) != STATUS_OK) ||
            (need->network != NULL && load_network(&in, need, err) != STATUS_OK)) {
            return (int)err->code;
        }
    }
    for (size_t i = 0; i < demands; i++) {
        apply_demand(&in, &query->needs.items[query->needs.count - demands + i], &query->space.pools[i]);
    }
    return STATUS_OK;
}
