/* Gives each condition its place in an incident, and makes the report. See incidents.h. */
#include "grouping.h"

#include "proto/core/time_units.h"
#include <stdcountof.h>
#include <stdlib.h>
#include <string.h>

/* ---- the parts ---- */

static int rank_in_absence(enum warning_kind kind)
{
    switch (kind) {
    case WARNING_OFFLINE_MEMBER:
        return 0;
    case WARNING_AWAITS_RESTORE:
        return 1;
    case WARNING_REPLICA_STARTED:
        return 2;
    default:
        return RANK_EFFECT;
    }
}

/* While a member is away, the fixes of most effects cannot work, or are what covey does when it returns. */
static bool advises_in_absence(const struct scene_condition *condition)
{
    const bool is_about_daemons = str_empty(condition->problem->entity_url) || !str_empty(condition->problem->location);
    return condition->lost_data || condition->kind == WARNING_FAILOVER_SUSPENDED ||
           (condition->kind == WARNING_CEPH && is_about_daemons);
}

/* A disk that is beyond repair leaves only the fixes of its pool. */
static bool advises_as_effect(const struct part *part)
{
    const unsigned broken = part->cause->traits->breaks;
    return (part->traits->flags & KEEPS_FIX) != 0 ||
           ((broken & (POOL_DISKS | POOL_DATA)) != 0 && (part->traits->breaks & POOL_SERVICE) != 0);
}

/* The condition that there is no quorum, or NULL. */
static const struct part *find_outage(const struct grouping *grouping)
{
    for (size_t i = 0; i < grouping->scene->condition_count; i++) {
        const struct scene_condition *condition = grouping->parts[i].condition;
        if (!condition->ended && condition->kind == WARNING_QUORUM && condition->problem->escalation > 0) {
            return &grouping->parts[i];
        }
    }
    return NULL;
}

static void place_part(const struct grouping *grouping, const struct part *outage, struct part *part)
{
    struct scene_condition *condition = part->condition;
    const struct absence *absence = presence__find_own(grouping, part);
    part->cause = absence == NULL && !condition->ended ? causes__find(grouping, part) : NULL;
    if (absence == NULL && part->cause == NULL) {
        absence = presence__find_peer(grouping, part);
    }
    if (absence == NULL) {
        part->advises = part->cause == NULL || advises_as_effect(part);
    } else if (outage != NULL && absence->silent) {
        part->cause = outage;
    } else {
        /* Neither lost data nor a leftover of an earlier failure is a part of the plan. */
        const bool is_old = grouping__began_ns(grouping, part) < absence->since_ns - EARLY_S * NS_PER_S;
        struct arena *arena = grouping->scene->arena;
        condition->planned = absence->planned_until_ns != 0 && !condition->lost_data &&
                             !(is_old && condition->kind == WARNING_REPLICA_STARTED);
        part->member = absence->member;
        part->key = arena_printf(arena, "%s %s", condition->planned ? "planned" : "absent", absence->member->name);
        part->cause_url = culprit_member(absence->member->name, arena);
        part->rank = rank_in_absence(condition->kind);
        part->advises = !condition->planned && advises_in_absence(condition);
    }
}

static void follow_cause(struct part *part)
{
    const struct part *root = part;
    while (root->cause != NULL) {
        root = root->cause;
    }
    if (root != part) {
        part->key = root->key;
        part->member = root->member;
        part->cause_url = root->cause_url;
        part->condition->planned = root->condition->planned;
        part->advises = part->advises && root->member == NULL;
        part->rank = RANK_EFFECT;
    }
}

static int compare_parts(const void *a, const void *b)
{
    const struct part *first = *(const struct part *const *)a, *second = *(const struct part *const *)b;
    const Covey__V1__Problem *x = first->condition->problem, *y = second->condition->problem;
    const int orders[] = {strcmp(first->key, second->key),
                          first->rank - second->rank,
                          first->rank == 0 ? (first->traits > second->traits) - (first->traits < second->traits) : 0,
                          (int)condition_severity(second->condition->kind, 0) -
                              (int)condition_severity(first->condition->kind, 0),
                          strcmp(x->check, y->check),
                          y->escalation - x->escalation,
                          strcmp(x->entity_url, y->entity_url),
                          strcmp(x->location, y->location),
                          strcmp(x->description, y->description)};
    for (size_t i = 0; i < countof(orders); i++) {
        if (orders[i] != 0) {
            return orders[i];
        }
    }
    return 0;
}

/* ---- the report ---- */

/* An acknowledgement also covers what follows later without making the incident worse: effects that are no more severe
 * than what was acknowledged, and the wait for an automatic restore. */
static void apply_acknowledgements(const struct story *story)
{
    int accepted = -1; /* the highest severity */
    bool has_any = false, is_covered = true, is_closed = true;
    for (size_t i = 0; i < story->count; i++) {
        const struct scene_condition *one = story->parts[i]->condition;
        const int severity = (int)warning_severity_of_name(one->problem->severity);
        has_any = has_any || one->acknowledged;
        is_closed = is_closed && one->closed;
        accepted = one->acknowledged && !one->closed && severity > accepted ? severity : accepted;
    }
    for (size_t i = 0; i < story->count; i++) {
        const struct scene_condition *one = story->parts[i]->condition;
        const bool only_follows = one->is_effect && !one->needs_own_fix && one->problem->escalation == 0 &&
                                  (int)warning_severity_of_name(one->problem->severity) <= accepted;
        const bool is_recovery = one->kind == WARNING_AWAITS_RESTORE && !one->awaits_person;
        is_covered = is_covered && (one->acknowledged || only_follows || is_recovery);
    }
    story->incident->acknowledged = has_any && is_covered;
    story->incident->closed = is_closed;
}

static int compare_incidents(const void *a, const void *b)
{
    const Covey__V1__Incident *x = *(const Covey__V1__Incident *const *)a, *y = *(const Covey__V1__Incident *const *)b;
    const int orders[] = {x->acknowledged - y->acknowledged,
                          (int)warning_severity_of_name(y->severity) - (int)warning_severity_of_name(x->severity),
                          (y->n_lost > 0) - (x->n_lost > 0),
                          (y->n_effects > 0) - (x->n_effects > 0),
                          strcmp(x->title, y->title),
                          strcmp(x->failed[0]->text, y->failed[0]->text)};
    for (size_t i = 0; i < countof(orders); i++) {
        if (orders[i] != 0) {
            return orders[i];
        }
    }
    return 0;
}

static Covey__V1__IncidentReport *write_report(const struct grouping *grouping, struct part **parts, size_t count)
{
    const struct scene *scene = grouping->scene;
    Covey__V1__IncidentReport *report = arena_alloc(scene->arena, sizeof *report);
    covey__v1__incident_report__init(report);
    report->incidents = arena_alloc(scene->arena, (count + 1) * sizeof(void *));
    report->planned = arena_alloc(scene->arena, (count + 1) * sizeof(void *));
    qsort(parts, count, sizeof(void *), compare_parts);
    for (size_t first = 0, end = 0; first < count; first = end) {
        while (end < count && str_eq(parts[end]->key, parts[first]->key)) {
            end++;
        }
        struct story story = {scene, scene->arena, parts + first, end - first, parts[first]->member};
        if (parts[first]->condition->planned) {
            story.planned_until_ns = grouping->absences[story.member - scene->members].planned_until_ns;
        }
        story__write(&story);
        apply_acknowledgements(&story);
        if (story.planned_until_ns != 0) {
            report->planned[report->n_planned++] = story.incident;
        } else {
            report->incidents[report->n_incidents++] = story.incident;
        }
    }
    qsort(report->incidents, report->n_incidents, sizeof(void *), compare_incidents);
    return report;
}

Covey__V1__IncidentReport *incidents_make(struct scene *scene)
{
    struct arena *arena = scene->arena;
    const size_t count = scene->condition_count;
    struct grouping grouping = {.scene = scene,
                                .absences = arena_alloc(arena, (scene->member_count + 1) * sizeof *grouping.absences),
                                .parts = arena_alloc(arena, (count + 1) * sizeof *grouping.parts),
                                .causes = arena_alloc(arena, (count + 1) * sizeof(void *))};
    struct part **current = arena_alloc(arena, (count + 1) * sizeof(void *));
    size_t current_count = 0;
    scene->changes_ns = 0;
    for (size_t i = 0; i < count; i++) {
        scene->conditions[i].kind = condition_kind_of_check(scene->conditions[i].problem->check);
        scene->conditions[i].planned = false;
        grouping.parts[i].condition = &scene->conditions[i];
        causes__locate(&grouping.parts[i], arena);
    }
    presence__find_absences(&grouping);
    causes__collect(&grouping);
    const struct part *outage = find_outage(&grouping);
    for (size_t i = 0; i < count; i++) {
        place_part(&grouping, outage, &grouping.parts[i]);
    }
    causes__make_keys(&grouping);
    for (size_t i = 0; i < count; i++) {
        follow_cause(&grouping.parts[i]);
        if (!scene->conditions[i].ended || (scene->conditions[i].closed && grouping.parts[i].key != NULL)) {
            current[current_count++] = &grouping.parts[i];
        }
    }
    return write_report(&grouping, current, current_count);
}

Covey__V1__IncidentReport *incidents_make_with_silences(struct scene *scene, const struct scene_condition *silences,
                                                        size_t count)
{
    const size_t known = scene->condition_count;
    if (count == 0) {
        return incidents_make(scene);
    }
    struct scene_condition *all = arena_alloc(scene->arena, (known + count) * sizeof *all);
    for (size_t i = 0; i < known + count; i++) {
        all[i] = i < known ? scene->conditions[i] : silences[i - known];
    }
    scene->conditions = all;
    scene->condition_count = known + count;
    incidents_make(scene);
    scene->condition_count = known;
    for (size_t i = known; i < known + count; i++) {
        if (all[i].incident->n_effects > 0) {
            all[scene->condition_count++] = silences[i - known];
        }
    }
    return incidents_make(scene);
}

/* ---- conditions that have ended ---- */

bool scene_condition_is_recent(const struct scene *scene, const struct scene_condition *condition)
{
    return !condition->ended || llabs(scene->now_ns - condition->ended_ns) <= INCIDENTS_RECALL_S * NS_PER_S;
}

static int compare_by_incident(const void *a, const void *b)
{
    const struct scene_condition *x = *(const struct scene_condition *const *)a,
                                 *y = *(const struct scene_condition *const *)b;
    return strcmp(x->incident->id, y->incident->id);
}

/* Of the conditions that are no effects: returns the latest end, or 0, and tells whether one of them lasts. */
static int64_t find_end_ns(struct scene_condition *const *conditions, size_t count, bool *lasts)
{
    int64_t end_ns = 0;
    *lasts = false;
    for (size_t i = 0; i < count; i++) {
        *lasts = *lasts || (!conditions[i]->is_effect && conditions[i]->ended_ns == 0);
        end_ns = !conditions[i]->is_effect && conditions[i]->ended_ns > end_ns ? conditions[i]->ended_ns : end_ns;
    }
    return end_ns;
}

/* Copies what the grouping of `past` has found to the conditions in `originals`, which has the same order. */
static void note_recalled(const struct scene *past, struct scene_condition *const *originals)
{
    const size_t count = past->condition_count;
    struct scene_condition **sorted = arena_alloc(past->arena, count * sizeof(void *));
    for (size_t i = 0; i < count; i++) {
        sorted[i] = &past->conditions[i];
    }
    qsort(sorted, count, sizeof(void *), compare_by_incident);
    for (size_t first = 0, end = 0; first < count; first = end) {
        while (end < count && sorted[end]->incident == sorted[first]->incident) {
            end++;
        }
        bool lasts = false;
        const int64_t end_ns = find_end_ns(sorted + first, end - first, &lasts);
        for (size_t i = first; i < end; i++) {
            struct scene_condition *original = originals[sorted[i] - past->conditions];
            if (original->ended) {
                original->incident = sorted[i]->incident;
                original->is_effect = sorted[i]->is_effect;
            } else if (sorted[i]->is_effect && end_ns != 0 && (!lasts || !original->is_effect)) {
                /* An incident can outlast the cause of one effect, as when a member is back but not restored. */
                original->outlasted = sorted[i]->incident;
                original->outlasted_ns = end_ns;
            }
        }
    }
}

void incidents_recall(struct scene *scene)
{
    struct scene past = *scene;
    struct scene_condition **originals = arena_alloc(scene->arena, (scene->condition_count + 1) * sizeof(void *));
    bool has_ended = false;
    past.conditions = arena_alloc(scene->arena, (scene->condition_count + 1) * sizeof *past.conditions);
    past.condition_count = 0;
    for (struct scene_condition *one = scene->conditions; one < scene->conditions + scene->condition_count; one++) {
        if (scene_condition_is_recent(scene, one)) {
            has_ended = has_ended || one->ended;
            originals[past.condition_count] = one;
            past.conditions[past.condition_count] = *one;
            past.conditions[past.condition_count++].ended = false;
        }
    }
    if (has_ended) {
        incidents_make(&past);
        note_recalled(&past, originals);
    }
}
