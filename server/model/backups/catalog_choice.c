/* Chooses the backup of one object, and explains the choice. See backup_catalog.h. */
#include "backup_catalog.h"

#include "catalog_private.h"
#include "consistency.h"
#include "proto/core/time_text.h"
#include <stdlib.h>
#include <string.h>

/* ---- choosing ---- */

/* Returns the index of the last backup that was made before the time, or `count`. A backup that follows one from that
 * time on is no earlier, whatever its own clock showed. */
static size_t first_before(struct stored *const *history, size_t count, int64_t before_ms)
{
    size_t first = 0;
    for (size_t i = 0; i < count; i++) {
        if (!history[i]->is_future && history[i]->name.created_ms >= before_ms) {
            first = i + 1;
        }
    }
    return first;
}

static void choose_dated(struct stored *const *history, size_t count, int64_t before_ms, bool is_future,
                         struct catalog_choice *choice)
{
    for (size_t i = 0; i < count && choice->backup == NULL; i++) {
        if (history[i]->is_future == is_future && history[i]->name.created_ms < before_ms) {
            choice->last = choice->last != NULL ? choice->last : history[i];
            choice->backup = history[i]->is_whole ? history[i] : NULL;
        }
    }
}

struct catalog_choice catalog_choose_among(struct stored *const *history, size_t count, int64_t before_ms)
{
    struct catalog_choice choice = {0};
    const size_t first = first_before(history, count, before_ms);
    if (first == count) {
        return choice;
    }
    choose_dated(history + first, count - first, before_ms, false, &choice);
    choose_dated(history + first, count - first, before_ms, true, &choice);
    choice.backup = choice.backup != NULL ? choice.backup : choice.last;
    if (choice.last != NULL && history[first] != choice.last && history[first] != choice.backup) {
        choice.future = history[first];
    }
    return choice;
}

static int compare_orders(const void *a, const void *b)
{
    const struct stored *x = *(struct stored *const *)a, *y = *(struct stored *const *)b;
    return x->order != y->order ? (y->order > x->order) - (y->order < x->order) : strcmp(y->key, x->key);
}

void catalog__sort(struct stored **backups, size_t count)
{
    if (count > 1) {
        qsort(backups, count, sizeof(void *), compare_orders);
    }
}

static enum catalog_match match_of(const struct catalog_query *query, const struct stored_name *name)
{
    if (query->cluster != NULL && !str_prefix(name->cluster, query->cluster)) {
        return CATALOG_NO_MATCH;
    }
    for (size_t i = 0; i < query->skipped_count; i++) {
        if (stored_same_object(name, &query->skipped[i]->name)) {
            return CATALOG_NO_MATCH;
        }
    }
    if (stored_same_object(name, &query->wanted)) {
        return CATALOG_SAME_OBJECT;
    }
    if (!stored_same_name(name, &query->wanted)) {
        return CATALOG_NO_MATCH;
    }
    return str_eq(name->cluster, query->wanted.cluster) ? CATALOG_SAME_NAME : CATALOG_OTHER_CLUSTER;
}

static const struct stored *find_consistent(struct stored *const *found, size_t count, const struct stored *chosen,
                                            int64_t before_ms)
{
    for (size_t i = 0; i < count && chosen != NULL && catalog_is_inconsistent(chosen); i++) {
        const struct stored *one = found[i];
        if (one->order < chosen->order && stored_same_object(&one->name, &chosen->name) && !one->is_future &&
            one->name.created_ms < before_ms && catalog_is_sound(one)) {
            return one;
        }
    }
    return NULL;
}

static struct catalog_choice choose_matching(const struct backup_catalog *catalog, const struct catalog_query *query,
                                             enum catalog_match match, struct arena *arena)
{
    struct stored **found = NULL;
    size_t count = 0;
    for (size_t i = 0; i < catalog->count; i++) {
        if (match_of(query, &catalog->backups[i].name) == match) {
            found = arena_grow(arena, found, count, sizeof(void *));
            found[count++] = &catalog->backups[i];
        }
    }
    catalog__sort(found, count);
    struct catalog_choice choice = catalog_choose_among(found, count, query->before_ms);
    for (size_t i = 0; i < count && choice.backup != NULL; i++) {
        if (!str_eq(found[i]->name.cluster, choice.backup->name.cluster) &&
            found[i]->name.created_ms < query->before_ms) {
            choice.rival = found[i];
        }
    }
    choice.consistent = find_consistent(found, count, choice.backup, query->before_ms);
    choice.match = match;
    return choice;
}

struct catalog_choice catalog_choose(const struct backup_catalog *catalog, const struct catalog_query *query,
                                     struct arena *arena)
{
    for (enum catalog_match match = CATALOG_SAME_OBJECT; match > CATALOG_NO_MATCH && match >= query->least; match--) {
        const struct catalog_choice choice = choose_matching(catalog, query, match, arena);
        if (choice.backup != NULL) {
            return choice;
        }
    }
    return (struct catalog_choice){0};
}

static bool is_last_before(const struct backup_catalog *catalog, const struct stored *backup, int64_t before_ms)
{
    struct stored **history = NULL;
    const size_t count = catalog_history(catalog, &backup->name, &history);
    const struct stored *last = catalog_choose_among(history, count, before_ms).last;
    return last == NULL || last->order <= backup->order;
}

static const struct stored *nearest_to(struct stored *const *found, size_t count, const struct stored *instance,
                                       int64_t before_ms)
{
    const struct stored *best = NULL;
    for (size_t i = 0; i < count; i++) {
        const struct stored *one = found[i];
        if (one->name.created_ms >= before_ms) {
            continue;
        }
        if (best == NULL || one->is_whole > best->is_whole ||
            (one->is_whole == best->is_whole &&
             llabs(one->order - instance->order) <= llabs(best->order - instance->order))) {
            best = one;
        }
    }
    return best;
}

const struct stored *catalog_choose_volume(const struct backup_catalog *catalog, const struct stored *instance,
                                           int64_t before_ms, bool (*accepts)(const struct stored *backup, void *ud),
                                           void *ud, struct arena *arena)
{
    struct stored **found = NULL;
    size_t count = 0;
    for (size_t i = 0; i < instance->volume_count; i++) {
        if (accepts(instance->volumes[i], ud)) {
            return instance->volumes[i];
        }
    }
    for (size_t i = 0; i < catalog->count; i++) {
        if (accepts(&catalog->backups[i], ud)) {
            found = arena_grow(arena, found, count, sizeof(void *));
            found[count++] = &catalog->backups[i];
        }
    }
    catalog__sort(found, count);
    return is_last_before(catalog, instance, before_ms) ? catalog_choose_among(found, count, before_ms).backup
                                                        : nearest_to(found, count, instance, before_ms);
}

/* ---- explaining ---- */

const char *stored_subject(const struct stored_name *name, struct arena *arena)
{
    if (name->kind != STORED_INSTANCE && name->kind != STORED_VOLUME) {
        return arena_printf(arena, "the %s", stored_kind_name(name->kind));
    }
    return arena_printf(arena, "%s %s%s%s", stored_kind_name(name->kind), name->pool, *name->pool != '\0' ? "/" : "",
                        name->name);
}

const char *stored_time_text(const struct stored *backup, struct arena *arena)
{
    char text[TIME_TEXT_SIZE];
    return arena_strdup(arena, time_text_utc(backup->name.created_ms / 1000, text));
}

void catalog_note(struct catalog_notes *notes, bool incomplete, struct arena *arena, const char *text)
{
    notes->items = arena_grow(arena, notes->items, notes->count, sizeof *notes->items);
    notes->items[notes->count++] = (struct catalog_note){text, incomplete};
}

const char *catalog_flaw(const struct stored *backup, struct arena *arena)
{
    const struct stored *damaged = catalog_damaged_part(backup);
    const int64_t missing = catalog_missing_volumes(backup);
    if (damaged == backup) {
        return "is damaged";
    }
    if (damaged != NULL) {
        return arena_printf(arena, "has a damaged backup of %s", stored_subject(&damaged->name, arena));
    }
    return missing > 0 ? arena_printf(arena, "has lost %lld of its volumes", (long long)missing) : "";
}

void catalog_explain_choice(const struct catalog_choice *choice, struct catalog_notes *notes, struct arena *arena)
{
    if (choice->future != NULL) {
        catalog_note(notes, false, arena,
                     arena_printf(arena,
                                  "The backup of %s is not used, because its time lies in the future. Check the "
                                  "clock, or choose that backup by its key, %s",
                                  stored_time_text(choice->future, arena), choice->future->key));
    }
    if (choice->last != choice->backup) {
        catalog_note(notes, false, arena,
                     arena_printf(arena, "The backup of %s %s, so that of %s is used",
                                  stored_time_text(choice->last, arena), catalog_flaw(choice->last, arena),
                                  stored_time_text(choice->backup, arena)));
    }
}

void catalog_explain_consistent(const struct catalog_choice *choice, struct catalog_notes *notes, struct arena *arena)
{
    catalog_note(notes, false, arena,
                 arena_printf(arena,
                              "The backup of %s is inconsistent, so that of %s is used. To use the later one, choose "
                              "it by its key, %s",
                              stored_time_text(choice->backup, arena), stored_time_text(choice->consistent, arena),
                              choice->backup->key));
}

void catalog_explain_last_resort(const struct stored *chosen, struct catalog_notes *notes, struct arena *arena)
{
    if (!chosen->is_whole) {
        catalog_note(notes, true, arena,
                     arena_printf(arena, "The backup of %s %s, and there is no better one",
                                  stored_time_text(chosen, arena), catalog_flaw(chosen, arena)));
    }
}

static const struct stored *find_earlier(const struct backup_catalog *catalog, const struct stored *backup,
                                         bool (*is_wanted)(const struct stored *))
{
    struct stored **history = NULL;
    const size_t count = catalog_history(catalog, &backup->name, &history);
    for (size_t i = 0; i < count; i++) {
        if (history[i]->order < backup->order && is_wanted(history[i])) {
            return history[i];
        }
    }
    return NULL;
}

static bool is_last_contents(const struct stored *backup)
{
    return backup->is_last_contents;
}

void catalog__explain_unread(const struct backup_catalog *catalog, const struct stored *part,
                             struct catalog_notes *notes, struct arena *arena)
{
    if (!part->verdict.failed) {
        return;
    }
    const struct stored *good = find_earlier(catalog, part, catalog__is_verified);
    catalog_note(notes, false, arena,
                 arena_printf(arena, "The last verification could not read the backup of %s (%s)%s%s",
                              stored_subject(&part->name, arena), part->verdict.reason,
                              good != NULL ? "; the last one that was found good is of " : "",
                              good != NULL ? stored_time_text(good, arena) : ""));
}

void catalog_explain_part(const struct backup_catalog *catalog, const struct stored *part, struct catalog_notes *notes,
                          struct arena *arena)
{
    const char *subject = stored_subject(&part->name, arena);
    const struct stored *filled = part->facts.empty ? find_earlier(catalog, part, is_last_contents) : NULL;
    catalog__explain_unread(catalog, part, notes, arena);
    if (filled != NULL) {
        catalog_note(notes, false, arena,
                     arena_printf(arena, "The backup of %s is empty; the last one with contents is of %s", subject,
                                  stored_time_text(filled, arena)));
    }
    if (str_eq(part->facts.consistency, CONSISTENCY_NONE)) {
        const struct stored *sound = find_earlier(catalog, part, catalog_is_sound);
        catalog_note(notes, false, arena,
                     arena_printf(arena, "The backup of %s may be inconsistent, because it was read while in use%s%s",
                                  subject, sound != NULL ? "; the last consistent one is of " : "",
                                  sound != NULL ? stored_time_text(sound, arena) : ""));
    }
    if (!str_empty(part->facts.omitted)) {
        catalog_note(notes, false, arena,
                     arena_printf(arena, "The backup of %s lacks metadata: %s", subject, part->facts.omitted));
    }
}

/* A backup that takes hours also follows others that began later. An order in the future only shows that an earlier
 * backup was made with a clock that was ahead. */
static bool is_dated_too_early(const struct backup_catalog *catalog, const struct stored *backup)
{
    enum { DAY_MS = 24 * 60 * 60 * 1000 };
    return backup->order - backup->name.created_ms > DAY_MS &&
           backup->order <= catalog->now_ms + CATALOG_CLOCK_TOLERANCE_MS;
}

void catalog_explain_backup(const struct backup_catalog *catalog, const struct stored *backup,
                            struct catalog_notes *notes, struct arena *arena)
{
    if (backup->is_future) {
        catalog_note(notes, false, arena,
                     arena_printf(arena, "The time of the backup, %s, lies in the future, so a clock is or was wrong",
                                  stored_time_text(backup, arena)));
    }
    if (is_dated_too_early(catalog, backup)) {
        catalog_note(notes, false, arena,
                     arena_printf(arena,
                                  "The backup of %s was stored after one with a much later date, so a clock was "
                                  "probably wrong, and the backup may be more recent than its date",
                                  stored_time_text(backup, arena)));
    }
    if (backup->failed_rehearsal) {
        const struct stored *passed = find_earlier(catalog, backup, catalog__has_passed);
        catalog_note(notes, false, arena,
                     arena_printf(arena, "The backup has failed its last rehearsal%s%s",
                                  passed != NULL ? "; the last one that has passed is of " : "",
                                  passed != NULL ? stored_time_text(passed, arena) : ""));
    }
    catalog_explain_part(catalog, backup, notes, arena);
    for (size_t i = 0; i < backup->volume_count; i++) {
        catalog_explain_part(catalog, backup->volumes[i], notes, arena);
    }
}
