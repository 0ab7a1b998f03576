/* Plans a rebalance. Each member has three figures: its instances relative to the average, and the used shares of its
 * memory and its CPUs. Unevenness is the sum of their squared distances from the average, so outliers count most. Every
 * move must lower it. Thread: any. */
#include "balance.h"

#include "server/core/base/daemon.h"
#include <float.h>
#include <string.h>

enum { FIGURES = 3 }; /* count, memory, CPU: in the order of enum balance_why */

static const double GAIN_MIN = 0.0005; /* a smaller gain does not justify restarting an instance */

struct member_position;

struct plan {
    struct balance_member *members;
    size_t member_count;
    struct balance_instance *instances;
    size_t instance_count;
    struct balance_limits limits;
    struct arena *arena;
    bool *moved;
    struct balance_move *moves;
    size_t move_count;
    /* scratch space for one instance with rules */
    struct placement_member *places;
    struct placement_peer *peers;
    struct member_position *positions;
    const bool **idle; /* for each member: `may` of the last idle instance that was considered */
};

/* Members with scheduler.instance=manual do not take part. */
static bool takes_part(const struct balance_member *member)
{
    return member->place.state == MEMBER_CREATED && member->place.online && member->place.mode != PLACEMENT_MANUAL;
}

/* ---- figures ---- */

struct averages {
    double of[FIGURES];
    double members;
};

static void figures_of(const struct balance_member *member, double count, double memory, double cpus,
                       double average_count, double out[FIGURES])
{
    out[0] = average_count > 0 ? count / average_count : 0;
    out[1] = member->memory > 0 ? memory / member->memory : 0;
    out[2] = member->cpus > 0 ? cpus / member->cpus : 0;
}

static void compute_averages(const struct balance_member *members, size_t count, struct averages *out,
                             double *average_count)
{
    double instances = 0;
    *out = (struct averages){0};
    for (size_t i = 0; i < count; i++) {
        if (takes_part(&members[i])) {
            out->members++;
            instances += (double)members[i].place.instances;
        }
    }
    *average_count = out->members > 0 ? instances / out->members : 0;
    for (size_t i = 0; i < count; i++) {
        double figures[FIGURES];
        if (!takes_part(&members[i])) {
            continue;
        }
        figures_of(&members[i], (double)members[i].place.instances, members[i].memory_used, members[i].cpus_used,
                   *average_count, figures);
        for (size_t k = 0; k < FIGURES; k++) {
            out->of[k] += figures[k] / out->members;
        }
    }
}

double balance_unevenness(const struct balance_member *members, size_t count)
{
    struct averages averages;
    double average_count = 0, sum = 0;
    compute_averages(members, count, &averages, &average_count);
    for (size_t i = 0; i < count; i++) {
        double figures[FIGURES];
        if (!takes_part(&members[i])) {
            continue;
        }
        figures_of(&members[i], (double)members[i].place.instances, members[i].memory_used, members[i].cpus_used,
                   average_count, figures);
        for (size_t k = 0; k < FIGURES; k++) {
            sum += (figures[k] - averages.of[k]) * (figures[k] - averages.of[k]);
        }
    }
    return sum;
}

/* A member's figures in one step of the plan. */
struct member_position {
    double distance[FIGURES]; /* from the average */
    double unit[FIGURES];     /* what one instance, one byte or one CPU adds */
};

static void compute_positions(const struct plan *plan)
{
    struct averages averages;
    double average_count = 0;
    compute_averages(plan->members, plan->member_count, &averages, &average_count);
    for (size_t i = 0; i < plan->member_count; i++) {
        const struct balance_member *member = &plan->members[i];
        struct member_position *position = &plan->positions[i];
        figures_of(member, 1, 1, 1, average_count, position->unit);
        figures_of(member, (double)member->place.instances, member->memory_used, member->cpus_used, average_count,
                   position->distance);
        for (size_t k = 0; k < FIGURES; k++) {
            position->distance[k] -= averages.of[k];
        }
    }
}

/* Computes how much each squared distance falls if the member gains (sign 1) or loses (-1) the instance. */
static void gains_of(const struct member_position *position, const struct balance_instance *instance, double sign,
                     double out[FIGURES])
{
    const double adds[FIGURES] = {sign * position->unit[0], sign * position->unit[1] * instance->memory,
                                  sign * position->unit[2] * instance->cpus};
    for (size_t k = 0; k < FIGURES; k++) {
        out[k] = -adds[k] * (2 * position->distance[k] + adds[k]);
    }
}

static enum balance_why largest_gain(const double leaving[FIGURES], const double coming[FIGURES])
{
    size_t most = 0;
    for (size_t k = 1; k < FIGURES; k++) {
        most = leaving[k] + coming[k] > leaving[most] + coming[most] ? k : most;
    }
    return (enum balance_why)(BALANCE_COUNT + most);
}

/* ---- rules between instances ---- */

/* Fills plan->places with the effect of the rules on this instance, after the moves planned so far. */
static void apply_rules(struct plan *plan, const struct balance_instance *instance)
{
    size_t count = 0;
    for (size_t i = 0; i < plan->member_count; i++) {
        plan->places[i] = plan->members[i].place;
    }
    for (size_t i = 0; i < plan->instance_count; i++) {
        const struct balance_instance *other = &plan->instances[i];
        if (other != instance && other->project == instance->project && placement_rules_any(&other->rules)) {
            plan->peers[count++] = (struct placement_peer){.instance = other->id,
                                                           .name = other->name,
                                                           .member = plan->members[other->member].place.id,
                                                           .rules = other->rules};
        }
    }
    placement_relate(plan->places, plan->member_count, &instance->rules, plan->peers, count);
}

/* Below 0: `a` suits the rules better than `b`. */
static int compare_rules(const struct placement_member *a, const struct placement_member *b)
{
    bool a_forbids = a->spread_forbids || a->together_forbids, b_forbids = b->spread_forbids || b->together_forbids;
    if (a_forbids != b_forbids) {
        return a_forbids ? 1 : -1;
    }
    if (a->companions != b->companions) {
        return a->companions > b->companions ? -1 : 1;
    }
    if (a->crowd != b->crowd) {
        return a->crowd < b->crowd ? -1 : 1;
    }
    return a->neighbours == b->neighbours ? 0 : a->neighbours < b->neighbours ? -1 : 1;
}

static void add_move(struct plan *plan, size_t index, size_t to, enum balance_why why)
{
    struct balance_instance *instance = &plan->instances[index];
    struct balance_member *source = &plan->members[instance->member], *target = &plan->members[to];
    plan->moves = arena_grow(plan->arena, plan->moves, plan->move_count, sizeof *plan->moves);
    plan->moves[plan->move_count++] =
        (struct balance_move){.instance = index, .from = instance->member, .to = to, .why = why};
    plan->moved[index] = true;
    source->place.instances--;
    target->place.instances++;
    source->memory_used -= instance->memory;
    target->memory_used += instance->memory;
    source->cpus_used -= instance->cpus;
    target->cpus_used += instance->cpus;
    instance->member = to;
}

/* Moves instances whose rules are broken, or would be satisfied better on another member. */
static void plan_rule_moves(struct plan *plan)
{
    for (size_t i = 0; i < plan->instance_count && plan->move_count < plan->limits.moves_max; i++) {
        const struct balance_instance *instance = &plan->instances[i];
        if (!instance->movable || !placement_rules_any(&instance->rules)) {
            continue;
        }
        apply_rules(plan, instance);
        size_t best = instance->member;
        for (size_t k = 0; k < plan->member_count; k++) {
            int order = instance->may[k] ? compare_rules(&plan->places[k], &plan->places[best]) : 1;
            bool less = plan->places[k].instances < plan->places[best].instances;
            if (order < 0 || (order == 0 && best != instance->member && less)) {
                best = k;
            }
        }
        if (best != instance->member) {
            add_move(plan, i, best, BALANCE_RULES);
        }
    }
}

/* ---- balancing ---- */

/* Idle instances without rules are interchangeable, so only one of each member and kind is considered. */
static bool same_as_before(struct plan *plan, const struct balance_instance *instance)
{
    const bool **seen = &plan->idle[instance->member];
    if (instance->memory > 0 || instance->cpus > 0 || placement_rules_any(&instance->rules)) {
        return false;
    }
    bool same = *seen == instance->may;
    *seen = instance->may;
    return same;
}

/* Whether the move breaks no rule and satisfies none less well. *related says whether plan->places is already filled
 * for this instance. */
static bool rules_allow(struct plan *plan, const struct balance_instance *instance, size_t to, bool *related)
{
    if (!placement_rules_any(&instance->rules)) {
        return true;
    }
    if (!*related) {
        apply_rules(plan, instance);
        *related = true;
    }
    const struct placement_member *there = &plan->places[to];
    return compare_rules(there, &plan->places[instance->member]) <= 0 && !there->spread_forbids &&
           !there->together_forbids;
}

/* A member that has not reported its memory or CPUs counts only with its instances. */
static bool reaches_threshold(const struct plan *plan)
{
    double low[FIGURES] = {DBL_MAX, DBL_MAX, DBL_MAX}, high[FIGURES] = {0};
    for (size_t i = 0; i < plan->member_count; i++) {
        const struct balance_member *member = &plan->members[i];
        const bool known[FIGURES] = {true, member->memory > 0, member->cpus > 0};
        double figures[FIGURES];
        figures_of(member, (double)member->place.instances, member->memory_used, member->cpus_used, 1, figures);
        for (size_t k = 0; k < FIGURES && takes_part(member); k++) {
            low[k] = known[k] && figures[k] < low[k] ? figures[k] : low[k];
            high[k] = figures[k] > high[k] ? figures[k] : high[k];
        }
    }
    const double threshold = plan->limits.threshold;
    return high[0] - low[0] >= threshold * high[0] || high[1] - low[1] >= threshold || high[2] - low[2] >= threshold;
}

/* Plans the best move. Returns false if no move gains enough. */
static bool plan_best_move(struct plan *plan)
{
    double best_gain = GAIN_MIN;
    size_t best = 0, best_to = 0;
    enum balance_why why = BALANCE_COUNT;
    compute_positions(plan);
    memset(plan->idle, 0, plan->member_count * sizeof(void *));
    for (size_t i = 0; i < plan->instance_count; i++) {
        const struct balance_instance *instance = &plan->instances[i];
        if (!instance->movable || plan->moved[i] || same_as_before(plan, instance)) {
            continue;
        }
        bool related = false;
        double leaving[FIGURES], coming[FIGURES];
        gains_of(&plan->positions[instance->member], instance, -1, leaving);
        for (size_t k = 0; k < plan->member_count; k++) {
            if (k == instance->member || !instance->may[k]) {
                continue;
            }
            gains_of(&plan->positions[k], instance, 1, coming);
            double gain = leaving[0] + leaving[1] + leaving[2] + coming[0] + coming[1] + coming[2];
            if (gain <= best_gain || !rules_allow(plan, instance, k, &related)) {
                continue;
            }
            best_gain = gain;
            best = i;
            best_to = k;
            why = largest_gain(leaving, coming);
        }
    }
    if (best_gain > GAIN_MIN) {
        add_move(plan, best, best_to, why);
    }
    return best_gain > GAIN_MIN;
}

size_t balance_plan(struct balance_member *members, size_t member_count, struct balance_instance *instances,
                    size_t instance_count, struct balance_limits limits, struct arena *arena, struct balance_move **out)
{
    struct plan plan = {.members = members,
                        .member_count = member_count,
                        .instances = instances,
                        .instance_count = instance_count,
                        .limits = limits,
                        .arena = arena};
    covey_assert(limits.moves_max <= BALANCE_MOVES_MAX);
    plan.moved = arena_alloc(arena, instance_count + 1);
    plan.places = arena_alloc(arena, (member_count + 1) * sizeof *plan.places);
    plan.peers = arena_alloc(arena, (instance_count + 1) * sizeof *plan.peers);
    plan.idle = arena_alloc(arena, (member_count + 1) * sizeof(void *));
    plan.positions = arena_alloc(arena, (member_count + 1) * sizeof *plan.positions);
    plan_rule_moves(&plan);
    while (plan.move_count < limits.moves_max && reaches_threshold(&plan) && plan_best_move(&plan)) {
    }
    *out = plan.moves;
    return plan.move_count;
}
