/* Orders the backups, finds their sets, and decides which ones are held. See backup_catalog.h. */
#include "backup_catalog.h"

#include "catalog_private.h"
#include "consistency.h"
#include <stdlib.h>
#include <string.h>

enum { CONCURRENT_MS = 60 * 1000 }; /* backups that were requested so recently may begin in any order */

#define COMPARE(a, b) (((a) > (b)) - ((a) < (b)))

/* ---- objects and their histories ---- */

/* The ID of a configuration is a digest, so all configurations of a cluster form one history, as its databases do. */
static int compare_objects(const struct stored_name *a, const struct stored_name *b)
{
    const int clusters = strcmp(a->cluster, b->cluster);
    if (clusters != 0 || a->kind != b->kind) {
        return clusters != 0 ? clusters : COMPARE(a->kind, b->kind);
    }
    if (a->kind == STORED_CONFIGURATION || a->kind == STORED_DATABASE) {
        return 0;
    }
    return a->epoch != b->epoch ? COMPARE(a->epoch, b->epoch) : COMPARE(a->id, b->id);
}

bool stored_same_object(const struct stored_name *a, const struct stored_name *b)
{
    return compare_objects(a, b) == 0;
}

bool stored_same_name(const struct stored_name *a, const struct stored_name *b)
{
    return a->kind == b->kind && str_eq(a->project, b->project) && str_eq(a->pool, b->pool) && str_eq(a->name, b->name);
}

int stored_compare_names(const struct stored_name *a, const struct stored_name *b)
{
    if (a->kind != b->kind) {
        return COMPARE(a->kind, b->kind);
    }
    if (!str_eq(a->project, b->project)) {
        return strcmp(a->project, b->project);
    }
    return !str_eq(a->pool, b->pool) ? strcmp(a->pool, b->pool) : strcmp(a->name, b->name);
}

static int compare_by_object(const void *a, const void *b)
{
    const struct stored *x = *(struct stored *const *)a, *y = *(struct stored *const *)b;
    const int objects = compare_objects(&x->name, &y->name);
    if (objects != 0) {
        return objects;
    }
    return x->order != y->order ? COMPARE(y->order, x->order) : strcmp(y->key, x->key);
}

size_t catalog_history(const struct backup_catalog *catalog, const struct stored_name *object, struct stored ***out)
{
    size_t first = 0, end = catalog->count;
    while (first < end) {
        const size_t middle = first + (end - first) / 2;
        if (compare_objects(&catalog->by_object[middle]->name, object) < 0) {
            first = middle + 1;
        } else {
            end = middle;
        }
    }
    while (end < catalog->count && stored_same_object(&catalog->by_object[end]->name, object)) {
        end++;
    }
    *out = catalog->by_object + first;
    return end - first;
}

struct stored *catalog_entry(const struct backup_catalog *catalog, const char *key)
{
    for (size_t i = 0; i < catalog->count; i++) {
        if (str_eq(catalog->backups[i].key, key)) {
            return &catalog->backups[i];
        }
    }
    return NULL;
}

int64_t stored_order(const struct stored *backup)
{
    return backup->facts.order != 0 ? backup->facts.order : backup->name.created_ms;
}

int64_t catalog_next_order(int64_t highest, int64_t created_ms, int64_t now_ms)
{
    const bool is_concurrent = highest <= now_ms && now_ms - created_ms <= CONCURRENT_MS;
    return created_ms > highest || is_concurrent ? created_ms : highest + 1;
}

/* ---- sets ---- */

static int compare_instants(const struct stored_name *a, const struct stored_name *b)
{
    if (a->created_ms != b->created_ms) {
        return COMPARE(a->created_ms, b->created_ms);
    }
    return a->epoch != b->epoch ? COMPARE(a->epoch, b->epoch) : strcmp(a->cluster, b->cluster);
}

/* In each set, the instance comes first. */
static int compare_by_set(const void *a, const void *b)
{
    const struct stored *x = *(struct stored *const *)a, *y = *(struct stored *const *)b;
    const int instants = compare_instants(stored_made_as(x), stored_made_as(y));
    if (instants != 0) {
        return instants;
    }
    return x->name.kind != y->name.kind ? COMPARE(x->name.kind, y->name.kind) : strcmp(x->key, y->key);
}

static void find_sets(const struct backup_catalog *catalog, struct arena *arena)
{
    struct stored **sorted = arena_memdup(arena, catalog->by_object, (catalog->count + 1) * sizeof(void *));
    struct stored *instance = NULL;
    qsort(sorted, catalog->count, sizeof(void *), compare_by_set);
    for (size_t i = 0; i < catalog->count; i++) {
        struct stored *one = sorted[i];
        if (one->name.kind == STORED_INSTANCE) {
            instance = one;
            one->instance = one;
            one->volumes = sorted + i + 1;
        } else if (one->name.kind == STORED_VOLUME && instance != NULL &&
                   compare_instants(stored_made_as(one), stored_made_as(instance)) == 0) {
            one->instance = instance;
            instance->volume_count++;
        }
    }
}

int64_t catalog_missing_volumes(const struct stored *backup)
{
    const int64_t missing = backup->facts.volumes - (int64_t)backup->volume_count;
    return missing > 0 ? missing : 0;
}

const struct stored *catalog_damaged_part(const struct stored *backup)
{
    if (backup->verdict.kind == VERDICT_DAMAGED) {
        return backup;
    }
    for (size_t i = 0; i < backup->volume_count; i++) {
        if (backup->volumes[i]->verdict.kind == VERDICT_DAMAGED) {
            return backup->volumes[i];
        }
    }
    return NULL;
}

const struct stored *catalog__unread_part(const struct stored *backup)
{
    if (backup->verdict.failed) {
        return backup;
    }
    for (size_t i = 0; i < backup->volume_count; i++) {
        if (backup->volumes[i]->verdict.failed) {
            return backup->volumes[i];
        }
    }
    return NULL;
}

static bool is_intact(const struct stored *backup)
{
    return backup->is_whole && catalog__unread_part(backup) == NULL;
}

bool catalog_facts_are_flawed(const struct backup_facts *facts)
{
    return str_eq(facts->consistency, CONSISTENCY_NONE) && !facts->is_directory;
}

bool catalog_is_inconsistent(const struct stored *backup)
{
    bool found = catalog_facts_are_flawed(&backup->facts);
    for (size_t i = 0; i < backup->volume_count && !found; i++) {
        found = catalog_facts_are_flawed(&backup->volumes[i]->facts);
    }
    return found;
}

bool catalog_is_sound(const struct stored *backup)
{
    return is_intact(backup) && !catalog_is_inconsistent(backup);
}

bool catalog__is_verified(const struct stored *backup)
{
    return backup->verdict.kind == VERDICT_GOOD && is_intact(backup);
}

/* A verification of a share of the data finds no backup good. */
static bool has_no_finding(const struct stored *backup)
{
    return backup->verdict.attempted && is_intact(backup);
}

/* ---- flaws ---- */

/* A backup with an expiry date, such as that of an export, is only passing. */
static const struct stored *last_lasting(const struct backup_catalog *catalog, const struct stored_name *object,
                                         bool must_be_sound)
{
    struct stored **history = NULL;
    const size_t count = catalog_history(catalog, object, &history);
    for (size_t i = 0; i < count; i++) {
        if (!history[i]->has_expiry && (!must_be_sound || catalog_is_sound(history[i]))) {
            return history[i];
        }
    }
    return NULL;
}

struct backup_flaw catalog_find_flaw(const struct backup_catalog *catalog, const struct stored_name *object)
{
    const struct stored *last = last_lasting(catalog, object, false);
    if (last == NULL || (catalog_missing_volumes(last) == 0 && !catalog_is_inconsistent(last))) {
        return (struct backup_flaw){0};
    }
    const struct stored *sound = last_lasting(catalog, object, true), *instance = last->instance;
    return (struct backup_flaw){.created_ms = last->name.created_ms,
                                .missing_volumes = catalog_missing_volumes(last),
                                .sound = sound != NULL ? sound->key : NULL,
                                .is_of_set = instance != NULL && instance != last &&
                                             last_lasting(catalog, &instance->name, false) == instance};
}

/* ---- holds ---- */

static void hold_part(struct stored *part, enum backup_hold hold, const struct stored *cause)
{
    if (hold > part->hold || (hold == part->hold && part == cause)) {
        part->hold = hold;
        part->held_for = cause;
    }
}

static void hold_set(struct stored *backup, enum backup_hold hold)
{
    struct stored *instance = backup->instance;
    hold_part(backup, hold, backup);
    if (instance == NULL) {
        return;
    }
    hold_part(instance, hold, backup);
    for (size_t i = 0; i < instance->volume_count; i++) {
        hold_part(instance->volumes[i], hold, backup);
    }
}

/* Returns the last backup with the quality that is whole. Without any, even a flawed one is better than none. */
static struct stored *last_with(struct stored *const *history, size_t count, bool (*has_quality)(const struct stored *))
{
    struct stored *flawed = NULL;
    for (size_t i = 0; i < count; i++) {
        if (!has_quality(history[i])) {
            continue;
        }
        if (history[i]->is_whole) {
            return history[i];
        }
        flawed = flawed != NULL ? flawed : history[i];
    }
    return flawed;
}

/* Holds and returns the result of last_with(). If that is unreadable, the last intact one is held as well. */
static struct stored *hold_last(struct stored *const *history, size_t count, bool (*has_quality)(const struct stored *),
                                enum backup_hold hold)
{
    struct stored *last = last_with(history, count, has_quality);
    if (last == NULL) {
        return NULL;
    }
    hold_set(last, hold);
    for (size_t i = 0; i < count; i++) {
        if (has_quality(history[i]) && is_intact(history[i])) {
            hold_set(history[i], hold);
            break;
        }
    }
    return last;
}

bool catalog__has_passed(const struct stored *backup)
{
    return backup->passed_rehearsal && !backup->failed_rehearsal;
}

static bool has_ever_passed(const struct stored *backup)
{
    return backup->passed_rehearsal;
}

static bool has_contents(const struct stored *backup)
{
    return !backup->facts.empty && !backup->facts.unmeasured;
}

static bool may_have_contents(const struct stored *backup)
{
    return !backup->facts.empty;
}

/* A manual backup is no substitute, because it may lack the volumes, or be deleted after an export. */
static bool is_consistent_scheduled(const struct stored *backup)
{
    return backup->name.scheduled && !backup->has_expiry && !catalog_is_inconsistent(backup);
}

static bool needs_consistent(struct stored *const *history, size_t count)
{
    for (size_t i = 0; i < count && !(is_consistent_scheduled(history[i]) && is_intact(history[i])); i++) {
        if (history[i]->name.scheduled && catalog_is_inconsistent(history[i])) {
            return true;
        }
    }
    return false;
}

static bool is_trusted(const struct stored *backup)
{
    return !backup->facts.is_suspect && !backup->has_expiry;
}

/* The failed backup may have been deleted. The later ones then say that rehearsals were failing when they were made. */
static bool needs_rehearsed(struct stored *const *history, size_t count)
{
    if (history[0]->facts.holds_rehearsed) {
        return true;
    }
    for (size_t i = 0; i < count; i++) {
        if (history[i]->failed_rehearsal || history[i]->passed_rehearsal) {
            return history[i]->failed_rehearsal;
        }
    }
    return false;
}

static void find_losses(struct stored *const *history, size_t count, struct hold_causes *causes)
{
    const struct stored *empty = NULL, *refilled = NULL;
    for (size_t i = 0; i < count; i++) {
        if (refilled != NULL && history[i]->facts.emptied && !history[i]->facts.is_spool) {
            empty = history[i];
        }
        if (!has_contents(history[i])) {
            continue;
        }
        if (empty != NULL && causes->empty == NULL && causes->last_loss == NULL) {
            causes->last_loss = empty;
        } else if (empty != NULL) {
            causes->first_loss = empty;
        }
        causes->refilled = empty != NULL ? refilled : causes->refilled;
        refilled = refilled != NULL ? refilled : history[i];
        empty = NULL;
    }
}

struct hold_causes catalog__hold_causes(struct stored *const *history, size_t count)
{
    struct hold_causes causes = {0};
    for (size_t i = 0; i < count && causes.unread == NULL && !has_no_finding(history[i]); i++) {
        causes.unread = catalog__unread_part(history[i]) != NULL ? history[i] : NULL;
    }
    size_t measured = 0;
    while (measured < count && history[measured]->facts.unmeasured) {
        measured++;
    }
    if (measured < count && history[measured]->facts.empty && !history[0]->facts.is_spool) {
        causes.empty = history[measured];
    }
    if (count > 0 && !history[0]->facts.is_spool) {
        find_losses(history, count, &causes);
    }
    return causes;
}

/* An unmeasured backup before the empty one may have the last contents, but it replaces none that is known to have
 * some. If there is no such backup, the first unmeasured one is the most likely to precede the loss. */
static struct stored *hold_contents(struct stored *const *history, size_t count, const struct stored *empty)
{
    if (empty == NULL) {
        return NULL;
    }
    for (; history[0] != empty; count--) {
        history++;
    }
    struct stored *possible = hold_last(history, count, may_have_contents, HOLD_LAST_CONTENTS);
    struct stored *filled = hold_last(history, count, has_contents, HOLD_LAST_CONTENTS);
    for (size_t i = count; filled == NULL && i-- > 0;) {
        if (history[i]->facts.unmeasured) {
            hold_set(history[i], HOLD_LAST_CONTENTS);
            filled = possible;
        }
    }
    return filled;
}

static void decide_history(struct stored *const *history, size_t count)
{
    const struct stored *last = history[0];
    const struct stored *chosen = catalog_choose_among(history, count, INT64_MAX).backup;
    for (size_t i = 0; i < count; i++) {
        history[i]->is_newest = history[i] == chosen;
        if (history[i] == chosen && chosen != last && chosen->name.kind != STORED_CONFIGURATION) {
            hold_set(history[i], HOLD_LAST_WHOLE);
        }
    }
    const struct hold_causes causes = catalog__hold_causes(history, count);
    if (causes.unread != NULL && last->name.kind != STORED_CONFIGURATION &&
        hold_last(history, count, catalog__is_verified, HOLD_LAST_WHOLE) == NULL) {
        hold_last(history, count, has_no_finding, HOLD_LAST_WHOLE);
    }
    if (last->facts.is_suspect) {
        hold_last(history, count, is_trusted, HOLD_LAST_TRUSTED);
    }
    if (needs_consistent(history, count)) {
        hold_last(history, count, is_consistent_scheduled, HOLD_LAST_CONSISTENT);
    }
    if (needs_rehearsed(history, count) &&
        hold_last(history, count, catalog__has_passed, HOLD_LAST_REHEARSED) == NULL) {
        hold_last(history, count, has_ever_passed, HOLD_LAST_REHEARSED);
    }
    hold_contents(history, count, causes.first_loss);
    hold_contents(history, count, causes.last_loss);
    struct stored *filled = hold_contents(history, count, causes.empty);
    if (filled != NULL) {
        filled->is_last_contents = causes.empty->facts.emptied;
    }
}

/* ---- the catalog ---- */

/* The time in the key of a configuration is its order, which can be ahead of any clock. */
static void reset_backup(struct stored *backup, int64_t now_ms)
{
    backup->order = stored_order(backup);
    backup->is_future =
        backup->name.kind != STORED_CONFIGURATION && backup->name.created_ms > now_ms + CATALOG_CLOCK_TOLERANCE_MS;
    backup->instance = NULL;
    backup->volumes = NULL;
    backup->volume_count = 0;
    backup->hold = HOLD_NONE;
    backup->held_for = NULL;
    backup->is_last_contents = false;
    backup->is_expired = false;
}

struct backup_catalog catalog_build(struct stored *backups, size_t count, int64_t now_ms, struct arena *arena)
{
    const struct backup_catalog catalog = {backups, count, now_ms, arena_alloc(arena, (count + 1) * sizeof(void *))};
    for (size_t i = 0; i < count; i++) {
        reset_backup(&backups[i], now_ms);
        catalog.by_object[i] = &backups[i];
    }
    find_sets(&catalog, arena);
    for (size_t i = 0; i < count; i++) {
        backups[i].is_whole = catalog_missing_volumes(&backups[i]) == 0 && catalog_damaged_part(&backups[i]) == NULL;
    }
    qsort(catalog.by_object, count, sizeof(void *), compare_by_object);
    for (size_t first = 0; first < count;) {
        struct stored **history = NULL;
        const size_t length = catalog_history(&catalog, &catalog.by_object[first]->name, &history);
        covey_assert(length > 0 && history == catalog.by_object + first);
        decide_history(history, length);
        first += length;
    }
    return catalog;
}

/* ---- words ---- */

const char *backup_hold_name(enum backup_hold hold)
{
    static const char *const names[] = {[HOLD_NONE] = "",
                                        [HOLD_LAST_TRUSTED] = "last-trusted",
                                        [HOLD_LAST_CONSISTENT] = "last-consistent",
                                        [HOLD_LAST_WHOLE] = "last-whole",
                                        [HOLD_LAST_REHEARSED] = "last-rehearsed",
                                        [HOLD_LAST_CONTENTS] = "last-contents"};
    return names[hold];
}

const char *catalog_explain_hold(const struct stored *backup, struct arena *arena)
{
    static const char *const reasons[] = {
        [HOLD_LAST_TRUSTED] = "before its files changed without a recorded write",
        [HOLD_LAST_CONSISTENT] = "that is scheduled and consistent",
        [HOLD_LAST_WHOLE] = "that is not damaged, incomplete or dated in the future",
        [HOLD_LAST_REHEARSED] = "that has passed a rehearsal",
        [HOLD_LAST_CONTENTS] = "before the empty ones",
    };
    if (backup->hold == HOLD_NONE) {
        return "";
    }
    const bool awaits_verification = backup->hold == HOLD_LAST_WHOLE && !backup->held_for->is_newest;
    const char *reason = awaits_verification ? "that has passed a verification, because a later one could not be read"
                                             : reasons[backup->hold];
    return arena_printf(arena, "Kept %s the last backup of %s %s.", backup->held_for == backup ? "as" : "with",
                        stored_subject(&backup->held_for->name, arena), reason);
}
