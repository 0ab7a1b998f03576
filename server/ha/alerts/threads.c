/* See threads.h. */
#include "threads.h"

#include <stdlib.h>
#include <string.h>

static bool is_open(const struct alert_record *record)
{
    return record != NULL && record->open != NULL;
}

/* The records of version 0.4 have only `incident`. */
static const char *id_of_record(const struct alert_record *record)
{
    const Covey__V1__Alert *told = record->open;
    if (!str_empty(told->former_incident)) {
        return told->former_incident;
    }
    return str_empty(told->incident) ? record->key : told->incident;
}

static const char *id_of_condition(const struct alert_condition *condition)
{
    return condition->incident != NULL ? condition->incident->id : condition->identity.key;
}

static int compare_ids(const void *a, const void *b)
{
    return strcmp(((const struct thread *)a)->id, ((const struct thread *)b)->id);
}

static struct thread *find_thread(const struct threads *threads, const char *id)
{
    return bsearch(&(struct thread){id}, threads->list, threads->count, sizeof *threads->list, compare_ids);
}

struct thread *threads__find_told(const struct threads *threads, const Covey__V1__Incident *incident)
{
    const struct thread *thread = find_thread(threads, incident->id);
    return thread != NULL ? thread->told : NULL;
}

static void pair_entries(struct threads *threads, const struct alert_input *in)
{
    for (size_t c = 0, r = 0; c < in->condition_count || r < in->record_count;) {
        const int order = c == in->condition_count ? 1
                          : r == in->record_count  ? -1
                                                   : strcmp(in->conditions[c].identity.key, in->records[r].key);
        threads->entries[threads->entry_count++] =
            (struct entry){order <= 0 ? &in->conditions[c] : NULL, order >= 0 ? &in->records[r] : NULL};
        c += order <= 0;
        r += order >= 0;
    }
}

static void list_threads(struct threads *threads)
{
    size_t count = 0;
    for (const struct entry *entry = threads->entries; entry < threads->entries + threads->entry_count; entry++) {
        if (is_open(entry->record)) {
            threads->list[count++].id = id_of_record(entry->record);
        }
        if (entry->condition != NULL) {
            threads->list[count++].id = id_of_condition(entry->condition);
        }
    }
    qsort(threads->list, count, sizeof *threads->list, compare_ids);
    for (size_t i = 0; i < count; i++) {
        if (threads->count == 0 || !str_eq(threads->list[threads->count - 1].id, threads->list[i].id)) {
            threads->list[threads->count++] = (struct thread){threads->list[i].id, .left_ms = INT64_MIN};
        }
    }
}

/* Version 0.4 has stored no subject. */
static const char *subject_of(const Covey__V1__Alert *alert, struct arena *arena)
{
    if (!str_empty(alert->subject) || str_empty(alert->incident)) {
        return alert->subject;
    }
    return str_empty(alert->location) ? alert->type : arena_printf(arena, "%s (%s)", alert->type, alert->location);
}

static void add_open(struct thread *thread, const Covey__V1__Alert *alert, struct arena *arena)
{
    const enum warning_severity severity = warning_severity_of_name(alert->severity);
    if (thread->told == NULL || str_eq(alert->check, condition_kind(WARNING_OFFLINE_MEMBER)->check)) {
        thread->subject = subject_of(alert, arena);
    }
    thread->told = thread;
    thread->open = arena_grow(arena, thread->open, thread->open_count, sizeof(void *));
    thread->open[thread->open_count++] = alert;
    thread->severity = severity > thread->severity ? severity : thread->severity;
    thread->escalation = alert->escalation > thread->escalation ? alert->escalation : thread->escalation;
}

struct threads threads__collect(const struct alert_input *input, struct arena *arena)
{
    const size_t most = input->condition_count + input->record_count + 1;
    struct threads threads = {.entries = arena_alloc(arena, most * sizeof *threads.entries),
                              .list = arena_alloc(arena, most * sizeof *threads.list)};
    pair_entries(&threads, input);
    list_threads(&threads);
    for (struct entry *entry = threads.entries; entry < threads.entries + threads.entry_count; entry++) {
        entry->incident = entry->condition != NULL ? find_thread(&threads, id_of_condition(entry->condition)) : NULL;
        if (is_open(entry->record)) {
            entry->home = find_thread(&threads, id_of_record(entry->record));
            add_open(entry->home, entry->record->open, arena);
        }
    }
    /* The ID of an incident can change while its cause lasts, as when the first of several instances is repaired. */
    for (const struct entry *entry = threads.entries; entry < threads.entries + threads.entry_count; entry++) {
        if (entry->home != NULL && entry->condition != NULL && entry->condition->identity.current &&
            !entry->record->open->effect && !entry->condition->is_effect && entry->incident->told == NULL) {
            entry->incident->told = entry->home;
        }
    }
    return threads;
}

/* ---- what makes an incident worse ---- */

static bool has_kind(const struct thread *thread, const char *check)
{
    for (size_t i = 0; i < thread->open_count; i++) {
        if (str_eq(thread->open[i]->check, check)) {
            return true;
        }
    }
    return false;
}

/* A fault that moves with its instance ends on one member, and begins on another. */
static bool has_moved(const struct thread *thread, const Covey__V1__Warning *warning)
{
    for (size_t i = 0; i < thread->open_count && str_prefix(warning->entity_url, "/1.0/instances/"); i++) {
        const Covey__V1__Alert *sent = thread->open[i];
        if (str_eq(sent->check, warning->check) && str_eq(sent->entity_url, warning->entity_url) &&
            !str_eq(sent->location, warning->location)) {
            return true;
        }
    }
    return false;
}

/* A pool that could not be written is absent after the reboot that replaces its disk. */
static bool was_unusable(const struct thread *thread, const struct alert_condition *condition)
{
    for (size_t i = 0; i < thread->open_count && condition->identity.kind == WARNING_POOL_UNAVAILABLE; i++) {
        const Covey__V1__Alert *sent = thread->open[i];
        if (str_eq(sent->check, condition_kind(WARNING_POOL_UNWRITABLE)->check) &&
            str_eq(sent->entity_url, condition->warning->entity_url) &&
            str_eq(sent->location, condition->warning->location)) {
            return true;
        }
    }
    return false;
}

bool thread__is_recovery(const struct alert_condition *condition)
{
    return condition->identity.kind == WARNING_AWAITS_RESTORE || condition->identity.kind == WARNING_REPLICA_STARTED;
}

bool thread__has_news(const struct thread *thread, const struct alert_condition *condition)
{
    const struct warning_identity *identity = &condition->identity;
    const char *check = condition->warning->check;
    if (thread__is_recovery(condition)) {
        return condition->awaits_person || condition->lost_data;
    }
    if (was_unusable(thread, condition)) {
        return false;
    }
    if (identity->severity > thread->severity || identity->escalation > thread->escalation) {
        return true;
    }
    if (condition->is_effect) {
        return condition->needs_own_fix && identity->severity == WARNING_HIGH && !has_kind(thread, check);
    }
    if (!condition->is_symptom) {
        return !has_moved(thread, condition->warning); /* a second fault of the object, or the same one elsewhere */
    }
    return identity->kind == WARNING_OFFLINE_MEMBER && !has_kind(thread, check);
}
