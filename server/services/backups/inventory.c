/* See inventory.h. */
#include "inventory.h"

#include "ages.h"
#include "proto/core/speedup.h"
#include "server/model/backups/copy_age.h"
#include "superseded.h"

#include "proto/core/time_units.h"
#include <stdatomic.h>
#include <stdlib.h>
#include <string.h>
#include <uthash.h>

enum {
    LIST_MS = 15 * 60 * 1000,  /* between the lists of a target that works */
    CLOCK_STEP_MS = 60 * 1000, /* a larger step of the clock changes which backups lie in the future */
};

struct object_key { /* without padding, because it is hashed */
    int64_t kind, id;
};

struct entry {
    struct object_key key;
    int64_t newest_ms;
    int64_t stored_at_ms; /* monotonic: when an operation reported that backup; 0 if a catalog did */
    bool is_listed;       /* the last catalog had the object */
    char *failure, *last_contents;
    struct backup_flaw flaw; /* its `sound` points to `last_sound` */
    char *last_sound;
    int64_t inherited_ms;     /* of its newest backup, if that is from before its restore or the database's */
    int64_t passed_ms;        /* of the last whole backup, if a restore by name would choose a later one */
    bool stores_inconsistent; /* the backup that is being stored */
    UT_hash_handle hh;
};

struct target {
    char *name;
    struct entry *entries;
    char *unlisted, *future_key;
    size_t future_count;
    json_t *settings;     /* with which it was listed; NULL before that */
    int64_t listed_at_ms; /* monotonic: when the last successful list began */
    bool is_partial;      /* that list has not found all restored objects */
    UT_hash_handle hh;
};

static struct {
    pthread_mutex_t lock; /* protects the rest */
    uint64_t term;
    struct target *targets;
} known = {.lock = PTHREAD_MUTEX_INITIALIZER};
static atomic_bool has_news;
static _Atomic int64_t outdated_ms = -1; /* monotonic: earlier lists are outdated */

/* ---- the table; the caller holds the lock ---- */

static void replace_text(char **slot, const char *text)
{
    free(*slot);
    *slot = text != NULL ? xstrdup(text) : NULL;
}

static void entry_destroy(struct entry *entry)
{
    free(entry->failure);
    free(entry->last_contents);
    free(entry->last_sound);
    free(entry);
}

static void target_destroy(struct target *target)
{
    struct entry *entry = target->entries;
    HASH_CLEAR(hh, target->entries);
    while (entry != NULL) {
        struct entry *next = entry->hh.next;
        entry_destroy(entry);
        entry = next;
    }
    json_decref(target->settings);
    free(target->name);
    free(target->unlisted);
    free(target->future_key);
    free(target);
}

/* Forgets the targets that are not among the names. */
static void keep_targets(const char *const *names, size_t count)
{
    struct target *target = known.targets;
    HASH_CLEAR(hh, known.targets);
    while (target != NULL) {
        struct target *next = target->hh.next;
        bool stays = false;
        for (size_t i = 0; i < count; i++) {
            stays = stays || str_eq(names[i], target->name);
        }
        if (stays) {
            HASH_ADD_KEYPTR(hh, known.targets, target->name, strlen(target->name), target);
        } else {
            target_destroy(target);
        }
        target = next;
    }
}

/* Creates the target if it is not known. Other leaders may have changed everything since an earlier term. */
static struct target *target_get(const char *name, uint64_t term)
{
    struct target *target = NULL;
    if (term > known.term) {
        known.term = term;
        keep_targets(NULL, 0);
    }
    HASH_FIND_STR(known.targets, name, target);
    if (target == NULL) {
        target = xcalloc(1, sizeof *target);
        target->name = xstrdup(name);
        HASH_ADD_KEYPTR(hh, known.targets, target->name, strlen(target->name), target);
    }
    return target;
}

static struct entry *entry_find(const struct target *target, enum stored_kind kind, int64_t id)
{
    struct object_key key;
    struct entry *entry = NULL;
    memset(&key, 0, sizeof key); /* the hash reads single bytes, which the analyzer takes for uninitialized otherwise */
    key.kind = kind;
    key.id = id;
    HASH_FIND(hh, target->entries, &key, sizeof key, entry);
    return entry;
}

static struct entry *entry_get(struct target *target, enum stored_kind kind, int64_t id)
{
    struct entry *entry = entry_find(target, kind, id);
    if (entry == NULL) {
        entry = xcalloc(1, sizeof *entry);
        entry->key = (struct object_key){kind, id};
        HASH_ADD(hh, target->entries, key, sizeof entry->key, entry);
    }
    return entry;
}

/* The clock may have been corrected since the time was noted. */
static int64_t usable_time_ms(const struct entry *entry)
{
    return entry != NULL && !copy_is_future(entry->newest_ms * NS_PER_MS, time_unix_ns()) ? entry->newest_ms : 0;
}

/* Until a restored object gets a backup, the newest one from before counts. */
static int64_t newest_time_ms(const struct entry *entry)
{
    return entry == NULL || usable_time_ms(entry) != 0 ? usable_time_ms(entry) : entry->inherited_ms;
}

/* ---- what the operations report ---- */

void inventory_note_facts(const struct stored_object *object, bool is_inconsistent)
{
    const uint64_t term = daemon_term(the_daemon);
    pthread_mutex_lock(&known.lock);
    entry_get(target_get(object->target, term), object->kind, object->id)->stores_inconsistent = is_inconsistent;
    pthread_mutex_unlock(&known.lock);
}

/* A series of inconsistent backups needs one list, and not one for each. */
static bool changes_flaw(const struct entry *entry)
{
    const bool was_inconsistent = entry->flaw.created_ms != 0 && entry->flaw.missing_volumes == 0;
    return entry->stores_inconsistent ? !was_inconsistent : entry->flaw.created_ms != 0;
}

void inventory_note_success(const struct stored_object *object, int64_t created_ms)
{
    const uint64_t term = daemon_term(the_daemon);
    pthread_mutex_lock(&known.lock);
    struct entry *entry = entry_get(target_get(object->target, term), object->kind, object->id);
    entry->newest_ms = created_ms;
    entry->stored_at_ms = time_mono_ms();
    replace_text(&entry->failure, NULL);
    const bool was_emptied = entry->last_contents != NULL; /* only the catalog knows whether it still is */
    const bool needs_list = was_emptied || changes_flaw(entry);
    if (entry->stores_inconsistent && !needs_list) {
        entry->flaw.created_ms = created_ms;
    }
    entry->stores_inconsistent = false;
    pthread_mutex_unlock(&known.lock);
    if (needs_list) {
        inventory_note_change();
    }
    atomic_store(&has_news, true);
}

void inventory_note_failure(const struct stored_object *object, const char *text)
{
    const uint64_t term = daemon_term(the_daemon);
    pthread_mutex_lock(&known.lock);
    replace_text(&entry_get(target_get(object->target, term), object->kind, object->id)->failure, text);
    pthread_mutex_unlock(&known.lock);
    atomic_store(&has_news, true);
}

void inventory_note_change(void)
{
    atomic_store(&outdated_ms, time_mono_ms());
    atomic_store(&has_news, true);
}

bool inventory_take_news(void)
{
    static int64_t offset_ms;
    const int64_t now_offset_ms = time_unix_ns() / NS_PER_MS - time_mono_ms();
    if (llabs(now_offset_ms - offset_ms) > CLOCK_STEP_MS) {
        offset_ms = now_offset_ms;
        inventory_note_change();
    }
    return atomic_exchange(&has_news, false);
}

/* ---- reading the catalogs ---- */

/* A restore does not go back past a flawed backup unasked. After a step of the clock, a time may select another one. */
static void take_passed_backup(struct target *target, const struct backup_catalog *catalog, const struct stored *backup)
{
    struct stored **history = NULL;
    const size_t count = catalog_history(catalog, &backup->name, &history);
    const int64_t created_ms = backup->name.created_ms;
    if (catalog_choose_among(history, count, INT64_MAX).last != backup &&
        catalog_choose_among(history, count, created_ms + 1).last == backup) {
        struct entry *entry = entry_get(target, backup->name.kind, backup->name.id);
        entry->passed_ms = created_ms > entry->passed_ms ? created_ms : entry->passed_ms;
    }
}

/* The flaws of the backups from before a restore are not those of the restored object. */
static void take_adopted_backup(struct target *target, const struct backup_catalog *adopted,
                                const struct stored *backup)
{
    if (backup->made_as == NULL || backup->name.kind == STORED_DATABASE || !backup->is_newest || !backup->is_whole ||
        backup->is_future) {
        return;
    }
    take_passed_backup(target, adopted, backup);
    if (!stored_same_object(backup->made_as, &backup->name)) {
        entry_get(target, backup->name.kind, backup->name.id)->inherited_ms = backup->name.created_ms;
    }
}

static void take_backup(struct target *target, const struct superseded_survey *survey, const struct stored *backup)
{
    if (!str_eq(backup->name.cluster, survey->live.cluster)) {
        return;
    }
    if (backup->is_future) {
        target->future_count++;
        replace_text(&target->future_key, backup->key);
    }
    /* In other epochs, the same IDs may mean other objects. */
    const bool is_own = backup->name.kind == STORED_DATABASE || backup->name.epoch == survey->live.epoch;
    if (!is_own || (!backup->is_newest && !backup->is_last_contents)) {
        return;
    }
    struct entry *entry = entry_get(target, backup->name.kind, backup->name.id);
    entry->is_listed = true;
    if (backup->is_last_contents) {
        replace_text(&entry->last_contents, backup->key);
    }
    if (backup->is_newest) {
        entry->flaw = catalog_find_flaw(&survey->listed, &backup->name);
        replace_text(&entry->last_sound, entry->flaw.sound);
        entry->flaw.sound = entry->last_sound;
    }
    const bool counts = backup->is_newest && backup->is_whole && !backup->is_future;
    if (counts && entry->stored_at_ms == 0 && backup->name.created_ms > entry->newest_ms) {
        entry->newest_ms = backup->name.created_ms;
    }
}

/* Backups that were stored since `began_ms`, when the list began, may be missing from it, so they stay. */
static void take_catalog(struct target *target, const struct superseded_survey *survey, int64_t began_ms)
{
    for (struct entry *entry = target->entries; entry != NULL; entry = entry->hh.next) {
        if (entry->stored_at_ms < began_ms) {
            entry->stored_at_ms = entry->newest_ms = 0;
        }
        entry->is_listed = false;
        entry->inherited_ms = entry->passed_ms = 0;
        entry->flaw = (struct backup_flaw){0};
        replace_text(&entry->last_contents, NULL);
    }
    target->future_count = 0;
    for (size_t i = 0; i < survey->listed.count; i++) {
        take_backup(target, survey, &survey->listed.backups[i]);
        take_adopted_backup(target, &survey->adopted, &survey->adopted.backups[i]);
    }
    target->is_partial = survey->is_partial;
    if (survey->is_partial) {
        inventory_note_change();
    }
    for (const struct entry *entry = target->entries; entry != NULL; entry = entry->hh.next) {
        if (entry->stored_at_ms != 0 && entry->flaw.created_ms != 0 && entry->flaw.created_ms != entry->newest_ms) {
            inventory_note_change(); /* a backup that the list lacks may have ended the flaw */
        }
    }
    struct entry *entry = target->entries;
    HASH_CLEAR(hh, target->entries);
    while (entry != NULL) {
        struct entry *next = entry->hh.next;
        if (entry->is_listed || entry->inherited_ms != 0 || entry->stored_at_ms != 0 || entry->failure != NULL ||
            entry->stores_inconsistent) {
            HASH_ADD(hh, target->entries, key, sizeof entry->key, entry);
        } else {
            entry_destroy(entry);
        }
        entry = next;
    }
    target->listed_at_ms = began_ms;
}

static bool is_outdated(const char *name, const json_t *settings, uint64_t term)
{
    pthread_mutex_lock(&known.lock);
    const struct target *target = target_get(name, term);
    const bool outdated = !json_equal(settings, target->settings) || target->unlisted != NULL ||
                          target->listed_at_ms <= atomic_load(&outdated_ms) ||
                          time_mono_ms() - target->listed_at_ms >= speedup_shorten(LIST_MS);
    pthread_mutex_unlock(&known.lock);
    return outdated;
}

/* After a failure, the inventory keeps what the target had before. */
static void refresh_target(const char *name, uint64_t term, struct arena *arena)
{
    struct bucket bucket;
    struct superseded_survey survey;
    struct error err = ERROR_INIT;
    if (bucket_of_target(name, arena, &bucket, ERROR_IGNORED) != STATUS_OK) {
        return; /* the watch reports this for the objects that need the target */
    }
    bucket.is_unobserved = true;
    json_t *settings = bucket_command(&bucket, "", arena);
    if (!is_outdated(name, settings, term)) {
        json_decref(settings);
        return;
    }
    const int64_t began_ms = time_mono_ms();
    const int status = superseded_survey_briefly(&bucket, arena, &survey, &err);
    pthread_mutex_lock(&known.lock);
    struct target *target = target_get(name, term);
    if (status == STATUS_OK) {
        take_catalog(target, &survey, began_ms);
    }
    replace_text(&target->unlisted, status != STATUS_OK ? err.text : NULL);
    json_decref(target->settings);
    target->settings = settings;
    pthread_mutex_unlock(&known.lock);
}

/* Users also send backups to targets that no schedule names, so all targets are read. */
void inventory_refresh(void)
{
    struct arena arena, scratch;
    const char **names = NULL;
    const uint64_t term = daemon_term(the_daemon);
    arena_init(&arena);
    arena_init(&scratch);
    const size_t count = bucket_target_names(&arena, &names);
    pthread_mutex_lock(&known.lock);
    keep_targets(names, count);
    pthread_mutex_unlock(&known.lock);
    for (size_t i = 0; i < count; i++) {
        refresh_target(names[i], term, &scratch);
        arena_clear(&scratch);
    }
    arena_clear(&arena);
}

/* ---- questions ---- */

static const char *copy_text(const char *text, struct arena *arena)
{
    return text != NULL ? arena_strdup(arena, text) : NULL;
}

struct object_state inventory_state_of(const struct stored_object *object, struct arena *arena)
{
    struct object_state state = {0};
    const struct target *target = NULL;
    pthread_mutex_lock(&known.lock);
    HASH_FIND_STR(known.targets, object->target, target);
    if (target != NULL) {
        const struct entry *entry = entry_find(target, object->kind, object->id);
        state.newest_ms = usable_time_ms(entry);
        state.failure = entry != NULL ? copy_text(entry->failure, arena) : NULL;
        state.unlisted = copy_text(target->unlisted, arena);
        state.is_absent = target->listed_at_ms != 0 && target->unlisted == NULL &&
                          (entry == NULL || (!entry->is_listed && entry->newest_ms == 0 && entry->inherited_ms == 0));
    }
    pthread_mutex_unlock(&known.lock);
    return state;
}

/* An object whose backups are all damaged or in the future has some nevertheless. */
bool backup_is_stored(enum stored_kind kind, int64_t id)
{
    bool found = false;
    pthread_mutex_lock(&known.lock);
    for (const struct target *target = known.targets; target != NULL; target = target->hh.next) {
        const struct entry *entry = entry_find(target, kind, id);
        found = found || (entry != NULL && (entry->is_listed || entry->newest_ms != 0));
    }
    pthread_mutex_unlock(&known.lock);
    return found;
}

int64_t backup_newest_stored_ns(enum stored_kind kind, int64_t id)
{
    int64_t newest_ms = 0;
    pthread_mutex_lock(&known.lock);
    for (const struct target *target = known.targets; target != NULL; target = target->hh.next) {
        const int64_t time_ms = newest_time_ms(entry_find(target, kind, id));
        newest_ms = time_ms > newest_ms ? time_ms : newest_ms;
    }
    pthread_mutex_unlock(&known.lock);
    return newest_ms * NS_PER_MS;
}

bool inventory_is_complete(void)
{
    bool complete = true;
    pthread_mutex_lock(&known.lock);
    for (const struct target *target = known.targets; target != NULL; target = target->hh.next) {
        complete = complete && target->listed_at_ms != 0;
    }
    pthread_mutex_unlock(&known.lock);
    return complete;
}

bool inventory_has_all_targets(struct arena *arena)
{
    const char **names = NULL;
    const size_t count = bucket_target_names(arena, &names);
    bool has_all = true;
    pthread_mutex_lock(&known.lock);
    for (size_t i = 0; i < count && has_all; i++) {
        const struct target *target = NULL;
        HASH_FIND_STR(known.targets, names[i], target);
        has_all = target != NULL && target->listed_at_ms != 0 && target->unlisted == NULL && !target->is_partial;
    }
    pthread_mutex_unlock(&known.lock);
    return has_all;
}

size_t inventory_list_newest(enum stored_kind kind, int64_t id, struct arena *arena, struct newest_backup **out)
{
    size_t count = 0;
    *out = NULL;
    pthread_mutex_lock(&known.lock);
    for (const struct target *target = known.targets; target != NULL; target = target->hh.next) {
        const struct entry *entry = entry_find(target, kind, id);
        const int64_t time_ms = newest_time_ms(entry);
        if (time_ms != 0) {
            *out = arena_grow(arena, *out, count, sizeof **out);
            (*out)[count++] = (struct newest_backup){arena_strdup(arena, target->name), time_ms,
                                                     entry->passed_ms == time_ms ? time_ms + 1 : 0};
        }
    }
    pthread_mutex_unlock(&known.lock);
    return count;
}

size_t inventory_list_future(struct arena *arena, struct future_backups **out)
{
    size_t count = 0;
    *out = NULL;
    pthread_mutex_lock(&known.lock);
    for (const struct target *target = known.targets; target != NULL; target = target->hh.next) {
        if (target->future_count > 0) {
            *out = arena_grow(arena, *out, count, sizeof **out);
            (*out)[count++] = (struct future_backups){arena_strdup(arena, target->name),
                                                      arena_strdup(arena, target->future_key), target->future_count};
        }
    }
    pthread_mutex_unlock(&known.lock);
    return count;
}

/* The last list may have been made while the set still lacked its instance. */
static bool is_flaw_of_set(const struct target *target, const struct entry *entry)
{
    bool found = entry->flaw.is_of_set;
    for (const struct entry *other = target->entries; other != NULL && !found && entry->key.kind == STORED_VOLUME;
         other = other->hh.next) {
        found = other->key.kind == STORED_INSTANCE && other->flaw.created_ms == entry->flaw.created_ms;
    }
    return found;
}

size_t inventory_list_flawed(struct arena *arena, struct flawed_object **out)
{
    size_t count = 0;
    *out = NULL;
    pthread_mutex_lock(&known.lock);
    for (const struct target *target = known.targets; target != NULL; target = target->hh.next) {
        for (const struct entry *entry = target->entries; entry != NULL; entry = entry->hh.next) {
            if (entry->flaw.created_ms != 0 && !is_flaw_of_set(target, entry)) {
                const struct stored_object object = {arena_strdup(arena, target->name),
                                                     (enum stored_kind)entry->key.kind, entry->key.id};
                *out = arena_grow(arena, *out, count, sizeof **out);
                (*out)[count] = (struct flawed_object){object, entry->flaw};
                (*out)[count++].flaw.sound = copy_text(entry->flaw.sound, arena);
            }
        }
    }
    pthread_mutex_unlock(&known.lock);
    return count;
}

bool inventory_has_later_sound(const struct stored_object *object, int64_t created_ms)
{
    bool found = false;
    pthread_mutex_lock(&known.lock);
    for (const struct target *target = known.targets; target != NULL && !found; target = target->hh.next) {
        const struct entry *entry = entry_find(target, object->kind, object->id);
        found = entry != NULL && !str_eq(target->name, object->target) && entry->flaw.created_ms == 0 &&
                usable_time_ms(entry) > created_ms;
    }
    pthread_mutex_unlock(&known.lock);
    return found;
}

size_t inventory_list_emptied(struct arena *arena, struct emptied_object **out)
{
    size_t count = 0;
    *out = NULL;
    pthread_mutex_lock(&known.lock);
    for (const struct target *target = known.targets; target != NULL; target = target->hh.next) {
        for (const struct entry *entry = target->entries; entry != NULL; entry = entry->hh.next) {
            if (entry->last_contents != NULL) {
                const struct stored_object object = {arena_strdup(arena, target->name),
                                                     (enum stored_kind)entry->key.kind, entry->key.id};
                *out = arena_grow(arena, *out, count, sizeof **out);
                (*out)[count++] = (struct emptied_object){object, arena_strdup(arena, entry->last_contents)};
            }
        }
    }
    pthread_mutex_unlock(&known.lock);
    return count;
}
