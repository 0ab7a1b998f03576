/*
 * The plan of a rebalance. Each member has three figures: instances as a share of the average, memory and processors as
 * shares of what it has. Unevenness is the sum of the squares of their distances to the average, so the farthest count
 * most; every move must lower it. Thread: any.
 */
#include "balance.h"

#include "server/core/base/daemon.h"
#include <string.h>

enum { FIGURES = 3 }; /* count, memory, CPU: in the order of enum balance_why */

static const double GAIN_MIN = 0.0005; /* a move restarts an instance: less is not worth it */

struct stand;

struct plan {
    struct balance_member *members;
    size_t member_count;
    struct balance_instance *instances;
    size_t instance_count;
    struct arena *arena;
    bool *moved;
    struct balance_move *moves;
    size_t move_count;
    /* for one instance with rules */
    struct placement_member *places;
    struct placement_peer *peers;
    struct stand *stands;
    const bool **idle; /* for each member: `may` of the last instance without figures */
};

/* Who takes instances by hand only is left out. */
static bool there(const struct balance_member *member)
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

static void average(const struct balance_member *members, size_t count, struct averages *out, double *average_count)
{
    double instances = 0;
    *out = (struct averages){0};
    for (size_t i = 0; i < count; i++) {
        if (there(&members[i])) {
            out->members++;
            instances += (double)members[i].place.instances;
        }
    }
    *average_count = out->members > 0 ? instances / out->members : 0;
    for (size_t i = 0; i < count; i++) {
        double figures[FIGURES];
        if (!there(&members[i])) {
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
    average(members, count, &averages, &average_count);
    for (size_t i = 0; i < count; i++) {
        double figures[FIGURES];
        if (!there(&members[i])) {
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

/* A member in one step of the plan. */
struct stand {
    double distance[FIGURES]; /* of its figures to the average */
    double unit[FIGURES];     /* what one instance, one byte, one processor adds to them */
};

static void take_stands(const struct plan *plan)
{
    struct averages averages;
    double average_count = 0;
    average(plan->members, plan->member_count, &averages, &average_count);
    for (size_t i = 0; i < plan->member_count; i++) {
        const struct balance_member *member = &plan->members[i];
        struct stand *stand = &plan->stands[i];
        figures_of(member, 1, 1, 1, average_count, stand->unit);
        figures_of(member, (double)member->place.instances, member->memory_used, member->cpus_used, average_count,
                   stand->distance);
        for (size_t k = 0; k < FIGURES; k++) {
            stand->distance[k] -= averages.of[k];
        }
    }
}

/* How much each figure gains when the member gets the instance (sign 1) or gives it away (-1): was * was - is * is. */
static void gains_of(const struct stand *stand, const struct balance_instance *instance, double sign,
                     double out[FIGURES])
{
    const double adds[FIGURES] = {sign * stand->unit[0], sign * stand->unit[1] * instance->memory,
                                  sign * stand->unit[2] * instance->cpus};
    for (size_t k = 0; k < FIGURES; k++) {
        out[k] = -adds[k] * (2 * stand->distance[k] + adds[k]);
    }
}

static enum balance_why most_of(const double leaving[FIGURES], const double coming[FIGURES])
{
    size_t most = 0;
    for (size_t k = 1; k < FIGURES; k++) {
        most = leaving[k] + coming[k] > leaving[most] + coming[most] ? k : most;
    }
    return (enum balance_why)(BALANCE_COUNT + most);
}

/* ---- rules between instances ---- */

/* What the members mean to an instance as things would stand now. */
static void relate(struct plan *plan, const struct balance_instance *instance)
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

static void move(struct plan *plan, size_t index, size_t to, enum balance_why why)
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

/* Where a rule is broken, or would be kept better elsewhere. */
static void mend_rules(struct plan *plan)
{
    for (size_t i = 0; i < plan->instance_count && plan->move_count < BALANCE_MOVES_MAX; i++) {
        const struct balance_instance *instance = &plan->instances[i];
        if (!instance->movable || !placement_rules_any(&instance->rules)) {
            continue;
        }
        relate(plan, instance);
        size_t best = instance->member;
        for (size_t k = 0; k < plan->member_count; k++) {
            int order = instance->may[k] ? compare_rules(&plan->places[k], &plan->places[best]) : 1;
            bool less = plan->places[k].instances < plan->places[best].instances;
            if (order < 0 || (order == 0 && best != instance->member && less)) {
                best = k;
            }
        }
        if (best != instance->member) {
            move(plan, i, best, BALANCE_RULES);
        }
    }
}

/* ---- evening out ---- */

/* Instances that use nothing and have no rules are alike: one of each member and kind is looked at. */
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

/* No rule is broken, or kept worse than now. *related: the places are those of this instance already. */
static bool rules_allow(struct plan *plan, const struct balance_instance *instance, size_t to, bool *related)
{
    if (!placement_rules_any(&instance->rules)) {
        return true;
    }
    if (!*related) {
        relate(plan, instance);
        *related = true;
    }
    const struct placement_member *there = &plan->places[to];
    return compare_rules(there, &plan->places[instance->member]) <= 0 && !there->spread_forbids &&
           !there->together_forbids;
}

/* The best move there is; false: none is worth it. */
static bool step(struct plan *plan)
{
    double best_gain = GAIN_MIN;
    size_t best = 0, best_to = 0;
    enum balance_why why = BALANCE_COUNT;
    take_stands(plan);
    memset(plan->idle, 0, plan->member_count * sizeof(void *));
    for (size_t i = 0; i < plan->instance_count; i++) {
        const struct balance_instance *instance = &plan->instances[i];
        if (!instance->movable || plan->moved[i] || same_as_before(plan, instance)) {
            continue;
        }
        bool related = false;
        double leaving[FIGURES], coming[FIGURES];
        gains_of(&plan->stands[instance->member], instance, -1, leaving);
        for (size_t k = 0; k < plan->member_count; k++) {
            if (k == instance->member || !instance->may[k]) {
                continue;
            }
            gains_of(&plan->stands[k], instance, 1, coming);
            double gain = leaving[0] + leaving[1] + leaving[2] + coming[0] + coming[1] + coming[2];
            if (gain <= best_gain || !rules_allow(plan, instance, k, &related)) {
                continue;
            }
            best_gain = gain;
            best = i;
            best_to = k;
            why = most_of(leaving, coming);
        }
    }
    if (best_gain > GAIN_MIN) {
        move(plan, best, best_to, why);
    }
    return best_gain > GAIN_MIN;
}

size_t balance_plan(struct balance_member *members, size_t member_count, struct balance_instance *instances,
                    size_t instance_count, struct arena *arena, struct balance_move **out)
{
    struct plan plan = {.members = members,
                        .member_count = member_count,
                        .instances = instances,
                        .instance_count = instance_count,
                        .arena = arena};
    plan.moved = arena_alloc(arena, instance_count + 1);
    plan.places = arena_alloc(arena, (member_count + 1) * sizeof *plan.places);
    plan.peers = arena_alloc(arena, (instance_count + 1) * sizeof *plan.peers);
    plan.idle = arena_alloc(arena, (member_count + 1) * sizeof(void *));
    plan.stands = arena_alloc(arena, (member_count + 1) * sizeof *plan.stands);
    mend_rules(&plan);
    while (plan.move_count < BALANCE_MOVES_MAX && step(&plan)) {
    }
    *out = plan.moves;
    return plan.move_count;
}
