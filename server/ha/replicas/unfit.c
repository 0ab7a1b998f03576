/* See unfit.h. */
#include "unfit.h"

#include "replicas.h"
#include "server/model/advice.h"

enum { NAMES_SHOWN_MAX = 8 }; /* in one condition; the other instances are counted */

struct unfit_finding {
    uint64_t member;
    const char *part;  /* identifies the cause on that member */
    const char *pool;  /* that is the cause, or NULL */
    const char *cause; /* "MEMBER has no ...", as the first instance has found it */
    const char *culprit;
    Advice *advice;
    const char *names;
    size_t instance_count;
};

struct sound_needs {
    int64_t project;
    struct needs needs;
};

static Advice *advise_on(const struct placement_member *member, struct arena *arena)
{
    const Advice *check = advise(arena, "To check the result, run %p.", ACTION(arena, DOCTOR));
    switch (member->fit.cause) {
    case FIT_POOL_FULL:
        return advise(arena, "Free space in that pool on %s, or enlarge it. %p", member->name, check);
    case FIT_POOL_BROKEN:
    case FIT_POOL_DAMAGED:
        return advise(arena, "Repair that pool on %s. %p", member->name, check);
    case FIT_NETWORK_FAULT:
        return advise(arena, "Repair that network on %s. %p", member->name, check);
    default:
        return advise(arena,
                      "Add what is missing to the host of %s, or change the instances' device to something that "
                      "it has. %p",
                      member->name, check);
    }
}

static struct unfit_finding *find_or_add(struct unfit_survey *survey, const struct placement_member *member,
                                         struct arena *scratch)
{
    const struct fit *fit = &member->fit;
    const char *part = arena_printf(scratch, "%d %d %u %.200s", (int)fit->cause, (int)fit->need->kind, fit->lacking,
                                    fit->source != NULL ? fit->source : fit->need->network);
    for (size_t i = 0; i < survey->count; i++) {
        if (survey->findings[i].member == member->id && str_eq(survey->findings[i].part, part)) {
            return &survey->findings[i];
        }
    }
    struct arena *arena = survey->arena;
    const bool is_pool = fit->need->kind == SOURCE_POOL;
    survey->findings = arena_grow(arena, survey->findings, survey->count, sizeof *survey->findings);
    survey->findings[survey->count] = (struct unfit_finding){
        .member = member->id,
        .part = arena_strdup(arena, part),
        .pool = is_pool ? arena_strdup(arena, fit->source) : NULL,
        .cause = arena_printf(arena, is_pool ? "On %s, %s" : "%s %s", member->name, fit_explain(fit, scratch)),
        .advice = advise_on(member, arena),
        .culprit = replicas_culprit(member, arena)};
    return &survey->findings[survey->count++];
}

static void add_instance(struct unfit_survey *survey, const struct placement_member *member,
                         const struct instance *instance, struct arena *scratch)
{
    struct unfit_finding *finding = find_or_add(survey, member, scratch);
    if (++finding->instance_count <= NAMES_SHOWN_MAX) {
        const bool is_default = str_eq(instance->project, default_project);
        finding->names = arena_printf(survey->arena, "%s%s%s%s%s", finding->names != NULL ? finding->names : "",
                                      finding->names != NULL ? ", " : "", is_default ? "" : instance->project,
                                      is_default ? "" : "/", instance->name);
    }
}

static size_t count_suitable(const struct placement_query *query)
{
    size_t suitable = 0;
    for (size_t i = 0; i < query->count; i++) {
        suitable += query->members[i].verdict < VERDICT_REFUSED;
    }
    return suitable;
}

/* A member without a replica matters only while too few others could have one. */
int unfit_check_replicated(struct sql *sql, struct unfit_survey *survey, const struct instance *instance,
                           const struct replica_assessment *assessment, struct arena *scratch, struct error *err)
{
    const size_t wanted = replicas_wanted(instance);
    struct placement_query query;
    if (assessment->usable >= wanted) {
        return STATUS_OK;
    }
    if (replicas_query_load(sql, instance, survey->online, &query, scratch, err) != STATUS_OK) {
        return (int)err->code;
    }
    placement_decide_in_turn(&query, &(uint64_t){0});
    const bool is_short = count_suitable(&query) < wanted;
    for (const struct placement_member *member = query.members; member < query.members + query.count; member++) {
        if (member->verdict == VERDICT_UNFIT && (is_short || replica_status_on(assessment, member->id) != NULL)) {
            add_instance(survey, member, instance, scratch);
        }
    }
    return STATUS_OK;
}

static bool is_known_sound(const struct unfit_survey *survey, int64_t project, const struct needs *needs)
{
    for (size_t i = 0; i < survey->sound_count; i++) {
        if (survey->sound[i].project == project && needs_equal(&survey->sound[i].needs, needs)) {
            return true;
        }
    }
    return false;
}

static bool is_met_everywhere(const struct placement_query *query)
{
    for (size_t i = 0; i < query->count; i++) {
        if (query->members[i].fit.answer == FIT_NO) {
            return false;
        }
    }
    return true;
}

/* Any one member can take such an instance. Most instances have the same needs, and cost no query. */
int unfit_check_shared(struct sql *sql, struct unfit_survey *survey, const struct instance *instance,
                       struct arena *scratch, struct error *err)
{
    const struct needs needs =
        needs_of_instance(&instance->expanded.config, &instance->expanded.devices, instance->type, survey->arena);
    struct placement_query query;
    if (is_known_sound(survey, instance->project_id, &needs)) {
        return STATUS_OK;
    }
    if (failover_query_load(sql, instance, &(struct followers){0}, survey->online, NULL, &query, scratch, err) !=
        STATUS_OK) {
        return (int)err->code;
    }
    placement_decide(&query);
    if (is_met_everywhere(&query)) {
        survey->sound = arena_grow(survey->arena, survey->sound, survey->sound_count, sizeof *survey->sound);
        survey->sound[survey->sound_count++] = (struct sound_needs){instance->project_id, needs};
    }
    for (size_t i = 0; i < query.count && query.member == 0; i++) {
        if (query.members[i].verdict == VERDICT_UNFIT) {
            add_instance(survey, &query.members[i], instance, scratch);
        }
    }
    return STATUS_OK;
}

struct condition unfit_condition(const struct unfit_survey *survey, size_t index)
{
    const struct unfit_finding *finding = &survey->findings[index];
    const size_t count = finding->instance_count;
    const char *more =
        count > NAMES_SHOWN_MAX ? arena_printf(survey->arena, " and %zu more", count - NAMES_SHOWN_MAX) : "";
    return (struct condition){.kind = WARNING_FAILOVER_UNFIT,
                              .object = finding->pool != NULL ? CONDITION_POOL : CONDITION_HOST,
                              .name = finding->pool,
                              .part = finding->part,
                              .by_leader = true,
                              .member = finding->member,
                              .cause = arena_printf(survey->arena, "%s, so %s %s%s could not fail over to it.",
                                                    finding->cause, count == 1 ? "instance" : "the instances",
                                                    finding->names, more),
                              .advice = finding->advice,
                              .culprit = finding->culprit};
}
