/* Stores the marks of backups, and chooses their order. See listing.h. */
#include "listing.h"

#include "proto/core/time_units.h"
#include "server/model/backups/consistency.h"
#include <stdlib.h>
#include <string.h>

/* ---- order ---- */

/* Only the leader adds backups, so one list in its term tells it the highest order in a target. */
struct place {
    struct place *next;
    char *address;
    uint64_t listed_term;
    int64_t highest;
};

static struct {
    pthread_mutex_t lock; /* protects the list, which only grows, and its items */
    struct place *list;
} places = {.lock = PTHREAD_MUTEX_INITIALIZER};

static struct place *place_of(const struct bucket *bucket, struct arena *arena, uint64_t *listed_term)
{
    const char *address = arena_printf(arena, "%s%s/%s", bucket->url, bucket->directory, bucket->path);
    pthread_mutex_lock(&places.lock);
    struct place *place = places.list;
    while (place != NULL && !str_eq(place->address, address)) {
        place = place->next;
    }
    if (place == NULL) {
        place = xmalloc(sizeof *place);
        *place = (struct place){.next = places.list, .address = xstrdup(address)};
        places.list = place;
    }
    *listed_term = place->listed_term;
    pthread_mutex_unlock(&places.lock);
    return place;
}

static int list_highest(const struct bucket *bucket, int64_t *highest, struct error *err)
{
    struct arena arena;
    struct bucket patient = *bucket;
    struct listing listing = {.bucket = &patient, .arena = &arena};
    patient.patient = true;
    arena_init(&arena);
    const int status = listing_add_own(&listing, err);
    for (size_t i = 0; i < listing.count; i++) {
        const int64_t order = stored_order(&listing.backups[i]);
        *highest = order > *highest ? order : *highest;
    }
    arena_clear(&arena);
    return status;
}

int marks_next_order(const struct bucket *bucket, int64_t created_ms, struct arena *arena, int64_t *order,
                     struct error *err)
{
    const uint64_t term = daemon_term(the_daemon);
    uint64_t listed_term = 0;
    int64_t highest = 0;
    struct place *place = place_of(bucket, arena, &listed_term);
    if (listed_term != term && list_highest(bucket, &highest, err) != STATUS_OK) {
        return (int)err->code;
    }
    pthread_mutex_lock(&places.lock);
    highest = place->highest > highest ? place->highest : highest;
    *order = catalog_next_order(highest, created_ms, time_unix_ns() / NS_PER_MS);
    place->highest = *order > highest ? *order : highest;
    place->listed_term = term;
    pthread_mutex_unlock(&places.lock);
    return STATUS_OK;
}

int marks_choose_order(const struct bucket *bucket, int64_t created_ms, struct arena *arena, struct backup_facts *facts,
                       struct error *err)
{
    int64_t order = 0;
    if (marks_next_order(bucket, created_ms, arena, &order, err) != STATUS_OK) {
        return (int)err->code;
    }
    facts->order = order != created_ms ? order : 0;
    return STATUS_OK;
}

/* ---- marks ---- */

/* Only the name counts. The text is for those who look into the target. */
static int store_mark(const struct bucket *bucket, const char *key, struct error *err)
{
    static const char text[] = "The name of this object describes a backup.\n";
    struct bucket patient = *bucket;
    patient.patient = true;
    return bucket_put(&patient, key, text, sizeof text - 1, err);
}

static const char *crash_mark(const struct stored_name *name, struct arena *arena)
{
    return arena_printf(arena, "%s" MARK_CRASH_CONSISTENT, stored_key(name, arena));
}

int marks_store_facts(const struct bucket *bucket, const struct stored_name *name, const struct backup_facts *facts,
                      struct arena *arena, struct error *err)
{
    const char *ending = catalog_facts_mark(facts, arena);
    if (*ending != '\0' && store_mark(bucket, catalog_mark_key(name, ending, arena), err) != STATUS_OK) {
        return (int)err->code;
    }
    return str_eq(facts->consistency, CONSISTENCY_CRASH) ? store_mark(bucket, crash_mark(name, arena), err) : STATUS_OK;
}

static int delete_all(const struct bucket *bucket, const char *prefix, struct arena *arena, struct error *err)
{
    const char **keys = NULL;
    size_t count = 0;
    if (bucket_list_names(bucket, prefix, arena, &keys, &count, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < count; i++) {
        if (bucket_delete(bucket, keys[i], arena, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

int marks_delete_unused(const struct bucket *bucket, const struct stored_name *name, struct arena *arena,
                        struct error *err)
{
    const char *key = stored_key(name, arena), **keys = NULL;
    size_t count = 0;
    if (bucket_list_names(bucket, key, arena, &keys, &count, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (count > 0 && str_eq(keys[0], key)) {
        return STATUS_OK;
    }
    if (count > 0 && delete_all(bucket, crash_mark(name, arena), arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    return delete_all(bucket, catalog_mark_key(name, ".", arena), arena, err);
}

int marks_store_rehearsal(const struct bucket *bucket, const char *key, bool passed, struct arena *arena,
                          struct error *err)
{
    struct stored backup = {0};
    if (bucket_find_marked(bucket, key, arena, &backup, err) != STATUS_OK) {
        return (int)err->code;
    }
    const char *failure = catalog_mark_key(&backup.name, MARK_REHEARSAL_FAILED, arena);
    if (!passed) {
        return backup.failed_rehearsal ? STATUS_OK : store_mark(bucket, failure, err);
    }
    if (!backup.passed_rehearsal &&
        store_mark(bucket, catalog_mark_key(&backup.name, MARK_REHEARSAL_PASSED, arena), err) != STATUS_OK) {
        return (int)err->code;
    }
    return backup.failed_rehearsal ? bucket_delete(bucket, failure, arena, err) : STATUS_OK;
}
