/* See plan.h. */
#include "plan.h"

#include "proto/core/speedup.h"
#include "server/core/base/timestamp.h"
#include "threads.h"

#include "proto/core/time_units.h"
#include <inttypes.h>
#include <stdcountof.h>
#include <stdlib.h>
#include <string.h>

#define NOTE_WORSE "This has become worse since the last message."
#define NOTE_BACK "This has begun again since the last message."
#define NOTE_RECURS "It keeps recurring, so its end is reported later than usual."

enum { ID_DIGITS = 16 };

struct news {
    Covey__V1__Alert *alert;
    struct alert_change change;
    const Covey__V1__Incident *incident; /* may be NULL */
};

struct planner {
    const struct alert_input *in;
    struct arena *arena;
    struct alert_plan plan;
    struct news *news;
    size_t news_count;
    int64_t quiet_ms; /* the age of the latest news */
    struct threads threads;
};

struct alert_condition alert_condition_of(const struct scene_condition *grouped, struct warning_identity identity,
                                          const Covey__V1__Warning *warning, struct arena *arena)
{
    const bool is_accepted = grouped->acknowledged || (!grouped->ended && grouped->incident->acknowledged);
    identity.current = !grouped->ended;
    return (struct alert_condition){.identity = identity,
                                    .occurrence = arena_printf(arena, "%s %" PRId64, warning->uuid, warning->count),
                                    .warning = warning,
                                    .silenced = grouped->planned || is_accepted,
                                    .awaits_person = grouped->awaits_person,
                                    .lost_data = grouped->lost_data,
                                    .incident = grouped->incident,
                                    .is_effect = grouped->is_effect,
                                    .is_symptom = grouped->is_symptom,
                                    .needs_own_fix = grouped->needs_own_fix,
                                    .advice = grouped->advice,
                                    .outlasted = grouped->outlasted,
                                    .outlasted_ns = grouped->outlasted_ns};
}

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

static bool passes_filter(const struct planner *planner, const struct alert_condition *condition)
{
    return condition->identity.severity >= planner->in->severity;
}

/* The thread in which the condition's incident has been sent, or else will be. */
static struct thread *thread_of(const struct entry *entry)
{
    return entry->incident->told != NULL ? entry->incident->told : entry->incident;
}

static char *id_of(const struct alert_condition *condition, struct arena *arena)
{
    char digest[65];
    sha256_hex(condition->identity.key, strlen(condition->identity.key), digest);
    return arena_strndup(arena, digest, ID_DIGITS);
}

static Covey__V1__Alert *describe(const struct entry *entry, const char *state, struct arena *arena)
{
    const struct alert_condition *condition = entry->condition;
    const Covey__V1__Warning *warning = condition->warning;
    const struct thread *thread = thread_of(entry);
    Covey__V1__Alert *alert = arena_alloc(arena, sizeof *alert);
    covey__v1__alert__init(alert);
    alert->state = (char *)state;
    alert->id = id_of(condition, arena);
    alert->check = warning->check;
    alert->type = warning->type;
    alert->severity = (char *)warning_severity_name(condition->identity.severity);
    alert->location = alert_line(warning->location, arena);
    alert->entity_url = alert_line(warning->entity_url, arena);
    alert->description = alert_line(warning->description, arena);
    alert->escalation = condition->identity.escalation;
    alert->effect = condition->is_effect;
    /* A further fault that has passed must not look like the end of its incident. */
    if (condition->incident != NULL && (str_eq(state, ALERT_BEGAN) || (thread->told == NULL && !thread->lasts))) {
        alert->subject =
            str_empty(thread->subject) ? alert_subject(condition->incident, arena) : (char *)thread->subject;
        alert->former_incident = str_eq(state, ALERT_BEGAN) ? "" : (char *)thread->id;
    }
    if (condition->incident != NULL && condition->identity.current) {
        alert->incident = condition->incident->id;
        alert->fix = alert_line(condition->advice, arena);
    } else if (str_eq(state, ALERT_BEGAN)) {
        alert->fix = alert_line(warning->fix, arena);
    }
    alert->changed_at = timestamp_make(condition->identity.changed_ns, arena);
    return alert;
}

/* The record of a condition that the destination knows from `alert`. */
static struct alert_record open_record(const struct entry *entry, const Covey__V1__Alert *alert, int64_t repeats,
                                       struct arena *arena)
{
    const struct alert_condition *condition = entry->condition;
    Covey__V1__Alert *open = arena_memdup(arena, alert, sizeof *alert);
    open->former_incident = condition->incident != NULL ? (char *)thread_of(entry)->id : "";
    return (struct alert_record){condition->identity.key, condition->occurrence, repeats, 0, open};
}

/* An alert that a condition lasts. `age` is that of the news. */
static void add_beginning(struct planner *planner, const struct entry *entry, int64_t repeats, const char *note,
                          int64_t age)
{
    Covey__V1__Alert *alert = describe(entry, ALERT_BEGAN, planner->arena);
    alert->note = (char *)note;
    add_news(planner, alert, open_record(entry, alert, repeats, planner->arena), age);
    planner->news[planner->news_count - 1].incident = str_empty(alert->incident) ? NULL : entry->condition->incident;
    thread_of(entry)->has_news = true;
}

static void announce(struct planner *planner, const struct entry *entry, int64_t repeats, const char *note)
{
    add_beginning(planner, entry, repeats, note, age_ms(planner, entry->condition->identity.changed_ns));
}

/* ---- which incidents last ---- */

/* An effect gets as much time to follow its cause as the cause must stay away. */
static bool lingers(struct planner *planner, const struct alert_condition *condition)
{
    return condition->outlasted != NULL &&
           wait_for(planner, alert_hold_ms(0), age_ms(planner, condition->outlasted_ns)) > 0;
}

/* Whether a condition that was sent as an effect has turned out to have another cause. */
static bool leaves_thread(struct planner *planner, const struct entry *entry)
{
    const struct alert_condition *condition = entry->condition;
    return entry->record->open->effect && !condition->silenced && thread_of(entry) != entry->home &&
           passes_filter(planner, condition) && !lingers(planner, condition);
}

/* The time until the end of a condition that was sent counts. */
static int64_t hold_left_ms(struct planner *planner, const struct entry *entry)
{
    const int64_t ended_ns = entry->condition != NULL ? entry->condition->identity.changed_ns : entry->record->ended_ns;
    return wait_for(planner, alert_hold_ms(entry->record->repeats), age_ms(planner, ended_ns));
}

static void hold_thread(struct thread *thread, int64_t left_ms)
{
    thread->left_ms = left_ms > thread->left_ms ? left_ms : thread->left_ms;
}

/* Whether the warning has been deleted, or is back, and its record does not say so yet. */
static bool has_come_or_gone(const struct entry *entry)
{
    return (entry->condition == NULL) != (entry->record->ended_ns != 0);
}

static void weigh_entry(struct planner *planner, const struct entry *entry)
{
    const struct alert_condition *condition = entry->condition;
    const bool is_current = condition != NULL && condition->identity.current;
    if (entry->home != NULL && (has_come_or_gone(entry) || (is_current && !leaves_thread(planner, entry)))) {
        entry->home->lasts = true;
    } else if (entry->home != NULL && !is_current) {
        hold_thread(entry->home, hold_left_ms(planner, entry));
    }
    if (condition == NULL || condition->silenced || !passes_filter(planner, condition)) {
        return;
    }
    struct thread *outlasted =
        is_current && lingers(planner, condition) ? threads__find_told(&planner->threads, condition->outlasted) : NULL;
    if (is_current) {
        (outlasted != NULL ? outlasted : thread_of(entry))->lasts = true;
    } else if (entry->home == NULL && entry->incident->told != NULL) {
        hold_thread(entry->incident->told,
                    wait_for(planner, alert_hold_ms(0), age_ms(planner, condition->identity.changed_ns)));
    }
}

/* ---- a condition that the destination does not know, or whose end it knows ---- */

static bool is_recorded(const struct entry *entry)
{
    return entry->record != NULL && str_eq(entry->record->occurrence, entry->condition->occurrence);
}

/* The record keeps the condition from being news once it has ended. */
static void pass_over(struct planner *planner, const struct entry *entry)
{
    if (!is_recorded(entry)) {
        change_silently(planner, (struct alert_record){entry->condition->identity.key, entry->condition->occurrence},
                        false);
    }
}

static bool joins_quietly(struct planner *planner, const struct entry *entry)
{
    const struct alert_condition *condition = entry->condition;
    return entry->home == NULL && condition != NULL && condition->identity.current && !condition->silenced &&
           passes_filter(planner, condition) && !lingers(planner, condition) && entry->incident->told != NULL &&
           !thread__has_news(entry->incident->told, condition);
}

static void plan_beginning(struct planner *planner, const struct entry *entry)
{
    const struct alert_condition *condition = entry->condition;
    const struct alert_record *record = entry->record;
    const struct warning_identity *identity = &condition->identity;
    const struct thread *thread = thread_of(entry);
    if (!identity->current && (record != NULL ? is_recorded(entry) : identity->changed_ns < planner->in->created_ns)) {
        return;
    }
    if (condition->silenced || (identity->current && lingers(planner, condition))) {
        pass_over(planner, entry);
        return;
    }
    struct alert_record next = {identity->key, condition->occurrence, .ended_ns = identity->changed_ns};
    const bool is_covered = (thread->told != NULL || thread->lasts) && (condition->is_effect || condition->is_symptom);
    const bool is_handled = identity->kind == WARNING_LOST_COPY; /* a person has ended it */
    if (!identity->current && (!passes_filter(planner, condition) || is_covered || is_handled)) {
        change_silently(planner, next, false); /* or it would be news once the filter or the incident has changed */
        return;
    }
    if (!passes_filter(planner, condition) || joins_quietly(planner, entry)) {
        return;
    }
    const int64_t absent_ms = record != NULL ? llabs(identity->changed_ns - record->ended_ns) / NS_PER_MS : INT64_MAX;
    next.repeats = record != NULL && absent_ms < speedup_shorten(ALERT_FORGET_MS) ? record->repeats + 1 : 0;
    /* A condition that keeps returning counts as lasting, even between its occurrences. */
    if (next.repeats > 0 && absent_ms < alert_hold_ms(next.repeats)) {
        announce(planner, entry, next.repeats, NOTE_RECURS);
    } else if (identity->current) {
        announce(planner, entry, next.repeats,
                 thread->told != NULL && !thread__is_recovery(condition) ? NOTE_WORSE : "");
    } else {
        add_news(planner, describe(entry, ALERT_PASSED, planner->arena), next, age_ms(planner, identity->changed_ns));
    }
}

/* ---- a condition that the destination knows ---- */

static void change_state(struct planner *planner, const struct alert_record *record, const char *state)
{
    struct alert_record next = *record;
    Covey__V1__Alert *open = arena_memdup(planner->arena, record->open, sizeof *open);
    open->state = (char *)state;
    next.open = open;
    change_silently(planner, next, false);
}

static void plan_end(struct planner *planner, const struct entry *entry)
{
    const struct alert_condition *condition = entry->condition;
    const struct alert_record *record = entry->record;
    const struct thread *thread = entry->home;
    if (thread->lasts || thread->left_ms > 0) {
        if (!record->open->effect && !str_eq(record->open->state, ALERT_ENDED) && hold_left_ms(planner, entry) <= 0) {
            change_state(planner, record, ALERT_ENDED);
        }
        return;
    }
    const int64_t ended_ns = condition != NULL ? condition->identity.changed_ns : record->ended_ns;
    Covey__V1__Alert *alert = arena_memdup(planner->arena, record->open, sizeof *alert);
    alert->state = ALERT_ENDED;
    alert->incident = "";
    alert->subject = (char *)thread->subject;
    alert->former_incident = str_empty(thread->subject) ? "" : (char *)thread->id;
    alert->note = condition != NULL ? "" : "Its warning, or the object that it is about, was deleted.";
    alert->changed_at = timestamp_make(ended_ns, planner->arena);
    const char *occurrence = condition != NULL ? condition->occurrence : record->occurrence;
    add_news(planner, alert, (struct alert_record){record->key, occurrence, record->repeats, ended_ns},
             -thread->left_ms);
}

/* The record keeps the worst stage that was sent, so a condition that wavers between two stages is sent once. */
static bool is_worse(const struct warning_identity *identity, const Covey__V1__Alert *told)
{
    return identity->escalation > told->escalation || identity->severity > warning_severity_of_name(told->severity);
}

static void plan_known(struct planner *planner, const struct entry *entry)
{
    const struct alert_condition *condition = entry->condition;
    const struct warning_identity *identity = &condition->identity;
    const struct alert_record *record = entry->record;
    const bool is_back = str_eq(record->open->state, ALERT_ENDED);
    if (leaves_thread(planner, entry)) {
        if (entry->incident->told == NULL || thread__has_news(entry->incident->told, condition)) {
            announce(planner, entry, record->repeats, "");
        } else {
            const Covey__V1__Alert *alert = describe(entry, ALERT_BEGAN, planner->arena);
            change_silently(planner, open_record(entry, alert, record->repeats, planner->arena), false);
        }
    } else if (condition_kind(identity->kind)->event && !str_eq(record->occurrence, condition->occurrence)) {
        announce(planner, entry, record->repeats, "");
    } else if (is_back && (!condition->is_symptom || identity->kind == WARNING_OFFLINE_MEMBER)) {
        announce(planner, entry, record->repeats + 1, NOTE_BACK);
    } else if (is_worse(identity, record->open)) {
        announce(planner, entry, record->repeats, NOTE_WORSE);
    } else if (is_back) {
        change_state(planner, record, ALERT_BEGAN);
    }
}

static void plan_entry(struct planner *planner, const struct entry *entry)
{
    const struct alert_condition *condition = entry->condition;
    if (entry->home == NULL) {
        if (condition != NULL) {
            plan_beginning(planner, entry);
        } else if (age_ms(planner, entry->record->ended_ns) >= speedup_shorten(ALERT_FORGET_MS)) {
            change_silently(planner, *entry->record, true);
        }
    } else if (has_come_or_gone(entry)) {
        struct alert_record next = *entry->record;
        next.ended_ns = condition == NULL ? planner->in->now_ns : 0;
        change_silently(planner, next, false);
        planner->plan.next_ms = 0;
    } else if (condition == NULL || !condition->identity.current) {
        plan_end(planner, entry);
    } else if (!condition->silenced) {
        plan_known(planner, entry);
    }
}

/* A condition that is no news by itself is listed in the next message about its incident. */
static void plan_quiet_entry(struct planner *planner, const struct entry *entry)
{
    if (!joins_quietly(planner, entry)) {
        return;
    }
    if (entry->incident->told->has_news) {
        add_beginning(planner, entry, 0, "", INT64_MAX);
    } else {
        pass_over(planner, entry);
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

/* The subject of the most urgent news, which gets a message of its own. NULL if all news share one. */
static const char *choose_subject(const struct planner *planner)
{
    const char *subjects[ALERT_SEPARATE_MAX] = {NULL};
    size_t count = 0;
    for (size_t i = 0; i < planner->news_count; i++) {
        const char *subject = planner->news[i].alert->subject;
        bool is_new = !str_empty(subject);
        for (size_t known = 0; is_new && known < count; known++) {
            is_new = !str_eq(subjects[known], subject);
        }
        if (is_new && count == ALERT_SEPARATE_MAX) {
            return NULL;
        }
        if (is_new) {
            subjects[count++] = subject;
        }
    }
    return subjects[0];
}

static void compose(struct planner *planner)
{
    struct alert_plan *plan = &planner->plan;
    qsort(planner->news, planner->news_count, sizeof *planner->news, compare_news);
    const char *subject = choose_subject(planner);
    plan->alerts = arena_alloc(planner->arena, planner->news_count * sizeof(void *));
    plan->incidents = arena_alloc(planner->arena, planner->news_count * sizeof(void *));
    for (size_t i = 0; i < planner->news_count && plan->alert_count < ALERTS_PER_MESSAGE; i++) {
        const struct news *news = &planner->news[i];
        if (subject == NULL || str_empty(news->alert->subject) || str_eq(news->alert->subject, subject)) {
            plan->alerts[plan->alert_count++] = news->alert;
            add_incident(plan, news->incident);
            add_change(planner, news->change);
        }
    }
    plan->next_ms = 0;
}

struct alert_plan alert_plan_make(const struct alert_input *input, struct arena *arena)
{
    struct planner planner = {.in = input, .arena = arena, .plan.next_ms = INT64_MAX, .quiet_ms = INT64_MAX};
    planner.threads = threads__collect(input, arena);
    void (*const passes[])(struct planner *, const struct entry *) = {weigh_entry, plan_entry, plan_quiet_entry};
    for (size_t pass = 0; pass < countof(passes); pass++) {
        for (size_t i = 0; i < planner.threads.entry_count; i++) {
            passes[pass](&planner, &planner.threads.entries[i]);
        }
    }
    if (planner.news_count > 0 && is_due(&planner)) {
        compose(&planner);
    }
    planner.plan.has_news = planner.news_count > planner.plan.alert_count;
    return planner.plan;
}

bool alert_subject_holds(const Covey__V1__AlertMessage *message, const struct alert_input *input, struct arena *arena)
{
    const Covey__V1__Incident *sent = message->n_incidents > 0 ? message->incidents[0] : NULL;
    const Covey__V1__Alert *first = message->alerts[0];
    bool lasts = false;
    for (size_t i = 0; i < input->condition_count && !lasts; i++) {
        const struct alert_condition *one = &input->conditions[i];
        if (one->identity.current && sent != NULL) {
            lasts = str_eq(one->incident->severity, sent->severity) &&
                    str_eq(alert_subject(one->incident, arena), sent->title);
        } else if (one->identity.current) {
            lasts = str_eq(id_of(one, arena), first->id);
        }
    }
    return lasts == str_eq(first->state, ALERT_BEGAN);
}
