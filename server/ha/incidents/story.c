/* Writes the texts of one incident from its conditions. absence.c adds what concerns an absent member. */
#include "story.h"

#include "proto/core/text_line.h"
#include "server/core/base/timestamp.h"

#include <string.h>

/* These keep an incident readable. Each list says how much it leaves out, and `problems` has everything. */
enum {
    NAMES_SHOWN = 12,
    FACTS_SHOWN = 10,  /* of one kind */
    STEPS_SHOWN = 5,   /* of one kind */
    LIKEWISE_MAX = 50, /* objects whose actions one step has; the warnings have those of all */
    ID_DIGITS = 16,
};

static void add_name(struct name_list *names, const char *name, struct arena *arena)
{
    if (!str_empty(name) && (names->count == 0 || !str_eq(names->items[names->count - 1], name))) {
        names->items = arena_grow(arena, names->items, names->count, sizeof(void *));
        names->items[names->count++] = name;
    }
}

const char *story__join_names(const struct name_list *names, size_t shown_max, struct arena *arena)
{
    const size_t shown = names->count <= shown_max ? names->count : shown_max - 1;
    const char *text = "";
    for (size_t i = 0; i < shown; i++) {
        text = arena_printf(arena, "%s%s%s", text,
                            i == 0                  ? ""
                            : i + 1 == names->count ? " and "
                                                    : ", ",
                            names->items[i]);
    }
    return shown < names->count ? arena_printf(arena, "%s and %zu more", text, names->count - shown) : text;
}

const char *name_list_join(const struct name_list *names, struct arena *arena)
{
    return story__join_names(names, NAMES_SHOWN, arena);
}

/* The objects of the parts, or else their members. */
static const char *name_objects(struct part *const *parts, size_t count, struct arena *arena)
{
    struct name_list names = {0};
    for (size_t i = 0; i < count; i++) {
        const Covey__V1__Problem *problem = parts[i]->condition->problem;
        const char *name = condition_object_name(problem->entity_url, arena);
        add_name(&names, str_empty(name) ? problem->location : name, arena);
    }
    return name_list_join(&names, arena);
}

/* ---- facts ---- */

struct facts {
    Covey__V1__IncidentFact ***list;
    size_t *count;
};
#define FACTS(story, field) ((struct facts){&(story)->incident->field, &(story)->incident->n_##field})

static void add_fact(struct story *story, struct facts facts, const struct part *part, const char *url,
                     const char *text)
{
    Covey__V1__IncidentFact *fact = arena_alloc(story->arena, sizeof *fact);
    covey__v1__incident_fact__init(fact);
    fact->check = part->condition->problem->check;
    fact->entity_url = (char *)url;
    fact->text = text_one_line(text, story->arena);
    *facts.list = arena_grow(story->arena, *facts.list, *facts.count, sizeof(void *));
    (*facts.list)[(*facts.count)++] = fact;
}

void story__add_done(struct story *story, const struct part *part, const char *text)
{
    add_fact(story, FACTS(story, done), part, "", text);
}

/* One fact for each description, with all members that have it. */
static void add_descriptions(struct story *story, struct facts facts, struct part *const *parts, size_t count)
{
    struct arena *arena = story->arena;
    size_t first = 0;
    for (size_t shown = 0; first < count && shown < FACTS_SHOWN; shown++) {
        const struct part *part = parts[first];
        const Covey__V1__Problem *problem = part->condition->problem;
        const bool is_known =
            str_prefix(problem->description, arena_printf(arena, "%s ", problem->location)) ||
            (story->member != NULL && part != story->parts[0] && str_eq(problem->location, story->member->name));
        const char *members = "";
        size_t listed = 0;
        for (; first < count && str_eq(parts[first]->condition->problem->description, problem->description); first++) {
            const char *location = parts[first]->condition->problem->location;
            if (!str_empty(location) && listed++ < NAMES_SHOWN) {
                members = arena_printf(arena, "%s%s%s", members, listed > 1 ? ", " : "", location);
            }
        }
        members =
            listed > NAMES_SHOWN ? arena_printf(arena, "%s and %zu more", members, listed - NAMES_SHOWN) : members;
        add_fact(story, facts, part, problem->entity_url,
                 listed == 0 || !story->scene->clustered || (is_known && listed == 1) ||
                         part->condition->kind == WARNING_REPLICA_STARTED
                     ? problem->description
                     : arena_printf(arena, "%s: %s", members, problem->description));
    }
    if (first < count) {
        add_fact(story, facts, parts[first], "",
                 arena_printf(arena, "%zu more of this kind: %s", count - first,
                              name_objects(parts + first, count - first, arena)));
    }
}

static void add_effects(struct story *story, struct part *const *parts, size_t count)
{
    if (count == 1 || !str_prefix(parts[0]->condition->problem->entity_url, "/1.0/instances/")) {
        add_descriptions(story, FACTS(story, effects), parts, count);
        return;
    }
    add_fact(
        story, FACTS(story, effects), parts[0], "",
        arena_printf(story->arena, "%s: %s", headline__kind_name(parts[0]), name_objects(parts, count, story->arena)));
}

/* ---- steps ---- */

static Covey__V1__IncidentStep *add_one_step(struct story *story, const Covey__V1__Problem *problem, const char *text,
                                             bool destructive)
{
    Covey__V1__Incident *incident = story->incident;
    size_t at = incident->n_steps;
    for (size_t i = 0; i < incident->n_steps; i++) {
        if (str_eq(incident->steps[i]->text, text)) {
            incident->steps[i]->location =
                str_eq(incident->steps[i]->location, problem->location) ? problem->location : "";
            return NULL;
        }
    }
    Covey__V1__IncidentStep *step = arena_alloc(story->arena, sizeof *step);
    covey__v1__incident_step__init(step);
    step->text = (char *)text;
    step->destructive = destructive;
    step->check = problem->check;
    step->entity_url = problem->entity_url;
    step->location = problem->location;
    incident->steps = arena_grow(story->arena, incident->steps, incident->n_steps++, sizeof(void *));
    for (; !destructive && at > 0 && incident->steps[at - 1]->destructive; at--) {
        incident->steps[at] = incident->steps[at - 1];
    }
    incident->steps[at] = step;
    return step;
}

static void append_actions(Covey__V1__AdvisedAction ***list, size_t *count, const Advice *advice, struct arena *arena)
{
    for (size_t i = 0; i < advice->n_actions; i++) {
        *list = arena_grow(arena, *list, *count, sizeof(void *));
        (*list)[(*count)++] = advice->actions[i];
    }
}

/* `step` is NULL if the incident had it already. */
static void add_actions(Covey__V1__IncidentStep *step, const Advice *advice, struct arena *arena)
{
    if (step != NULL) {
        append_actions(&step->actions, &step->n_actions, advice, arena);
    }
}

/* One step for the parts whose own fixes are left out. With `deletes`, a second one has their last resorts. */
static void add_likewise(struct story *story, struct part *const *parts, size_t count, bool deletes)
{
    struct arena *arena = story->arena;
    if (count == 0) {
        return;
    }
    const char *names = text_one_line(name_objects(parts, count, arena), arena);
    const Covey__V1__Problem *first = parts[0]->condition->problem;
    const Advice *likewise = advise(arena, "Do likewise for %s; %p has each fix.", names, ACTION(arena, WARNING_LIST));
    Covey__V1__IncidentStep *step = add_one_step(story, first, likewise->text, false);
    for (size_t i = 0; i < count && i < LIKEWISE_MAX; i++) {
        add_actions(step, advice_first_part(parts[i]->advice, arena), arena);
    }
    add_actions(step, likewise, arena);
    step = deletes && !str_empty(parts[0]->advice->last_resort)
               ? add_one_step(story, first, arena_printf(arena, "Delete the old copies of %s in the same way.", names),
                              true)
               : NULL;
    for (size_t i = 0; i < count && i < LIKEWISE_MAX; i++) {
        add_actions(step, advice_last_part(parts[i]->advice, arena), arena);
    }
}

/* Failovers say what was lost, or else what covey has done. Only the first loss has its fix written out. */
static void add_failovers(struct story *story, struct part *const *parts, size_t count)
{
    struct part **lost = arena_alloc(story->arena, count * sizeof(void *));
    struct part **saved = arena_alloc(story->arena, count * sizeof(void *));
    size_t lost_count = 0, saved_count = 0;
    for (size_t i = 0; i < count; i++) {
        if (parts[i]->condition->lost_data) {
            lost[lost_count++] = parts[i];
        } else {
            saved[saved_count++] = parts[i];
        }
    }
    add_descriptions(story, FACTS(story, lost), lost, lost_count);
    add_descriptions(story, FACTS(story, done), saved, saved_count);
    if (lost_count > 0) {
        story__add_step(story, lost[0], lost[0]->advice);
        add_likewise(story, lost + 1, lost_count - 1, true);
    }
    if (story->incident->n_failed == 0) {
        add_fact(story, FACTS(story, failed), parts[0], "",
                 arena_printf(story->arena, "%s failed over from %s.", name_objects(parts, count, story->arena),
                              story->member != NULL ? story->member->name : "a member that has been removed"));
    }
}

void story__add_next(struct story *story, const Advice *plan)
{
    Covey__V1__Incident *incident = story->incident;
    incident->next = arena_grow(story->arena, incident->next, incident->n_next, sizeof(void *));
    incident->next[incident->n_next++] = plan->text;
    append_actions(&incident->next_actions, &incident->n_next_actions, plan, story->arena);
}

void story__add_step(struct story *story, const struct part *part, const Advice *advice)
{
    const Covey__V1__Problem *problem = part->condition->problem;
    struct arena *arena = story->arena;
    if (!str_empty(advice->text)) {
        add_actions(add_one_step(story, problem, advice->text, false), advice_first_part(advice, arena), arena);
    }
    if (!str_empty(advice->last_resort)) {
        add_actions(add_one_step(story, problem, advice->last_resort, true), advice_last_part(advice, arena), arena);
    }
}

static void add_fixes(struct story *story, struct part *const *parts, size_t count)
{
    struct part **rest = arena_alloc(story->arena, count * sizeof(void *));
    const char *previous = "";
    size_t shown = 0, rest_count = 0;
    for (size_t i = 0; i < count; i++) {
        const char *fix = parts[i]->condition->problem->fix;
        if (!parts[i]->advises) {
            continue;
        }
        if (str_eq(fix, previous) || shown++ < STEPS_SHOWN) {
            story__add_step(story, parts[i], parts[i]->advice);
            previous = fix;
        } else {
            rest[rest_count++] = parts[i];
        }
    }
    add_likewise(story, rest, rest_count, false);
}

static const char *join_steps(const Covey__V1__Incident *incident, struct arena *arena)
{
    const char *text = "";
    for (size_t i = 0; i < incident->n_steps; i++) {
        const Covey__V1__IncidentStep *step = incident->steps[i];
        text = arena_printf(arena, "%s%s%s%s", text, i > 0 ? " " : "", step->destructive ? LAST_RESORT_LABEL : "",
                            step->text);
    }
    return text;
}

static void set_results(const struct story *story)
{
    const Covey__V1__Incident *incident = story->incident;
    const char *of_effects = incident->n_steps == 0
                                 ? "No action is needed."
                                 : arena_printf(story->arena, "Remove the cause: %s.", incident->title);
    for (size_t i = 0; i < story->count; i++) {
        struct scene_condition *condition = story->parts[i]->condition;
        const struct part *part = story->parts[i];
        condition->incident = incident;
        condition->is_effect = part->rank == RANK_EFFECT;
        condition->is_symptom = part->member != NULL || (part->blames_other && part->culprit.type != OBJECT_INSTANCE);
        condition->needs_own_fix = condition->is_effect && part->advises;
        if (part->advises) {
            condition->advice = condition->problem->fix;
        } else {
            condition->advice = i == 0 && incident->n_steps > 0 ? join_steps(incident, story->arena) : of_effects;
        }
    }
}

/* ---- the incident ---- */

static void summarize(struct story *story)
{
    struct arena *arena = story->arena;
    Covey__V1__Incident *incident = story->incident;
    const struct part *root = story->parts[0];
    enum warning_severity severity = WARNING_LOW;
    struct name_list members = {0};
    int64_t began_ns = 0;
    char digest[65];
    sha256_hex(root->key, strlen(root->key), digest);
    incident->id = arena_strndup(arena, digest, ID_DIGITS);
    incident->check = root->condition->problem->check;
    incident->cause_url = root->cause_url != NULL ? (char *)root->cause_url : root->condition->problem->cause_url;
    incident->entity_url = root->condition->problem->entity_url;
    incident->problems = arena_alloc(arena, story->count * sizeof(void *));
    incident->warnings = arena_alloc(arena, story->count * sizeof(void *));
    for (size_t i = 0; i < story->count; i++) {
        const struct scene_condition *condition = story->parts[i]->condition;
        const enum warning_severity own = warning_severity_of_name(condition->problem->severity);
        severity = own > severity ? own : severity;
        incident->problems[incident->n_problems++] = condition->problem;
        if (condition->warning != NULL) {
            incident->warnings[incident->n_warnings++] = (char *)condition->warning;
        }
        if (story->parts[i]->rank == root->rank) {
            add_name(&members, story->scene->clustered ? condition->problem->location : "", arena);
            began_ns = began_ns == 0 || (condition->began_ns != 0 && condition->began_ns < began_ns)
                           ? condition->began_ns
                           : began_ns;
        }
    }
    incident->severity = (char *)warning_severity_name(severity);
    incident->began_at = timestamp_make(began_ns, arena);
    incident->members = (char **)members.items;
    incident->n_members = members.count;
}

static void tell_kind(struct story *story, struct part *const *parts, size_t count)
{
    const struct condition_kind *kind = condition_kind(parts[0]->condition->kind);
    if (parts[0]->condition->kind == WARNING_REPLICA_STARTED) {
        add_failovers(story, parts, count);
        return;
    }
    if (parts[0] == story->parts[0]) {
        add_descriptions(story, FACTS(story, failed), parts, count);
    } else {
        add_effects(story, parts, count);
    }
    if (kind != NULL && kind->next != NULL && story->member == NULL) {
        story__add_next(story, advise(story->arena, "%s", kind->next));
    }
    add_fixes(story, parts, count);
}

void story__write(struct story *story)
{
    story->incident = arena_alloc(story->arena, sizeof *story->incident);
    covey__v1__incident__init(story->incident);
    summarize(story);
    headline__set_title(story);
    if (story->member != NULL) {
        absence__tell(story);
    }
    for (size_t first = 0, end = 0; first < story->count; first = end) {
        const char *check = story->parts[first]->condition->problem->check;
        while (end < story->count && story->parts[end]->rank == story->parts[first]->rank &&
               str_eq(story->parts[end]->condition->problem->check, check)) {
            end++;
        }
        tell_kind(story, story->parts + first, end - first);
    }
    if (story->member != NULL) {
        absence__conclude(story);
    }
    story->incident->needs_action = story->planned_until_ns == 0 && story->incident->n_steps > 0;
    headline__conclude(story);
    set_results(story);
}
