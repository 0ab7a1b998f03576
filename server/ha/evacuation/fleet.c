/* See fleet.h. Thread: any that may block. */
#include "fleet.h"

#include "rules.h"
#include "server/cluster/agents.h"
#include "server/cluster/members.h"
#include "server/core/base/keys.h"
#include "server/core/base/quota.h"
#include "server/services/instances/instance.h"
#include "server/services/instances/policy/start_protection.h"
#include "server/services/placement/candidates.h"
#include "server/services/pools/remote.h"
#include "server/services/volumes/devices.h"
#include "server/services/volumes/own.h"
#include "sharing.h"
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum { MEASURE_MS = 1000, USAGE_MS = 3000, COOLDOWN_BYTES_MAX = 256 };

/* ---- from the database ---- */

/* The members that may take an instance, ignoring rules between instances. All instances with the same project,
 * architecture and cluster group share one. */
struct eligibility {
    int64_t project, architecture;
    const char *group;
    enum instance_type type;
    const char *memory; /* limits.memory of a virtual machine, or NULL */
    struct needs needs;
    bool insists;
    bool *may;
    struct eligibility *next;
};

struct fleet_loading {
    struct fleet *fleet;
    struct arena *arena;
    struct online_members online;
    struct eligibility *kinds;
    const char *cooldown;
};

static const bool *eligible_members(struct sql *sql, struct fleet_loading *in, const struct instance *instance,
                                    bool movable, struct error *err)
{
    /* Most instances have the same needs. Those of the pinned ones differ, but do not matter. */
    const struct needs needs =
        movable ? needs_of_instance(&instance->expanded.config, &instance->expanded.devices, instance->type, in->arena)
                : (struct needs){0};
    const bool insists = evacuation_insists("", &instance->expanded.config);
    const char *group = settings_get(&instance->own.config, "volatile.cluster.group");
    const bool machine = instance->type == INSTANCE_TYPE_MACHINE;
    const char *memory = machine ? settings_get(&instance->expanded.config, "limits.memory") : NULL;
    struct settings config = {0};
    for (struct eligibility *one = in->kinds; one != NULL; one = one->next) {
        if (one->project == instance->project_id && one->architecture == instance->architecture &&
            str_eq(one->group, group) && one->type == instance->type && str_eq(one->memory, memory) &&
            one->insists == insists && needs_equal(&one->needs, &needs)) {
            return one->may;
        }
    }
    if (memory != NULL) {
        settings_set(&config, "limits.memory", memory, in->arena);
    }
    struct placement_query query = {.reason = REASON_REBALANCE,
                                    .project = instance->project_id,
                                    .insists = insists,
                                    .group = group,
                                    .type = instance->type,
                                    .config = &config,
                                    .architecture = architecture_name((int)instance->architecture),
                                    .online = in->online};
    if (movable) { /* placement_load() completes them, and the key must stay as it is */
        query.needs =
            needs_of_instance(&instance->expanded.config, &instance->expanded.devices, instance->type, in->arena);
    }
    if (placement_load(sql, &query, in->arena, err) != STATUS_OK) {
        return NULL;
    }
    placement_decide(&query);
    struct eligibility *made = arena_alloc(in->arena, sizeof *made);
    *made = (struct eligibility){.project = instance->project_id,
                                 .architecture = instance->architecture,
                                 .group = group,
                                 .type = instance->type,
                                 .memory = memory,
                                 .needs = needs,
                                 .insists = insists,
                                 .may = arena_alloc(in->arena, query.count + 1),
                                 .next = in->kinds};
    for (size_t i = 0; i < query.count; i++) {
        const enum fit_cause cause = query.members[i].fit.cause;
        made->may[i] =
            query.members[i].verdict < VERDICT_REFUSED && cause != FIT_POOL_ALMOST_FULL && cause != FIT_DISK_FAULT;
    }
    in->kinds = made;
    return made->may;
}

static int load_members(struct sql *sql, struct fleet_loading *in, struct error *err)
{
    struct placement_query all = {.online = in->online};
    int status = placement_load(sql, &all, in->arena, err);
    if (status != STATUS_OK) {
        return status;
    }
    in->fleet->members = arena_alloc(in->arena, (all.count + 1) * sizeof *in->fleet->members);
    in->fleet->member_count = all.count;
    for (size_t i = 0; i < all.count; i++) {
        in->fleet->members[i].place = all.members[i];
    }
    return STATUS_OK;
}

static size_t index_of(const struct fleet *fleet, uint64_t member)
{
    size_t i = 0;
    while (i < fleet->member_count && fleet->members[i].place.id != member) {
        i++;
    }
    return i;
}

/* An instance stays if an evacuation would not move it, or if an evacuation has moved it away from its home member.
 * It also stays if it could not be started again after the move. */
static bool is_movable(const struct instance *instance, const struct spec *bound, const struct balance_member *member,
                       const char *remote)
{
    const char *blocking = NULL;
    return instance->phase == PHASE_CREATED && member->place.state == MEMBER_CREATED && member->place.online &&
           member->place.mode != PLACEMENT_MANUAL && settings_get(&instance->own.config, EVACUATION_ORIGIN) == NULL &&
           settings_get(&instance->own.config, QUOTA_LEFT) == NULL &&
           !start_protection_is_on(&instance->expanded.config) &&
           evacuation_decide("", false, bound, remote, &blocking) == EVACUATION_MIGRATE;
}

static bool is_cooling_down(const struct instance *instance, const char *cooldown)
{
    const char *last_move = settings_get(&instance->own.config, REBALANCE_LAST_MOVE_KEY);
    int64_t moved_s = 0, end_ns = 0;
    return cooldown != NULL && last_move != NULL &&
           parse_i64(last_move, 0, INT64_MAX / LAST_MOVE_UNIT_NS, &moved_s) == 0 &&
           expiry_add(cooldown, moved_s * LAST_MOVE_UNIT_NS, &end_ns) == 0 && time_unix_ns() < end_ns;
}

/* Sets out->movable and out->may. The volumes that follow the instance do not pin it, but their names must be free. */
static int find_targets(struct sql *sql, struct fleet_loading *in, const struct instance *instance, const char *remote,
                        struct balance_instance *out, struct error *err)
{
    const struct fleet *fleet = in->fleet;
    struct volume *followers = NULL;
    size_t count = 0;
    struct spec bound = instance->expanded;
    if (volumes_that_follow(sql, instance->project_id, instance->id, instance->member, &bound, in->arena, &followers,
                            &count, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (count > 0) {
        bound.devices = volumes_other_devices(&bound.devices, followers, count, in->arena);
    }
    out->movable =
        is_movable(instance, &bound, &fleet->members[out->member], remote) && !is_cooling_down(instance, in->cooldown);
    out->may = eligible_members(sql, in, instance, out->movable, err);
    if (out->may == NULL) {
        return (int)err->code;
    }
    if (count == 0) {
        return STATUS_OK;
    }
    bool *own = arena_memdup(in->arena, out->may, fleet->member_count * sizeof *own);
    for (size_t i = 0; i < fleet->member_count; i++) {
        const char *taken = NULL;
        if (volumes_taken(sql, followers, count, fleet->members[i].place.id, &taken, err) != STATUS_OK) {
            return (int)err->code;
        }
        own[i] = own[i] && taken == NULL;
    }
    out->may = own;
    return STATUS_OK;
}

static int read_fleet(struct sql *sql, void *ud, struct error *err)
{
    struct fleet_loading *in = ud;
    struct fleet *fleet = in->fleet;
    const struct instance_filter everything = {0};
    struct instance *list = NULL;
    size_t count = 0;
    const char *remote = "";
    in->kinds = NULL;
    if (pools_remote(sql, in->arena, &remote, err) != STATUS_OK || load_members(sql, in, err) != STATUS_OK ||
        instances_load(sql, &everything, true, in->arena, &list, &count, err) != STATUS_OK) {
        return (int)err->code;
    }
    fleet->instances = arena_alloc(in->arena, (count + 1) * sizeof *fleet->instances);
    fleet->instance_count = 0;
    for (size_t i = 0; i < count; i++) {
        size_t member = index_of(fleet, list[i].member);
        if (member == fleet->member_count) {
            continue;
        }
        struct balance_instance *one = &fleet->instances[fleet->instance_count++];
        *one = (struct balance_instance){.id = list[i].id,
                                         .project = list[i].project_id,
                                         .name = list[i].name,
                                         .project_name = list[i].project,
                                         .member = member};
        struct sharing sharing = {0};
        if (find_targets(sql, in, &list[i], remote, one, err) != STATUS_OK ||
            (one->movable && sharing_find_obstacle(sql, &list[i], &sharing, in->arena, err) != STATUS_OK)) {
            return (int)err->code;
        }
        one->movable = one->movable && sharing.obstacle == NULL;
        placement_rules_read(&list[i].expanded.config, &one->rules);
    }
    return STATUS_OK;
}

/* ---- measuring ---- */

struct measuring {
    struct fleet *fleet;
    struct arena *arenas; /* one for each member, as they answer concurrently */
    Covey__Internal__V1__HostUsage **first, **second;
    Covey__Internal__V1__HostUsage **now;
};

static void read_usage(void *ud, size_t index, struct arena *arena)
{
    struct measuring *in = ud;
    const Covey__Internal__V1__ListInstancesRequest request = COVEY__INTERNAL__V1__LIST_INSTANCES_REQUEST__INIT;
    const struct placement_member *member = &in->fleet->members[index].place;
    Covey__Internal__V1__HostUsage *answer = NULL;
    if (member->online && agent_get_usage(to_agent(member->id, &in->arenas[index], USAGE_MS), &request, &answer,
                                          ERROR_IGNORED) == STATUS_OK) {
        in->now[index] = answer;
    }
}

static int by_name(const void *a, const void *b)
{
    const Covey__Internal__V1__InstanceUsage *x = *(Covey__Internal__V1__InstanceUsage *const *)a;
    const Covey__Internal__V1__InstanceUsage *y = *(Covey__Internal__V1__InstanceUsage *const *)b;
    int order = strcmp(x->project, y->project);
    return order != 0 ? order : strcmp(x->name, y->name);
}

static const Covey__Internal__V1__InstanceUsage *usage_of(const Covey__Internal__V1__HostUsage *host,
                                                          const struct balance_instance *instance)
{
    if (host->n_instances == 0) {
        return NULL;
    }
    Covey__Internal__V1__InstanceUsage key = COVEY__INTERNAL__V1__INSTANCE_USAGE__INIT, *wanted = &key;
    key.project = (char *)instance->project_name;
    key.name = (char *)instance->name;
    Covey__Internal__V1__InstanceUsage **found =
        bsearch(&wanted, host->instances, host->n_instances, sizeof(void *), by_name);
    return found != NULL ? *found : NULL;
}

static double cpu_rate(uint64_t before, uint64_t after, int64_t ns)
{
    return ns > 0 && after > before ? (double)(after - before) / (double)ns : 0;
}

static void store_figures(struct measuring *in)
{
    struct fleet *fleet = in->fleet;
    for (size_t i = 0; i < fleet->member_count; i++) {
        const Covey__Internal__V1__HostUsage *first = in->first[i], *second = in->second[i];
        if (first == NULL || second == NULL) {
            continue; /* unreachable: only its instance count is used */
        }
        fleet->members[i].memory = (double)second->memory;
        fleet->members[i].memory_used = (double)second->memory_used;
        fleet->members[i].cpus = second->cpus;
        fleet->members[i].cpus_used = cpu_rate(first->cpu_ns, second->cpu_ns, second->taken_ns - first->taken_ns);
        if (first->n_instances > 0) { /* an empty list is NULL, which qsort does not accept */
            qsort(first->instances, first->n_instances, sizeof(void *), by_name);
        }
        if (second->n_instances > 0) {
            qsort(second->instances, second->n_instances, sizeof(void *), by_name);
        }
    }
    for (size_t i = 0; i < fleet->instance_count; i++) {
        struct balance_instance *instance = &fleet->instances[i];
        const Covey__Internal__V1__HostUsage *first = in->first[instance->member],
                                             *second = in->second[instance->member];
        if (first == NULL || second == NULL) {
            continue;
        }
        const Covey__Internal__V1__InstanceUsage *before = usage_of(first, instance), *now = usage_of(second, instance);
        if (now != NULL) {
            instance->memory = (double)now->memory;
            instance->cpus =
                before != NULL ? cpu_rate(before->cpu_ns, now->cpu_ns, second->taken_ns - first->taken_ns) : 0;
        }
    }
}

static void measure_usage(struct fleet *fleet, struct arena *arena)
{
    struct measuring in = {.fleet = fleet};
    in.arenas = arena_alloc(arena, (fleet->member_count + 1) * sizeof *in.arenas);
    in.first = arena_alloc(arena, (fleet->member_count + 1) * sizeof(void *));
    in.second = arena_alloc(arena, (fleet->member_count + 1) * sizeof(void *));
    for (size_t i = 0; i < fleet->member_count; i++) {
        arena_init(&in.arenas[i]);
    }
    in.now = in.first;
    members_each(fleet->member_count, read_usage, &in);
    usleep(MEASURE_MS * 1000);
    in.now = in.second;
    members_each(fleet->member_count, read_usage, &in);
    store_figures(&in);
    for (size_t i = 0; i < fleet->member_count; i++) {
        arena_clear(&in.arenas[i]);
    }
}

struct fleet_limits fleet_limits_read(bool limited, struct arena *arena)
{
    if (!limited) {
        return (struct fleet_limits){.balance.moves_max = BALANCE_MOVES_MAX};
    }
    char cooldown[COOLDOWN_BYTES_MAX];
    config_text("cluster.rebalance.cooldown", cooldown, sizeof cooldown);
    return (struct fleet_limits){.balance = {.moves_max = (size_t)config_int("cluster.rebalance.batch"),
                                             .threshold = (double)config_int("cluster.rebalance.threshold") / 100},
                                 .cooldown = arena_strdup(arena, cooldown)};
}

int fleet_plan(struct fleet *out, const struct fleet_limits *limits, struct arena *arena, struct error *err)
{
    struct fleet_loading in = {.fleet = out, .arena = arena, .cooldown = limits->cooldown};
    *out = (struct fleet){0};
    placement_refresh_all();
    online_members(&in.online, arena);
    int status = daemon_read(the_daemon, DB_LINEARIZABLE, read_fleet, &in, NULL, err);
    if (status != STATUS_OK) {
        return status;
    }
    measure_usage(out, arena);
    out->before = arena_alloc(arena, (out->member_count + 1) * sizeof *out->before);
    memcpy(out->before, out->members, out->member_count * sizeof *out->before);
    out->move_count = balance_plan(out->members, out->member_count, out->instances, out->instance_count,
                                   limits->balance, arena, &out->moves);
    return STATUS_OK;
}

/* ---- GetRebalancePlan ---- */

const char *balance_why_text(enum balance_why why)
{
    static const char *const texts[] = {
        [BALANCE_RULES] = "rules", [BALANCE_COUNT] = "count", [BALANCE_MEMORY] = "memory", [BALANCE_CPU] = "cpu"};
    return texts[why];
}

static double percent(double part, double whole)
{
    return whole > 0 ? 100 * part / whole : 0;
}

int fleet_show_plan(const struct fleet_limits *limits, struct arena *arena, Covey__V1__RebalancePlan **plan,
                    struct error *err)
{
    struct fleet fleet;
    int status = fleet_plan(&fleet, limits, arena, err);
    if (status != STATUS_OK) {
        return status;
    }
    Covey__V1__RebalancePlan *out = arena_alloc(arena, sizeof *out);
    covey__v1__rebalance_plan__init(out);
    out->moves = arena_alloc(arena, (fleet.move_count + 1) * sizeof(void *));
    out->members = arena_alloc(arena, (fleet.member_count + 1) * sizeof(void *));
    out->more = fleet.move_count == limits->balance.moves_max;
    for (size_t i = 0; i < fleet.move_count; i++) {
        const struct balance_move *move = &fleet.moves[i];
        Covey__V1__RebalanceMove *one = arena_alloc(arena, sizeof *one);
        covey__v1__rebalance_move__init(one);
        one->instance = (char *)fleet.instances[move->instance].name;
        one->project = (char *)fleet.instances[move->instance].project_name;
        one->from = (char *)fleet.members[move->from].place.name;
        one->to = (char *)fleet.members[move->to].place.name;
        one->why = (char *)balance_why_text(move->why);
        out->moves[out->n_moves++] = one;
    }
    for (size_t i = 0; i < fleet.member_count; i++) {
        const struct balance_member *before = &fleet.before[i], *after = &fleet.members[i];
        if (after->place.state != MEMBER_CREATED || !after->place.online || after->place.mode == PLACEMENT_MANUAL) {
            continue;
        }
        Covey__V1__RebalanceMember *one = arena_alloc(arena, sizeof *one);
        covey__v1__rebalance_member__init(one);
        one->member = (char *)after->place.name;
        one->instances = before->place.instances;
        one->memory = percent(before->memory_used, before->memory);
        one->cpu = percent(before->cpus_used, before->cpus);
        one->instances_after = after->place.instances;
        one->memory_after = percent(after->memory_used, after->memory);
        one->cpu_after = percent(after->cpus_used, after->cpus);
        out->members[out->n_members++] = one;
    }
    *plan = out;
    return STATUS_OK;
}

int get_rebalance_plan(struct rpc_call *call, const Covey__V1__GetRebalancePlanRequest *request,
                       Covey__V1__RebalancePlan **response, struct error *err, void *ud)
{
    const struct fleet_limits limits = fleet_limits_read(false, rpc_arena(call));
    return fleet_show_plan(&limits, rpc_arena(call), response, err);
}
