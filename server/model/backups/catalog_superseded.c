/* See catalog_superseded.h. */
#include "catalog_superseded.h"

#include <stdlib.h>
#include <string.h>

/* ---- the objects that exist ---- */

static int compare_ids(const void *a, const void *b)
{
    const struct stored_name *x = &((const struct live_object *)a)->name, *y = &((const struct live_object *)b)->name;
    return x->kind != y->kind ? (int)x->kind - (int)y->kind : (x->id > y->id) - (x->id < y->id);
}

static int compare_names(const void *a, const void *b)
{
    return stored_compare_names(&((const struct live_object *)a)->name, &((const struct live_object *)b)->name);
}

struct live_objects live_objects_index(const char *cluster, uint64_t epoch, struct live_object *objects, size_t count,
                                       struct arena *arena)
{
    const struct live_objects live = {cluster, epoch, objects, arena_alloc(arena, (count + 1) * sizeof *objects),
                                      count};
    for (size_t i = 0; i < count; i++) {
        objects[i].name.cluster = cluster;
        objects[i].name.epoch = epoch;
        live.by_name[i] = objects[i];
    }
    if (count > 0) {
        qsort(live.by_id, count, sizeof *objects, compare_ids);
        qsort(live.by_name, count, sizeof *objects, compare_names);
    }
    return live;
}

static const struct live_object *find_id(const struct live_objects *live, const struct stored_name *name)
{
    const struct live_object wanted = {.name = *name};
    const bool can_exist = live->count > 0 && str_eq(name->cluster, live->cluster);
    return can_exist ? bsearch(&wanted, live->by_id, live->count, sizeof wanted, compare_ids) : NULL;
}

/* Returns the first one, because several members can have a volume of one name. */
static const struct live_object *find_name(const struct live_objects *live, const struct stored_name *name)
{
    const struct live_object wanted = {.name = *name};
    const struct live_object *found = bsearch(&wanted, live->by_name, live->count, sizeof wanted, compare_names);
    while (found != NULL && found > live->by_name && stored_same_name(&found[-1].name, name)) {
        found--;
    }
    return found;
}

static bool has_data(const struct stored_name *name)
{
    return name->kind == STORED_INSTANCE || name->kind == STORED_VOLUME;
}

enum superseded catalog_superseded(const struct live_objects *live, const struct stored *adopted)
{
    const struct stored_name *backup = stored_made_as(adopted);
    if (!str_eq(backup->cluster, live->cluster)) {
        return SUPERSEDED_OTHER_CLUSTER;
    }
    if (backup->epoch != live->epoch && backup->kind != STORED_CONFIGURATION) {
        return SUPERSEDED_RECOVERED;
    }
    if (!has_data(backup)) {
        return SUPERSEDED_NO;
    }
    const struct live_object *same = find_id(live, backup);
    if (same != NULL) {
        return stored_same_name(&same->name, backup) ? SUPERSEDED_NO : SUPERSEDED_RENAMED;
    }
    if (adopted->made_as != NULL) {
        return SUPERSEDED_RESTORED;
    }
    return find_name(live, backup) != NULL ? SUPERSEDED_REPLACED : SUPERSEDED_DELETED;
}

const char *superseded_name(enum superseded superseded)
{
    static const char *const names[] = {[SUPERSEDED_NO] = "",
                                        [SUPERSEDED_RENAMED] = "renamed",
                                        [SUPERSEDED_RESTORED] = "restored",
                                        [SUPERSEDED_REPLACED] = "replaced",
                                        [SUPERSEDED_DELETED] = "deleted",
                                        [SUPERSEDED_RECOVERED] = "recovered",
                                        [SUPERSEDED_OTHER_CLUSTER] = "other-cluster"};
    return names[superseded];
}

/* ---- adoption ---- */

/* A cluster that has stored a backup since this one began may still be in service, beside a restored copy. */
static bool has_ended(const struct backup_catalog *catalog, const char *cluster, const char *successor)
{
    int64_t last = 0, first = INT64_MAX;
    for (const struct stored *one = catalog->backups; one < catalog->backups + catalog->count; one++) {
        if (str_eq(one->name.cluster, cluster) && one->name.created_ms > last) {
            last = one->name.created_ms;
        } else if (str_eq(one->name.cluster, successor) && one->name.created_ms < first) {
            first = one->name.created_ms;
        }
    }
    return last < first;
}

/* Returns the object that continues a history, whose last backup is given; or NULL. A name proves nothing, and nor does
 * an ID of another epoch. */
static const struct live_object *find_heir(const struct adoption *adoption, const struct stored *last)
{
    const struct live_objects *live = adoption->live;
    const struct live_object *same = find_id(live, &last->name), *named = find_name(live, &last->name);
    if (same != NULL && last->name.epoch == live->epoch) {
        return same;
    }
    const int64_t origin_ns = same != NULL || named != NULL ? adoption->origin_of(last, adoption->ud) : 0;
    if (origin_ns == 0) {
        return NULL;
    }
    if (same != NULL && same->origin_ns == origin_ns) {
        return same;
    }
    for (; named != NULL && named < live->by_name + live->count && stored_same_name(&named->name, &last->name);
         named++) {
        if (named->origin_ns == origin_ns) {
            return named;
        }
    }
    return NULL;
}

static void adopt(struct stored *copy, const struct stored *original, const struct stored_name *heir)
{
    copy->made_as = &original->name;
    copy->name.cluster = heir->cluster;
    copy->name.epoch = heir->epoch;
    copy->name.id = heir->id;
    copy->name.project = heir->project;
    copy->name.pool = heir->pool;
    copy->name.name = heir->name;
}

struct backup_catalog catalog_adopt(const struct backup_catalog *catalog, const struct adoption *adoption,
                                    struct arena *arena)
{
    const struct live_objects *live = adoption->live;
    const struct stored_name database = {live->cluster, STORED_DATABASE, "", "", "", .epoch = live->epoch};
    struct stored *copies = arena_alloc(arena, (catalog->count + 1) * sizeof *copies);
    const char *cluster = NULL;
    bool may_adopt = false;
    for (size_t first = 0; first < catalog->count;) {
        const struct stored *last = catalog->by_object[first];
        const bool is_own = str_eq(last->name.cluster, live->cluster);
        struct stored **history = NULL;
        const size_t length = catalog_history(catalog, &last->name, &history);
        first += length;
        if (!str_eq(cluster, last->name.cluster)) {
            cluster = last->name.cluster;
            may_adopt = is_own || (adoption->of_other_clusters && has_ended(catalog, cluster, live->cluster));
        }
        const struct live_object *found = may_adopt && has_data(&last->name) ? find_heir(adoption, last) : NULL;
        const struct stored_name *heir = found != NULL ? &found->name : NULL;
        if (is_own && last->name.kind == STORED_DATABASE) {
            heir = &database;
        }
        for (size_t i = 0; i < length; i++) {
            struct stored *copy = &copies[history[i] - catalog->backups];
            *copy = *history[i];
            if (heir != NULL) {
                adopt(copy, history[i], heir);
            }
        }
    }
    return catalog_build(copies, catalog->count, catalog->now_ms, arena);
}

/* ---- cleanups ---- */

static bool name_matches(const struct cleanup_query *query, const struct stored_name *name)
{
    const char *source = query->source;
    const size_t pool_length = strlen(name->pool);
    if (*query->project != '\0' && !str_eq(query->project, name->project)) {
        return false;
    }
    if (*source == '\0' || name->kind != STORED_VOLUME) {
        return *source == '\0' || str_eq(source, name->name);
    }
    return str_prefix(source, name->pool) && source[pool_length] == '/' && str_eq(source + pool_length + 1, name->name);
}

/* Both the former and the present name select a backup. */
static bool matches(const struct cleanup_query *query, const struct stored *backup)
{
    return backup != NULL && (name_matches(query, stored_made_as(backup)) || name_matches(query, &backup->name));
}

static bool is_selected(const struct live_objects *live, const struct cleanup_query *query, const struct stored *backup)
{
    const struct stored_name *name = stored_made_as(backup);
    return str_eq(name->cluster, *query->cluster != '\0' ? query->cluster : live->cluster) &&
           catalog_superseded(live, backup) != SUPERSEDED_NO &&
           (matches(query, backup) || matches(query, backup->instance));
}

/* Returns why no other backup can replace this one, or NULL. */
static const char *explain_worth(const struct stored *backup, const struct stored *last_sound, struct arena *arena)
{
    const char *subject = stored_subject(&backup->name, arena);
    if (backup == last_sound) {
        return arena_printf(arena, "It is the last sound backup of %s in this target.", subject);
    }
    if (backup->is_newest) {
        return arena_printf(arena, "It is the last backup of %s in this target.", subject);
    }
    return backup->hold != HOLD_NONE ? catalog_explain_hold(backup, arena) : NULL;
}

static void plan_history(const struct backup_catalog *catalog, struct stored *const *history, size_t count,
                         bool include_last, struct cleanup_item *items, struct arena *arena)
{
    const struct stored *last_sound = NULL;
    for (size_t i = 0; i < count; i++) {
        struct cleanup_item *item = &items[history[i] - catalog->backups];
        if (last_sound == NULL && catalog_is_sound(history[i])) {
            last_sound = history[i];
        }
        if (item->is_selected && history[i]->name.kind != STORED_CONFIGURATION) {
            item->reason = explain_worth(history[i], last_sound, arena);
        }
        item->is_deleted = item->is_selected && (item->reason == NULL || include_last);
    }
}

/* A backup that stays keeps what its restore needs. */
static void keep_dependencies(const struct backup_catalog *catalog, const char *cluster, struct cleanup_item *items,
                              struct arena *arena)
{
    bool data_stays = false;
    for (size_t i = 0; i < catalog->count; i++) {
        const struct stored *one = &catalog->backups[i], *instance = one->instance;
        if (items[i].is_deleted && instance != NULL && !items[instance - catalog->backups].is_deleted) {
            items[i].is_deleted = false;
            items[i].reason = arena_printf(arena, "It belongs to a backup of %s that stays.",
                                           stored_subject(stored_made_as(instance), arena));
        }
        if (!items[i].is_deleted && has_data(&one->name) && str_eq(stored_made_as(one)->cluster, cluster)) {
            data_stays = true;
        }
    }
    for (size_t i = 0; i < catalog->count && data_stays; i++) {
        if (items[i].is_deleted && catalog->backups[i].name.kind == STORED_CONFIGURATION) {
            items[i].is_deleted = false;
            items[i].reason = "A restore of the cluster's remaining backups may need it.";
        }
    }
}

struct cleanup_item *catalog_plan_cleanup(const struct backup_catalog *catalog, const struct live_objects *live,
                                          const struct cleanup_query *query, struct arena *arena)
{
    struct cleanup_item *items = arena_alloc(arena, (catalog->count + 1) * sizeof *items);
    for (size_t i = 0; i < catalog->count; i++) {
        items[i].is_selected = is_selected(live, query, &catalog->backups[i]);
    }
    for (size_t first = 0; first < catalog->count;) {
        struct stored **history = NULL;
        const size_t length = catalog_history(catalog, &catalog->by_object[first]->name, &history);
        plan_history(catalog, history, length, query->include_last, items, arena);
        first += length;
    }
    keep_dependencies(catalog, query->cluster, items, arena);
    return items;
}
