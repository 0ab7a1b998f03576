/* Loads the facts for a placement. Thread: any; inside a transaction, except for online_members() and
 * placement_consult(). */
#include "candidates.h"

#include "hosts.h"
#include "machines.h"
#include "proto/core/arena_release.h"
#include "proto/core/hint.h"
#include "server/cluster/cluster.h"
#include "server/cluster/facts.h"
#include "server/cluster/members.h"
#include "server/cluster/reachability.h"
#include "server/core/base/levels.h"
#include "server/core/base/project.h"
#include "server/core/base/quota.h"
#include "server/core/base/restrictions.h"
#include "server/core/operations/operations.h"
#include "server/model/refusals.h"
#include "server/services/networks/addresses/proxy_ports.h"
#include "server/services/networks/addresses/proxy_tenants.h"
#include "server/services/volumes/bindings.h"
#include "server/services/volumes/devices.h"
#include "server/services/volumes/namesakes.h"
#include "server/services/volumes/own.h"
#include "server/services/volumes/volumes.h"
#include "turn.h"
#include <stdlib.h>
#include <string.h>

enum { ATTACH_MS = 2000 }; /* live members attach to a new leader within this time */

static bool is_lost(uint64_t id)
{
    int64_t seen_ns = 0;
    return !attach_member_ready(id) && (attach_heard(id) || attach_silence_ms(id, &seen_ns) >= ATTACH_MS);
}

struct held_facts {
    size_t count;
    struct host_facts *items[];
};

static void release_facts(void *memory)
{
    struct held_facts *held = memory;
    for (size_t i = 0; i < held->count; i++) {
        host_facts_unref(held->items[i]);
    }
}

void online_members(struct online_members *out, struct arena *arena)
{
    const struct view *view = view_get();
    size_t n = view->message->n_members;
    uint64_t self = daemon_id(the_daemon);
    out->ids = arena_alloc(arena, (n + 1) * sizeof *out->ids);
    out->lost = arena_alloc(arena, (n + 1) * sizeof *out->lost);
    out->unreachable = arena_alloc(arena, (n + 1) * sizeof *out->unreachable);
    out->count = out->lost_count = out->unreachable_count = 0;
    out->ids[out->count++] = self;
    for (size_t i = 0; i < n; i++) {
        uint64_t id = view->message->members[i]->id;
        if (id != self && member_online(the_daemon, id) && !level_show(view->message, id).blocked) {
            out->ids[out->count++] = id;
            const bool unreachable = member_unreachable(id);
            if (unreachable || is_lost(id)) {
                out->lost[out->lost_count++] = id;
            }
            if (unreachable) {
                out->unreachable[out->unreachable_count++] = id;
            }
        }
    }
    view_unref(view);
    out->host_count = out->count;
    out->hosts = arena_alloc(arena, out->count * sizeof *out->hosts);
    struct held_facts *held = arena_alloc_released(arena, sizeof *held + out->count * sizeof(void *), release_facts);
    held->count = out->count;
    members_facts(out->ids, out->count, held->items);
    for (size_t i = 0; i < out->count; i++) {
        out->hosts[i].id = out->ids[i];
        out->hosts[i].facts = held->items[i];
        attach_machine_support(out->ids[i], &out->hosts[i].support);
    }
}

static bool has_id(const uint64_t *ids, size_t count, uint64_t id)
{
    for (size_t i = 0; i < count; i++) {
        if (ids[i] == id) {
            return true;
        }
    }
    return false;
}

/* ---- restrictions of the project ---- */

int restriction_load(struct sql *sql, int64_t project, struct restriction *out, struct arena *arena, struct error *err)
{
    *out = (struct restriction){0};
    struct sql_stmt *s = sql_query(sql,
                                   "SELECT key, value FROM projects_config WHERE project_id = ?1 AND key IN"
                                   " ('restricted', 'restricted.cluster.groups', 'restricted.cluster.target')",
                                   "i", project);
    while (sql_next(s)) {
        if (strcmp(sql_text(s, 0), "restricted") == 0) {
            out->restricted = parse_bool(sql_text(s, 1), &out->restricted) == 0 && out->restricted;
        } else if (strcmp(sql_text(s, 0), "restricted.cluster.groups") == 0) {
            out->groups = arena_strdup(arena, sql_text(s, 1));
        } else {
            out->target = arena_strdup(arena, sql_text(s, 1));
        }
    }
    return sql_done(s, err);
}

int restriction_check_target(struct sql *sql, const struct restriction *limits, const char *group, bool admin,
                             struct error *err)
{
    if (limits->restricted && !admin && (str_empty(limits->target) || strcmp(limits->target, "block") == 0)) {
        return error_because(err, CAUSE_RESTRICTED, STATUS_PERMISSION_DENIED,
                             "This project doesn't allow cluster member targeting");
    }
    if (group == NULL) {
        return STATUS_OK;
    }
    if (limits->restricted && !str_empty(limits->groups) && !list_names(limits->groups, group)) {
        return error_because(err, CAUSE_RESTRICTED, STATUS_PERMISSION_DENIED,
                             "Project isn't allowed to use this cluster group: \"%.128s\"", group);
    }
    int64_t id = 0;
    int status = sql_get_int(sql, &id, err, "SELECT id FROM cluster_groups WHERE name = ?1", "s", group);
    if (status != STATUS_NOT_FOUND) {
        return status;
    }
    error_because(err, CAUSE_NO_CLUSTER_GROUP, STATUS_INVALID_ARGUMENT, "Cluster group \"%.128s\" doesn't exist",
                  group);
    return error_field(err, "target");
}

/* ---- members ---- */

#define MEMBERS_QUERY                                                                                                  \
    "SELECT n.id, n.name, n.state, n.arch, coalesce(n.failure_domain_id, 0), c.value,"                                 \
    " (SELECT instances FROM nodes_instance_counts WHERE node_id = n.id) FROM nodes n"                                 \
    " LEFT JOIN nodes_config c ON c.node_id = n.id AND c.key = 'scheduler.instance' ORDER BY n.id"

static int load_members(struct sql *sql, struct placement_query *query, struct arena *arena, struct error *err)
{
    bool by_groups = query->limits.restricted && !str_empty(query->limits.groups);
    query->members = NULL;
    query->count = 0;
    struct sql_stmt *s = sql_query(sql, MEMBERS_QUERY, "");
    while (sql_next(s)) {
        query->members = arena_grow(arena, query->members, query->count, sizeof *query->members);
        struct placement_member *member = &query->members[query->count++];
        *member = (struct placement_member){
            .id = (uint64_t)sql_int(s, 0),
            .name = arena_strdup(arena, sql_text(s, 1)),
            .state = sql_int(s, 2),
            .architecture = architecture_name((int)sql_int(s, 3)),
            .domain = sql_int(s, 4),
            .instances = sql_int(s, 6),
            .online = has_id(query->online.ids, query->online.count, (uint64_t)sql_int(s, 0)) &&
                      !has_id(query->online.unreachable, query->online.unreachable_count, (uint64_t)sql_int(s, 0)),
            .lost = has_id(query->online.lost, query->online.lost_count, (uint64_t)sql_int(s, 0)),
            .holds = query->leaves == (uint64_t)sql_int(s, 0),
            .project_may = !by_groups,
        };
        placement_mode_parse(sql_text(s, 5), &member->mode);
        member->excluded =
            has_id(query->failed, query->failed_count, member->id) ? VERDICT_START_FAILED : VERDICT_CHOSEN;
    }
    return sql_done(s, err);
}

static int load_groups(struct sql *sql, struct placement_query *query, struct error *err)
{
    size_t at = 0;
    struct sql_stmt *s = sql_query(sql,
                                   "SELECT node_id, name FROM nodes_cluster_groups"
                                   " JOIN cluster_groups ON cluster_groups.id = group_id ORDER BY node_id",
                                   "");
    while (sql_next(s)) {
        while (at < query->count && query->members[at].id < (uint64_t)sql_int(s, 0)) {
            at++;
        }
        if (at < query->count && query->members[at].id == (uint64_t)sql_int(s, 0)) {
            struct placement_member *member = &query->members[at];
            member->in_group = member->in_group || (query->group != NULL && strcmp(sql_text(s, 1), query->group) == 0);
            member->project_may = member->project_may || list_names(query->limits.groups, sql_text(s, 1));
        }
    }
    return sql_done(s, err);
}

/* An instance that is being moved counts on its target. */
static int load_arrivals(struct sql *sql, struct placement_query *query, struct error *err)
{
    struct sql_stmt *s = sql_query(sql,
                                   "SELECT p.node_id, count(*) FROM instances_placements p"
                                   " JOIN operations o ON o.uuid = p.operation JOIN instances i ON i.id = p.instance_id"
                                   " WHERE p.operation <> '' AND o.status = ?1 AND i.node_id <> p.node_id"
                                   " AND i.id <> ?2 GROUP BY 1",
                                   "ii", (int64_t)OP_RUNNING, query->instance);
    while (sql_next(s)) {
        struct placement_member *member = placement_member_of(query, (uint64_t)sql_int(s, 0));
        if (member != NULL) {
            member->instances += sql_int(s, 1);
        }
    }
    return sql_done(s, err);
}

struct placement_member *placement_member_of(const struct placement_query *query, uint64_t id)
{
    return placement_find_member(query->members, query->count, id);
}

/* ---- plans ---- */

void placement_assume_move(struct placement_assumptions *assumed, struct assumed_move move, struct arena *arena)
{
    assumed->moves = arena_grow(arena, assumed->moves, assumed->count, sizeof *assumed->moves);
    size_t at = assumed->count++;
    for (; at > 0 && assumed->moves[at - 1].instance > move.instance; at--) {
        assumed->moves[at] = assumed->moves[at - 1];
    }
    assumed->moves[at] = move;
}

static void assume_members(const struct placement_query *query)
{
    const struct placement_assumptions *assumed = query->assumed;
    for (size_t i = 0; assumed != NULL && i < query->count; i++) {
        struct placement_member *member = &query->members[i];
        member->state = member->id == assumed->member ? assumed->state : member->state;
        for (size_t k = 0; k < assumed->count; k++) {
            member->instances += (assumed->moves[k].to == member->id) - (assumed->moves[k].from == member->id);
        }
    }
}

/* The peers are sorted by instance. */
static void assume_peers(const struct placement_assumptions *assumed, struct placement_peer *peers, size_t count)
{
    for (size_t i = 0, k = 0; assumed != NULL && i < count && k < assumed->count;) {
        if (peers[i].instance == assumed->moves[k].instance) {
            peers[i].member = assumed->moves[k].to;
            peers[i].expected = false;
        }
        if (peers[i].instance <= assumed->moves[k].instance) {
            i++;
        } else {
            k++;
        }
    }
}

/* ---- rules between instances ---- */

/* Loads the other instances of the project that have placement rules, except the copies that failovers have left. */
static int load_peers(struct sql *sql, const struct placement_query *query, struct placement_peer **out, size_t *count,
                      struct arena *arena, struct error *err)
{
    /* The rows are in the order in which settings override each other: profiles first, then the instance's own. */
    static const char text[] =
        "SELECT i.id, i.name, CASE WHEN EXISTS (SELECT 1 FROM instances_config h JOIN nodes n ON n.name = h.value"
        "  WHERE h.instance_id = i.id AND h.key = 'volatile.evacuate.origin' AND n.id = ?4) THEN ?4"
        " ELSE coalesce((SELECT p.node_id FROM instances_placements p JOIN operations o"
        "  ON o.uuid = p.operation WHERE p.instance_id = i.id AND p.node_id <> i.node_id AND o.status = ?3), "
        "i.node_id) END,"
        " x.key, x.value, i.node_id FROM"
        " (SELECT ip.instance_id AS instance, pc.key, pc.value, ip.apply_order AS turn FROM profiles_config pc"
        "   JOIN instances_profiles ip ON ip.profile_id = pc.profile_id"
        "   WHERE pc.key >= 'placement.' AND pc.key < 'placement/'"
        "  UNION ALL SELECT instance_id, key, value, 1 << 30 FROM instances_config"
        "   WHERE key >= 'placement.' AND key < 'placement/') x"
        " JOIN instances i ON i.id = x.instance WHERE i.project_id = ?1 AND i.id <> ?2 AND NOT EXISTS"
        " (SELECT 1 FROM instances_config WHERE instance_id = i.id AND key = '" QUOTA_LEFT "') ORDER BY i.id, x.turn";
    struct settings config = {0};
    struct placement_peer *peers = NULL;
    size_t n = 0;
    struct sql_stmt *s =
        sql_query(sql, text, "iiii", query->project, query->instance, (int64_t)OP_RUNNING, (int64_t)query->home);
    while (sql_next(s)) {
        if (n == 0 || peers[n - 1].instance != sql_int(s, 0)) {
            peers = arena_grow(arena, peers, n, sizeof *peers);
            peers[n++] = (struct placement_peer){.instance = sql_int(s, 0),
                                                 .name = arena_strdup(arena, sql_text(s, 1)),
                                                 .member = (uint64_t)sql_int(s, 2),
                                                 .expected = sql_int(s, 2) != sql_int(s, 5)};
            config = (struct settings){0};
        }
        settings_set(&config, sql_text(s, 3), sql_text(s, 4), arena);
        placement_rules_read(&config, &peers[n - 1].rules);
    }
    *out = peers;
    *count = n;
    return sql_done(s, err);
}

/* A verdict names the first peer that causes it, and one that is already there explains it better. */
static int by_presence(const void *a, const void *b)
{
    const struct placement_peer *x = a;
    const struct placement_peer *y = b;
    return x->expected != y->expected ? x->expected - y->expected
                                      : (x->instance > y->instance) - (x->instance < y->instance);
}

static bool has_volume_or_proxy(const struct device_set *devices)
{
    for (size_t i = 0; i < devices->count; i++) {
        const struct settings *options = &devices->items[i].options;
        if (str_eq(settings_get(options, "type"), "proxy") ||
            (settings_get(options, "pool") != NULL && settings_get(options, "source") != NULL)) {
            return true;
        }
    }
    return false;
}

/* The volumes of an instance, as the members see them. */
struct needed_volumes {
    struct volume *following; /* with the project that they get */
    size_t count;
    struct device_set others; /* the devices whose volumes a member must have */
};

static int find_moving_volumes(struct sql *sql, const struct placement_query *query, struct arena *arena,
                               struct needed_volumes *out, struct error *err)
{
    const struct spec expanded = {*query->config, *query->devices};
    int64_t project = 0; /* the query has the one after the move */
    if (sql_get_int(sql, &project, err, "SELECT project_id FROM instances WHERE id = ?1", "i", query->instance) !=
            STATUS_OK ||
        (has_id(query->online.ids, query->online.count, query->moves_from) &&
         volumes_that_move(sql, project, query->instance, query->moves_from, &expanded, query->project, arena,
                           &out->following, &out->count, err) != STATUS_OK)) {
        return (int)err->code;
    }
    out->others = volumes_other_devices(query->devices, out->following, out->count, arena);
    for (size_t i = 0; i < out->count; i++) {
        out->following[i].project_id = volumes_project(sql, query->project);
    }
    return STATUS_OK;
}

static int find_lacking_volume(struct sql *sql, const struct placement_query *query, struct device_set disks,
                               struct placement_member *member, struct arena *arena, struct error *err)
{
    const struct disk_user there = {query->instance, query->project, member->id};
    if (query->moves_from != 0 && disks_for_move(sql, &there, &(struct spec){*query->config, *query->devices}, &disks,
                                                 arena, &disks, err) != STATUS_OK) {
        return (int)err->code;
    }
    return volumes_lacking(sql, query->project, member->id, &disks, arena, &member->lacks, err);
}

static int load_volumes(struct sql *sql, struct placement_query *query, struct arena *arena, struct error *err)
{
    if (query->devices == NULL || !has_volume_or_proxy(query->devices)) {
        return STATUS_OK;
    }
    struct needed_volumes needed = {.others = *query->devices};
    if (query->moves_from != 0 && find_moving_volumes(sql, query, arena, &needed, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < query->count; i++) {
        struct placement_member *member = &query->members[i];
        struct error conflict;
        const struct proxy_owner owner = {query->project, query->instance, member->id};
        if (proxy_ports_find_on_member(sql, member->id, query->devices, &conflict, arena, err) != STATUS_OK ||
            (conflict.code == STATUS_OK && query->home == 0 &&
             proxy_tenants_find_neighbor(sql, owner, query->devices, &conflict, err) != STATUS_OK)) {
            return (int)err->code;
        }
        member->port_taken = conflict.code != STATUS_OK;
        if (find_lacking_volume(sql, query, needed.others, member, arena, err) != STATUS_OK ||
            volumes_taken(sql, needed.following, needed.count, member->id, &member->volume_taken, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

int placement_load(struct sql *sql, struct placement_query *query, struct arena *arena, struct error *err)
{
    struct placement_rules rules;
    struct placement_peer *peers = NULL;
    size_t count = 0;
    int status = restriction_load(sql, query->project, &query->limits, arena, err);
    if (status != STATUS_OK || (status = load_members(sql, query, arena, err)) != STATUS_OK ||
        (status = load_groups(sql, query, err)) != STATUS_OK ||
        (status = load_volumes(sql, query, arena, err)) != STATUS_OK) {
        return status;
    }
    assume_members(query);
    if (placement__load_hosts(sql, query, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (query->type == INSTANCE_TYPE_MACHINE && placement__load_machines(sql, query, err) != STATUS_OK) {
        return (int)err->code;
    }
    status = load_arrivals(sql, query, err);
    if (status != STATUS_OK || query->config == NULL) {
        return status;
    }
    placement_rules_read(query->config, &rules);
    if (!placement_rules_any(&rules)) {
        return STATUS_OK;
    }
    status = load_peers(sql, query, &peers, &count, arena, err);
    if (status == STATUS_OK && count > 0) {
        assume_peers(query->assumed, peers, count);
        qsort(peers, count, sizeof *peers, by_presence);
        placement_relate(query->members, query->count, &rules, peers, count);
    }
    return status;
}

/* ---- the decision ---- */

static _Atomic uint64_t last_chosen; /* a new leader starts at the lowest ID */

uint64_t placement_turn(void)
{
    return last_chosen;
}

static bool all_lack_source(const struct placement_query *query)
{
    for (size_t i = 0; i < query->count; i++) {
        const struct placement_member *member = &query->members[i];
        if (member->online && !member->holds && member->fit.answer != FIT_NO) {
            return false;
        }
    }
    return true;
}

void placement_decide(struct placement_query *query)
{
    placement_decide_in_turn(query, query->assumed != NULL ? &query->assumed->turn : NULL);
}

void placement_decide_in_turn(struct placement_query *query, uint64_t *turn)
{
    /* `last_chosen` is lost with its leader, so a failover that depended on it could not be predicted. */
    uint64_t leaves = query->leaves;
    turn = query->reason == REASON_FAILOVER ? &leaves : turn;
    const bool is_optional = query->reason == REASON_EVACUATION || query->reason == REASON_REBALANCE;
    /* Admission refuses a new instance's taken name with a better message, and a failover must not fail for it. */
    struct placement_wish wish = {.group = query->group != NULL,
                                  .needs_name = query->reason != REASON_NEW && query->reason != REASON_FAILOVER,
                                  .needs_parents = is_optional && !query->insists,
                                  .instance = {query->architecture, query->needs},
                                  .named = query->target != 0 ? query->target : query->named,
                                  .last = turn != NULL ? *turn : last_chosen};
    query->member = placement_choose(query->members, query->count, &wish);
    if (query->member == 0 && (query->waives_faults || (query->waives_sources && all_lack_source(query)))) {
        wish.waives_sources = true;
        wish.waives_faults = query->waives_faults;
        query->member = placement_choose(query->members, query->count, &wish);
    }
    if (wish.named == 0 && query->member != 0) {
        if (turn != NULL) {
            *turn = query->member;
        } else {
            last_chosen = query->member;
        }
    }
    struct placement_member *target = query->target != 0 ? placement_member_of(query, query->target) : NULL;
    if (target != NULL) { /* a user's choice overrides the automatic one */
        target->verdict = VERDICT_CHOSEN;
        query->member = target->id;
    }
}

static int check_machine_host(const struct placement_member *member, struct error *err)
{
    const struct placement_machines *host = &member->machines;
    char who[160] = "This server";
    if (!str_eq(member->name, "none")) {
        snprintf(who, sizeof who, "Cluster member \"%.128s\"", member->name);
    }
    const enum fit_cause cause = fit_check_machine(host);
    if (cause == FIT_NO_MACHINES) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "%s cannot run virtual machines: %s", who, host->problem);
    }
    if (cause == FIT_TOO_SMALL) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "%s has only %lld MiB of memory, less than limits.memory",
                         who, (long long)(host->capacity_bytes >> 20));
    }
    return STATUS_OK;
}

int placement_check_rules(const struct placement_member *member, struct error *err)
{
    if (check_machine_host(member, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (member->lacks != NULL) {
        error_set(err, STATUS_FAILED_PRECONDITION, "Cluster member \"%s\" does not have the storage volume \"%s\"",
                  member->name, member->lacks);
        return error_hint(err, "choose the member that has it, or attach another volume");
    }
    if (member->volume_taken != NULL) {
        return volumes_refuse_namesake(member->name, member->volume_taken, err);
    }
    if (member->together_forbids) {
        return error_because(
            err, CAUSE_NO_PLACEMENT, STATUS_FAILED_PRECONDITION,
            "Cluster member \"%s\" is refused by placement.together.strict: \"%s\" is on another member", member->name,
            member->peer);
    }
    return member->spread_forbids
               ? error_because(err, CAUSE_NO_PLACEMENT, STATUS_FAILED_PRECONDITION,
                               "Cluster member \"%s\" is refused by placement.spread.strict: \"%s\" is too near",
                               member->name, member->peer)
               : STATUS_OK;
}

static const struct placement_member *find_verdict(const struct placement_query *query, enum placement_verdict verdict)
{
    for (size_t i = 0; i < query->count; i++) {
        if (query->members[i].verdict == verdict) {
            return &query->members[i];
        }
    }
    return NULL;
}

/* Why no member can take a virtual machine, or NULL. The obstacle that is easiest to remove comes first. */
static const char *explain_machine(const struct placement_query *query, struct error *text)
{
    if (find_verdict(query, VERDICT_MEMORY_TAKEN) != NULL) {
        return "the running virtual machines leave too little memory for limits.memory (a target member overrides "
               "this)";
    }
    const struct placement_member *member = find_verdict(query, VERDICT_TOO_SMALL);
    member = member != NULL ? member : find_verdict(query, VERDICT_NO_MACHINES);
    return member != NULL && check_machine_host(member, text) != STATUS_OK ? text->text : NULL;
}

/* Only if no member is in service, because a restore might not help otherwise. */
static void hint_restore(const struct placement_query *query, struct error *err)
{
    const struct placement_member *evacuated = NULL;
    for (const struct placement_member *one = query->members; one < query->members + query->count; one++) {
        if (one->online && one->verdict != VERDICT_EVACUATED) {
            return;
        }
        if (one->online && evacuated == NULL) {
            evacuated = one;
        }
    }
    if (evacuated != NULL) {
        error_blame_member(err, evacuated->name);
        error_advise(err, REMEDY(CLUSTER_RESTORE, .member = evacuated->name),
                     "every member that is online is evacuated[, so first run {}]");
    }
}

int placement_none(const struct placement_query *query, struct error *err)
{
    struct error text = ERROR_INIT;
    const char *machine = explain_machine(query, &text);
    const bool rules = find_verdict(query, VERDICT_SPREAD) != NULL || find_verdict(query, VERDICT_TOGETHER) != NULL;
    const bool names = find_verdict(query, VERDICT_NAME_TAKEN) != NULL;
    if (machine != NULL && !rules && !names) {
        return error_because(err, CAUSE_NO_PLACEMENT, STATUS_FAILED_PRECONDITION,
                             "No suitable cluster member could be found: %s", machine);
    }
    const bool restricted = find_verdict(query, VERDICT_PROJECT) != NULL && !rules && !names;
    if (find_verdict(query, VERDICT_UNFIT) != NULL || restricted) {
        struct arena arena;
        arena_init(&arena);
        error_because(err, CAUSE_NO_PLACEMENT, STATUS_FAILED_PRECONDITION,
                      "No suitable cluster member could be found: %s", placement_list_refusals(query, &arena));
        arena_clear(&arena);
        return (int)err->code;
    }
    error_because(err, CAUSE_NO_PLACEMENT, STATUS_FAILED_PRECONDITION, "No suitable cluster member could be found%s",
                  rules   ? ": placement.spread.strict or placement.together.strict leaves none"
                  : names ? ": the instance's DNS name is already used on the others"
                          : "");
    hint_restore(query, err);
    return (int)err->code;
}

static int by_load(const void *a, const void *b)
{
    const struct placement_member *x = *(struct placement_member *const *)a, *y = *(struct placement_member *const *)b;
    if (x->instances != y->instances) {
        return x->instances < y->instances ? -1 : 1;
    }
    return x->id < y->id ? -1 : 1;
}

size_t placement_offers(const struct placement_query *query, struct scriptlet_candidate **out, struct arena *arena)
{
    struct placement_member **order = arena_alloc(arena, (query->count + 1) * sizeof(void *));
    size_t count = 0;
    for (size_t i = 0; i < query->count; i++) {
        if (query->members[i].verdict < VERDICT_REFUSED) {
            order[count++] = &query->members[i];
        }
    }
    qsort(order, count, sizeof(void *), by_load);
    *out = arena_alloc(arena, (count + 1) * sizeof **out);
    for (size_t i = 0; i < count; i++) {
        (*out)[i] = (struct scriptlet_candidate){.id = order[i]->id, .name = order[i]->name};
    }
    return count;
}

int placement_consult(struct placement_query *query, struct placement_ask *ask, struct arena *arena, struct error *err)
{
    struct scriptlet_candidate *candidates = NULL;
    ask->reason = query->reason == REASON_FAILOVER ? REASON_EVACUATION : query->reason; /* as scriptlets expect */
    ask->candidate_count = placement_offers(query, &candidates, arena);
    ask->candidates = candidates;
    return scriptlet_choose(ask, arena, &query->named, err);
}
