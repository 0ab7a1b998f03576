/* See plan.h. */
#include "plan.h"

#include "proto/core/speedup.h"
#include "server/core/base/timestamp.h"

#include <stdlib.h>
#include <string.h>

enum { NS_PER_MS = 1000000, ID_DIGITS = 16 };

struct news {
    Covey__V1__Alert *alert;
    struct alert_change change;
    const Covey__V1__Incident *incident; /* may be NULL */
};

/* A warning about an offline member that passes the filter. */
struct absence {
    const struct warning_identity *identity;
    bool is_told;
};

struct planner {
    const struct alert_input *in;
    struct arena *arena;
    struct alert_plan plan;
    struct news *news;
    size_t news_count;
    int64_t quiet_ms; /* the age of the latest news */
    struct absence *absences;
    size_t absence_count;
};

int64_t alert_hold_ms(int64_t repeats)
{
    return speedup_shorten(ALERT_HOLD_MS) << (repeats < ALERT_DOUBLINGS_MAX ? repeats : ALERT_DOUBLINGS_MAX);
}

/* A time in the future counts like one in the past, so that a clock that was set back delays nothing for long. */
static int64_t age_ms(const struct planner *planner, int64_t time_ns)
{
    return llabs(planner->in->now_ns - time_ns) / NS_PER_MS;
}

/* Returns the time that remains, and has the plan repeated then. */
static int64_t wait_for(struct planner *planner, int64_t duration_ms, int64_t elapsed_ms)
{
    const int64_t left_ms = duration_ms - elapsed_ms;
    if (left_ms > 0 && left_ms < planner->plan.next_ms) {
        planner->plan.next_ms = left_ms;
    }
    return left_ms;
}

static void add_change(struct planner *planner, struct alert_change change)
{
    struct alert_plan *plan = &planner->plan;
    plan->changes = arena_grow(planner->arena, plan->changes, plan->change_count, sizeof change);
    plan->changes[plan->change_count++] = change;
}

static void change_silently(struct planner *planner, struct alert_record record, bool deletes)
{
    if (planner->plan.change_count < ALERTS_PER_MESSAGE) {
        add_change(planner, (struct alert_change){record, deletes});
    } else {
        planner->plan.next_ms = 0;
    }
}

static void add_news(struct planner *planner, Covey__V1__Alert *alert, struct alert_record record, int64_t age)
{
    planner->news = arena_grow(planner->arena, planner->news, planner->news_count, sizeof *planner->news);
    planner->news[planner->news_count++] = (struct news){alert, {record}};
    planner->quiet_ms = age < planner->quiet_ms ? age : planner->quiet_ms;
}

/* An alert that a condition lasts. */
static void add_beginning(struct planner *planner, const struct alert_condition *condition, Covey__V1__Alert *alert,
                          struct alert_record record)
{
    record.open = alert;
    record.ended_ns = 0;
    add_news(planner, alert, record, age_ms(planner, condition->identity.changed_ns));
    planner->news[planner->news_count - 1].incident = condition->incident;
}

static Covey__V1__Alert *describe(const struct alert_condition *condition, const char *state, struct arena *arena)
{
    const Covey__V1__Warning *warning = condition->warning;
    Covey__V1__Alert *alert = arena_alloc(arena, sizeof *alert);
    char digest[65];
    covey__v1__alert__init(alert);
    sha256_hex(condition->identity.key, strlen(condition->identity.key), digest);
    alert->state = (char *)state;
    alert->id = arena_strndup(arena, digest, ID_DIGITS);
    alert->check = warning->check;
    alert->type = warning->type;
    alert->severity = (char *)warning_severity_name(condition->identity.severity);
    alert->location = alert_line(warning->location, arena);
    alert->entity_url = alert_line(warning->entity_url, arena);
    alert->description = alert_line(warning->description, arena);
    alert->escalation = condition->identity.escalation;
    if (condition->incident != NULL) {
        alert->incident = condition->incident->id;
        alert->fix = alert_line(condition->advice, arena);
    } else if (str_eq(state, ALERT_BEGAN)) {
        alert->fix = alert_line(warning->fix, arena);
    }
    alert->changed_at = timestamp_make(condition->identity.changed_ns, arena);
    return alert;
}

/* ---- the effects of an offline member ---- */

static int compare_key(const void *key, const void *record)
{
    return strcmp(key, ((const struct alert_record *)record)->key);
}

static void find_absences(struct planner *planner)
{
    const struct alert_input *in = planner->in;
    for (size_t i = 0; i < in->condition_count; i++) {
        const struct warning_identity *identity = &in->conditions[i].identity;
        if (identity->kind != WARNING_OFFLINE_MEMBER || in->conditions[i].planned) {
            continue;
        }
        const struct alert_record *record =
            in->record_count > 0 ? bsearch(identity->key, in->records, in->record_count, sizeof *record, compare_key)
                                 : NULL;
        const struct absence absence = {identity, record != NULL && record->open != NULL};
        if (absence.is_told || (identity->current && identity->severity >= in->severity)) {
            planner->absences = arena_grow(planner->arena, planner->absences, planner->absence_count, sizeof absence);
            planner->absences[planner->absence_count++] = absence;
        }
    }
}

static bool is_effect(struct planner *planner, const struct warning_identity *effect, const struct absence *absence)
{
    const struct warning_identity *cause = absence->identity;
    if (effect->current && (effect->escalation > 0 || effect->severity > cause->severity)) {
        return false; /* the incident has become worse */
    }
    switch (absence_effect_of(effect->kind)) {
    case EFFECT_OUTAGE:
        return effect->member == cause->member;
    case EFFECT_TRAFFIC: /* peers probe a member until it counts as offline, and backends move with its instances */
        return !effect->current && llabs(effect->changed_ns - cause->changed_ns) / NS_PER_MS < ALERT_HOLD_MS;
    case EFFECT_REDUNDANCY: /* these can have other causes, which must not stay hidden */
        return wait_for(planner, speedup_shorten(ALERT_EFFECT_MS), age_ms(planner, cause->changed_ns)) > 0;
    case EFFECT_RECOVERY:
    case EFFECT_NONE:
        break;
    }
    return false;
}

/* An effect that still exists is listed in the message about its member, but gets no later message. */
static bool is_explained(struct planner *planner, const struct warning_identity *effect)
{
    for (size_t i = 0; i < planner->absence_count; i++) {
        const struct absence *absence = &planner->absences[i];
        if ((absence->is_told || !effect->current) && is_effect(planner, effect, absence)) {
            return true;
        }
    }
    return false;
}

/* ---- one condition ---- */

/* The destination knows nothing of the condition, or that it has ended. */
static void plan_beginning(struct planner *planner, const struct alert_condition *condition,
                           const struct alert_record *record)
{
    const struct warning_identity *identity = &condition->identity;
    const bool is_known = record != NULL ? str_eq(record->occurrence, condition->occurrence)
                                         : identity->changed_ns < planner->in->created_ns;
    if (!identity->current && is_known) {
        return;
    }
    struct alert_record next = {identity->key, condition->occurrence, .ended_ns = identity->changed_ns};
    if (condition->planned) { /* the record keeps it from being news once it has ended */
        if (record == NULL || !is_known) {
            change_silently(planner, (struct alert_record){identity->key, condition->occurrence}, false);
        }
        return;
    }
    if (identity->severity < planner->in->severity || is_explained(planner, identity)) {
        if (!identity->current) { /* or it would be news once the filter or the member has changed */
            change_silently(planner, next, false);
        }
        return;
    }
    const int64_t absent_ms = record != NULL ? llabs(identity->changed_ns - record->ended_ns) / NS_PER_MS : INT64_MAX;
    next.repeats = record != NULL && absent_ms < speedup_shorten(ALERT_FORGET_MS) ? record->repeats + 1 : 0;
    /* A condition that keeps returning counts as lasting, even between its occurrences. */
    const bool flaps = next.repeats > 0 && absent_ms < alert_hold_ms(next.repeats);
    const bool lasts = identity->current || flaps;
    Covey__V1__Alert *alert = describe(condition, lasts ? ALERT_BEGAN : ALERT_PASSED, planner->arena);
    if (flaps) {
        alert->note = "It keeps recurring, so its end is reported later than usual.";
    }
    if (lasts) {
        add_beginning(planner, condition, alert, next);
    } else {
        add_news(planner, alert, next, age_ms(planner, identity->changed_ns));
    }
}

/* `condition` is NULL if its warning has been deleted. */
static void plan_end(struct planner *planner, const struct alert_condition *condition,
                     const struct alert_record *record)
{
    const int64_t ended_ns = condition != NULL ? condition->identity.changed_ns : record->ended_ns;
    const int64_t left_ms = wait_for(planner, alert_hold_ms(record->repeats), age_ms(planner, ended_ns));
    if (left_ms > 0) {
        return;
    }
    Covey__V1__Alert *alert = arena_memdup(planner->arena, record->open, sizeof *alert);
    alert->state = ALERT_ENDED;
    alert->incident = "";
    alert->note = condition != NULL ? "" : "Its warning, or the object that it is about, was deleted.";
    alert->changed_at = timestamp_make(ended_ns, planner->arena);
    const char *occurrence = condition != NULL ? condition->occurrence : record->occurrence;
    add_news(planner, alert, (struct alert_record){record->key, occurrence, record->repeats, ended_ns}, -left_ms);
}

/* The record keeps the worst stage that was sent, so a condition that wavers between two stages is sent once. */
static bool is_worse(const struct warning_identity *identity, const Covey__V1__Alert *told)
{
    return identity->escalation > told->escalation || identity->severity > warning_severity_of_name(told->severity);
}

/* Either argument may be NULL. */
static void plan_condition(struct planner *planner, const struct alert_condition *condition,
                           const struct alert_record *record)
{
    if (record == NULL || record->open == NULL) {
        if (condition != NULL) {
            plan_beginning(planner, condition, record);
        } else if (record != NULL && age_ms(planner, record->ended_ns) >= speedup_shorten(ALERT_FORGET_MS)) {
            change_silently(planner, *record, true);
        }
        return;
    }
    struct alert_record next = *record;
    if ((condition == NULL) != (record->ended_ns != 0)) { /* the warning has been deleted, or is back */
        next.ended_ns = condition == NULL ? planner->in->now_ns : 0;
        change_silently(planner, next, false);
        planner->plan.next_ms = 0;
    } else if (condition == NULL || !condition->identity.current) {
        plan_end(planner, condition, record);
    } else if (condition->planned) {
        return;
    } else if (condition_kind(condition->identity.kind)->event && !str_eq(record->occurrence, condition->occurrence)) {
        next.occurrence = condition->occurrence;
        add_beginning(planner, condition, describe(condition, ALERT_BEGAN, planner->arena), next);
    } else if (is_worse(&condition->identity, record->open)) {
        Covey__V1__Alert *alert = describe(condition, ALERT_BEGAN, planner->arena);
        alert->note = "This has become worse since the last message.";
        add_beginning(planner, condition, alert, next);
    }
}

/* ---- the message ---- */

static bool is_due(struct planner *planner)
{
    const struct alert_input *in = planner->in;
    const bool is_quiet = wait_for(planner, speedup_shorten(ALERT_QUIET_MS), planner->quiet_ms) <= 0;
    /* The members' thresholds are not shortened in tests. */
    const int64_t gather_ms = in->awaits_member ? ALERT_GATHER_MS : speedup_shorten(ALERT_GATHER_MS);
    const bool is_late = wait_for(planner, gather_ms, in->waited_ms) <= 0;
    const bool has_paused = wait_for(planner, speedup_shorten(ALERT_GAP_MS), age_ms(planner, in->queued_ns)) <= 0;
    if (in->awaits_member) { /* its end changes no warning */
        wait_for(planner, speedup_shorten(ALERT_QUIET_MS), 0);
    }
    return !in->is_full && has_paused && (is_late || (is_quiet && !in->awaits_member));
}

static int compare_news(const void *a, const void *b)
{
    return alert_compare(((const struct news *)a)->alert, ((const struct news *)b)->alert);
}

static void add_incident(struct alert_plan *plan, const Covey__V1__Incident *incident)
{
    size_t at = 0;
    while (at < plan->incident_count && plan->incidents[at] != incident) {
        at++;
    }
    if (incident != NULL && at == plan->incident_count) {
        plan->incidents[plan->incident_count++] = incident;
    }
}

static void compose(struct planner *planner)
{
    struct alert_plan *plan = &planner->plan;
    qsort(planner->news, planner->news_count, sizeof *planner->news, compare_news);
    plan->alert_count = planner->news_count < ALERTS_PER_MESSAGE ? planner->news_count : ALERTS_PER_MESSAGE;
    plan->alerts = arena_alloc(planner->arena, plan->alert_count * sizeof(void *));
    plan->incidents = arena_alloc(planner->arena, plan->alert_count * sizeof(void *));
    for (size_t i = 0; i < plan->alert_count; i++) {
        plan->alerts[i] = planner->news[i].alert;
        add_incident(plan, planner->news[i].incident);
        add_change(planner, planner->news[i].change);
    }
    plan->next_ms = 0;
}

struct alert_plan alert_plan_make(const struct alert_input *input, struct arena *arena)
{
    struct planner planner = {.in = input, .arena = arena, .plan.next_ms = INT64_MAX, .quiet_ms = INT64_MAX};
    find_absences(&planner);
    for (size_t c = 0, r = 0; c < input->condition_count || r < input->record_count;) {
        const int order = c == input->condition_count ? 1
                          : r == input->record_count  ? -1
                                                     : strcmp(input->conditions[c].identity.key, input->records[r].key);
        plan_condition(&planner, order <= 0 ? &input->conditions[c] : NULL, order >= 0 ? &input->records[r] : NULL);
        c += order <= 0;
        r += order >= 0;
    }
    if (planner.news_count > 0 && is_due(&planner)) {
        compose(&planner);
    }
    planner.plan.has_news = planner.news_count > planner.plan.alert_count;
    return planner.plan;
}
