/* See catalog_restore.h. */
#include "catalog_restore.h"

#include "catalog_private.h"
#include "proto/core/json_text.h"
#include "proto/rpc/refusal.h"
#include <stdlib.h>
#include <string.h>

enum { SERVER_ID_DIGITS = 16 }; /* the ID of a cluster is a UUID, unless it has kept that of its first member */

/* ---- the configuration ---- */

static bool is_server_id(const char *cluster)
{
    return strlen(cluster) == SERVER_ID_DIGITS;
}

static int refuse_several(const char *one, const char *other, struct error *err)
{
    error_set(err, STATUS_INVALID_ARGUMENT, "The target has backups of several clusters, such as %s and %s", one,
              other);
    return error_hint_shell(err, ": choose one with --cluster");
}

/* The time in a configuration's key is only its order. It is also early enough if a backup that is follows it. */
static int64_t order_before(const struct backup_catalog *catalog, const char *cluster, int64_t before_ms)
{
    int64_t limit = before_ms;
    for (size_t first = 0; first < catalog->count;) {
        const struct stored_name *name = &catalog->by_object[first]->name;
        struct stored **history = NULL;
        const size_t length = catalog_history(catalog, name, &history);
        const bool counts = name->kind != STORED_CONFIGURATION && str_eq(name->cluster, cluster);
        const struct stored *last = counts ? catalog_choose_among(history, length, before_ms).last : NULL;
        if (last != NULL && last->order > limit) {
            limit = last->order;
        }
        first += length;
    }
    return limit;
}

/* The history begins with the last configuration of one cluster. */
static struct catalog_choice choose_in_cluster(const struct backup_catalog *catalog, const struct restore_query *query,
                                               struct stored *const *history, size_t count)
{
    const int64_t limit = order_before(catalog, history[0]->name.cluster, query->before_ms);
    return catalog_choose_among(history, count, limit);
}

static int find_begun(const struct backup_catalog *catalog, const struct restore_query *query,
                      struct restore_choice *out, struct error *err)
{
    const struct stored *one = catalog_entry(catalog, query->configuration);
    if (one != NULL && one->name.kind == STORED_CONFIGURATION &&
        (query->cluster == NULL || str_prefix(one->name.cluster, query->cluster))) {
        out->configuration = one;
        return STATUS_OK;
    }
    return error_set(err, STATUS_NOT_FOUND, "The target has no matching configuration %.200s", query->configuration);
}

/* Two IDs can be those of one cluster, if only one of them is that of a server. */
static int add_cluster(const struct catalog_choice *next, struct catalog_choice *best, const char **rival,
                       struct error *err)
{
    if (best->backup == NULL) {
        *best = *next;
        return STATUS_OK;
    }
    const char *one = best->backup->name.cluster, *other = next->backup->name.cluster;
    if (*rival != NULL || is_server_id(one) == is_server_id(other)) {
        return refuse_several(one, other, err);
    }
    *rival = is_server_id(one) ? one : other;
    if (is_server_id(one)) {
        *best = *next;
    }
    return STATUS_OK;
}

int catalog_choose_configuration(const struct backup_catalog *catalog, const struct restore_query *query,
                                 struct arena *arena, struct restore_choice *out, struct error *err)
{
    struct catalog_choice best = {0};
    *out = (struct restore_choice){.former_cluster = ""};
    if (!str_empty(query->configuration)) {
        return find_begun(catalog, query, out, err);
    }
    for (size_t first = 0; first < catalog->count;) {
        const struct stored_name *name = &catalog->by_object[first]->name;
        struct stored **history = NULL;
        const size_t length = catalog_history(catalog, name, &history);
        first += length;
        if (name->kind != STORED_CONFIGURATION ||
            (query->cluster != NULL && !str_prefix(name->cluster, query->cluster))) {
            continue;
        }
        const struct catalog_choice next = choose_in_cluster(catalog, query, history, length);
        if (next.backup != NULL && add_cluster(&next, &best, &out->rival, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    if (best.backup == NULL) {
        return error_set(err, STATUS_NOT_FOUND, "The target has no %sbackup of a cluster's configuration",
                         !str_empty(query->cluster) || query->before_ms != INT64_MAX ? "matching " : "");
    }
    out->configuration = best.backup;
    if (best.backup != best.last) {
        catalog_note(&out->notes, true, arena,
                     arena_printf(arena,
                                  "The configuration %s is damaged, so that of %s is used. It lacks the changes since "
                                  "then; restore later instances with \"covey backup restore\"",
                                  best.last->key, stored_time_text(best.backup, arena)));
    }
    return STATUS_OK;
}

/* ---- the objects of the configuration ---- */

struct restoring {
    struct backup_catalog *catalog;
    struct restore_choice *choice;
    struct arena *arena;
    int64_t before_ms;
    const json_t *volumes, *instances; /* the records of the configuration */
    struct restored_object **by_id, **by_name;
    struct candidates *candidates; /* one for each object */
};

struct candidates {
    struct stored **own, **namesakes;
    size_t own_count, namesake_count;
};

static void read_objects(const json_t *records, enum stored_kind kind, struct restore_choice *choice,
                         struct arena *arena)
{
    for (size_t i = 0; i < json_array_size(records); i++) {
        const json_t *record = json_array_get(records, i);
        const struct stored_name name = {.cluster = choice->configuration->name.cluster,
                                         .kind = kind,
                                         .project = arena_strdup(arena, json_text(record, "project")),
                                         .pool = arena_strdup(arena, json_text(record, "parent")),
                                         .name = arena_strdup(arena, json_text(record, "name")),
                                         .epoch = choice->configuration->name.epoch,
                                         .id = json_integer_value(json_object_get(record, "id"))};
        choice->objects = arena_grow(arena, choice->objects, choice->object_count, sizeof *choice->objects);
        choice->objects[choice->object_count++] = (struct restored_object){.name = name};
    }
}

static int compare_ids(const void *a, const void *b)
{
    const struct stored_name *x = &(*(struct restored_object *const *)a)->name;
    const struct stored_name *y = &(*(struct restored_object *const *)b)->name;
    return x->kind != y->kind ? (int)x->kind - (int)y->kind : (x->id > y->id) - (x->id < y->id);
}

static int compare_names(const void *a, const void *b)
{
    return stored_compare_names(&(*(struct restored_object *const *)a)->name,
                                &(*(struct restored_object *const *)b)->name);
}

static struct restored_object **sort_objects(const struct restoring *in, int (*compare)(const void *, const void *))
{
    const size_t count = in->choice->object_count;
    struct restored_object **sorted = arena_alloc(in->arena, (count + 1) * sizeof(void *));
    for (size_t i = 0; i < count; i++) {
        sorted[i] = &in->choice->objects[i];
    }
    qsort(sorted, count, sizeof(void *), compare);
    return sorted;
}

/* Returns the place of an object in `sorted` that compares equal to the backup, or NULL. */
static struct restored_object **find_object(const struct restoring *in, struct restored_object **sorted,
                                            int (*compare)(const void *, const void *), const struct stored *backup)
{
    const struct restored_object like = {.name = backup->name}, *key = &like;
    return bsearch(&key, sorted, in->choice->object_count, sizeof(void *), compare);
}

/* An object is found by its ID, which survives a rename. IDs of another copy of the database may have been used again,
 * so they count only together with the name. */
static struct restored_object *owner_of(const struct restoring *in, const struct stored *backup)
{
    struct restored_object **found = find_object(in, in->by_id, compare_ids, backup);
    if (found == NULL ||
        (backup->name.epoch != (*found)->name.epoch && !stored_same_name(&backup->name, &(*found)->name))) {
        return NULL;
    }
    return *found;
}

/* ---- the former ID ---- */

struct span {
    int64_t first_ms, last_ms;
};

static struct span span_of(const struct backup_catalog *catalog, const char *cluster)
{
    struct span span = {INT64_MAX, 0};
    for (size_t i = 0; i < catalog->count; i++) {
        const struct stored_name *name = &catalog->backups[i].name;
        if (str_eq(name->cluster, cluster)) {
            span.first_ms = name->created_ms < span.first_ms ? name->created_ms : span.first_ms;
            span.last_ms = name->created_ms > span.last_ms ? name->created_ms : span.last_ms;
        }
    }
    return span;
}

/* Version 0.2 did not record the former ID. It is that of the last server whose backups end before the cluster's begin,
 * and that has backed up one of the cluster's instances or volumes under the same row and name. */
static const char *guess_former(const struct restoring *in, const char *cluster, int64_t first_ms)
{
    const char *best = "", *examined = "";
    int64_t best_ms = 0;
    for (size_t i = 0; i < in->catalog->count && !is_server_id(cluster); i++) {
        const struct stored *one = in->catalog->by_object[i];
        const struct restored_object *owner = owner_of(in, one);
        if (!is_server_id(one->name.cluster) || str_eq(one->name.cluster, examined) || owner == NULL ||
            !stored_same_name(&one->name, &owner->name)) {
            continue;
        }
        examined = one->name.cluster;
        const int64_t last_ms = span_of(in->catalog, examined).last_ms;
        if (last_ms < first_ms && last_ms > best_ms) {
            best = examined;
            best_ms = last_ms;
        }
    }
    return best;
}

/* If the former ID was used after the cluster's first backup, it belongs to a clone of the first member. */
static int adopt_former(const struct restoring *in, const json_t *configuration, struct error *err)
{
    struct backup_catalog *catalog = in->catalog;
    const char *cluster = in->choice->configuration->name.cluster;
    const int64_t first_ms = span_of(catalog, cluster).first_ms;
    const char *former = json_object_get(configuration, "former_cluster") != NULL
                             ? arena_strdup(in->arena, json_text(configuration, "former_cluster"))
                             : guess_former(in, cluster, first_ms);
    if (span_of(catalog, former).last_ms >= first_ms) {
        former = "";
    }
    if (in->choice->rival != NULL && !str_eq(in->choice->rival, former)) {
        return refuse_several(in->choice->rival, cluster, err);
    }
    in->choice->former_cluster = former;
    for (size_t i = 0; i < catalog->count; i++) {
        if (str_eq(catalog->backups[i].name.cluster, former)) {
            catalog->backups[i].name.cluster = cluster;
        }
    }
    *catalog = catalog_build(catalog->backups, catalog->count, catalog->now_ms, in->arena);
    return STATUS_OK;
}

/* ---- the backup of each object ---- */

static struct candidates *candidates_of(const struct restoring *in, const struct restored_object *object)
{
    return &in->candidates[object - in->choice->objects];
}

static void add_former_name(struct restored_object *volume, const struct stored *backup, struct arena *arena)
{
    if (str_eq(backup->name.pool, volume->name.pool) && str_eq(backup->name.name, volume->name.name)) {
        return;
    }
    const char *former = arena_printf(arena, "%s/%s", backup->name.pool, backup->name.name);
    for (size_t i = 0; i < volume->former_name_count; i++) {
        if (str_eq(volume->former_names[i], former)) {
            return;
        }
    }
    volume->former_names = arena_grow(arena, volume->former_names, volume->former_name_count, sizeof former);
    volume->former_names[volume->former_name_count++] = former;
}

/* Several members can have a volume of one name. */
static void add_namesake(const struct restoring *in, struct stored *backup)
{
    struct restored_object **at = find_object(in, in->by_name, compare_names, backup);
    if (at == NULL) {
        return;
    }
    while (at > in->by_name && compare_names(at - 1, at) == 0) {
        at--;
    }
    for (; at < in->by_name + in->choice->object_count && stored_same_name(&(*at)->name, &backup->name); at++) {
        struct candidates *list = candidates_of(in, *at);
        list->namesakes = arena_grow(in->arena, list->namesakes, list->namesake_count, sizeof(void *));
        list->namesakes[list->namesake_count++] = backup;
    }
}

static void collect_candidates(const struct restoring *in)
{
    for (size_t i = 0; i < in->catalog->count; i++) {
        struct stored *backup = &in->catalog->backups[i];
        if (!str_eq(backup->name.cluster, in->choice->configuration->name.cluster)) {
            continue;
        }
        struct restored_object *owner = owner_of(in, backup);
        if (owner == NULL) {
            add_namesake(in, backup);
            continue;
        }
        struct candidates *list = candidates_of(in, owner);
        list->own = arena_grow(in->arena, list->own, list->own_count, sizeof(void *));
        list->own[list->own_count++] = backup;
        if (backup->name.kind == STORED_VOLUME && backup->name.created_ms < in->before_ms) {
            add_former_name(owner, backup, in->arena);
        }
    }
}

/* The last resort is a deleted object of the same name. */
static struct catalog_choice choose_alone(const struct restoring *in, struct restored_object *object)
{
    struct candidates *list = candidates_of(in, object);
    catalog__sort(list->own, list->own_count);
    catalog__sort(list->namesakes, list->namesake_count);
    const struct catalog_choice own = catalog_choose_among(list->own, list->own_count, in->before_ms);
    if (own.backup != NULL) {
        return own;
    }
    const struct catalog_choice other = catalog_choose_among(list->namesakes, list->namesake_count, in->before_ms);
    object->is_predecessor = other.backup != NULL;
    return other;
}

/* Versions before 0.4 did not record the disks of instances. The volume has evidently left the instance's sets if it
 * has a schedule of its own, or a later backup with another instance. */
static bool has_left_sets(const struct restoring *in, const struct restored_object *volume, const struct stored *part)
{
    const json_t *record = json_array_get(in->volumes, (size_t)(volume - in->choice->objects));
    const struct candidates *list = candidates_of(in, volume);
    bool has_left = *json_text(json_object_get(record, "config"), "backups.schedule") != '\0';
    for (size_t i = 0; i < list->own_count && !has_left; i++) {
        const struct stored *other = list->own[i];
        has_left = other->order > part->order && other->name.created_ms < in->before_ms && other->instance != NULL &&
                   owner_of(in, other->instance) == NULL;
    }
    return has_left;
}

/* Whether the instance attaches the volume in the configuration. `part` is the volume's backup in the chosen set. */
static bool still_attaches(const struct restoring *in, const struct restored_object *instance,
                           const struct restored_object *volume, const struct stored *part)
{
    const size_t index = (size_t)(instance - in->choice->objects) - json_array_size(in->volumes);
    const json_t *disks = json_object_get(json_array_get(in->instances, index), "disks");
    const char *wanted = arena_printf(in->arena, "%s/%s", volume->name.pool, volume->name.name);
    for (size_t i = 0; i < json_array_size(disks); i++) {
        const char *disk = json_string_value(json_array_get(disks, i));
        if (disk != NULL && str_prefix(disk, wanted) && strchr("/", disk[strlen(wanted)]) != NULL) {
            return true; /* the source is the volume, or a directory in it */
        }
    }
    return disks == NULL && !has_left_sets(in, volume, part);
}

/* A volume that several instances share gets the latest of their sets. */
static void choose_instance(const struct restoring *in, struct restored_object *object)
{
    const struct catalog_choice choice = choose_alone(in, object);
    object->backup = choice.backup;
    if (choice.backup == NULL) {
        return;
    }
    catalog_explain_choice(&choice, &object->notes, in->arena);
    catalog_explain_last_resort(object->backup, &object->notes, in->arena);
    if (choice.backup->facts.other_volumes > 0) {
        catalog_note(&object->notes, false, in->arena,
                     arena_printf(in->arena,
                                  "%lld of its volumes did not go with this backup, and do not show its instant",
                                  (long long)choice.backup->facts.other_volumes));
    }
    for (size_t i = 0; i < choice.backup->volume_count && !object->is_predecessor; i++) {
        const struct stored *part = choice.backup->volumes[i];
        struct restored_object *volume = owner_of(in, part);
        if (volume != NULL && part->is_whole && still_attaches(in, object, volume, part) &&
            (volume->backup == NULL || part->order > volume->backup->order)) {
            volume->backup = part;
        }
    }
}

static void choose_volume(const struct restoring *in, struct restored_object *object)
{
    const struct catalog_choice alone = choose_alone(in, object);
    if (object->backup == NULL && alone.backup != NULL) {
        object->backup = alone.backup;
        catalog_explain_choice(&alone, &object->notes, in->arena);
        catalog_explain_last_resort(object->backup, &object->notes, in->arena);
    } else if (alone.backup != NULL && alone.backup->order > object->backup->order) {
        catalog_note(&object->notes, false, in->arena,
                     arena_printf(in->arena,
                                  "The backup of %s is used, which was made with that of %s. A later one is %s",
                                  stored_time_text(object->backup, in->arena),
                                  stored_subject(&object->backup->instance->name, in->arena), alone.backup->key));
    }
}

static void note_other_instants(const struct restoring *in, struct restored_object *instance)
{
    for (size_t i = 0; instance->backup != NULL && i < instance->backup->volume_count; i++) {
        const struct stored *part = instance->backup->volumes[i];
        const struct restored_object *volume = owner_of(in, part);
        if (volume != NULL && volume->backup != NULL && volume->backup != part) {
            catalog_note(&instance->notes, false, in->arena,
                         arena_printf(in->arena, "Its %s is restored from the backup of %s, and not from that of %s",
                                      stored_subject(&volume->name, in->arena),
                                      stored_time_text(volume->backup, in->arena), stored_time_text(part, in->arena)));
        }
    }
}

static void note_unread(const struct restoring *in, struct restored_object *object)
{
    if (object->backup != NULL) {
        catalog__explain_unread(in->catalog, object->backup, &object->notes, in->arena);
    }
}

static void for_each(const struct restoring *in, enum stored_kind kind,
                     void (*step)(const struct restoring *, struct restored_object *))
{
    for (size_t i = 0; i < in->choice->object_count; i++) {
        if (in->choice->objects[i].name.kind == kind) {
            step(in, &in->choice->objects[i]);
        }
    }
}

int catalog_choose_objects(struct backup_catalog *catalog, const struct restore_query *query,
                           const json_t *configuration, struct arena *arena, struct restore_choice *choice,
                           struct error *err)
{
    struct restoring in = {.catalog = catalog, .choice = choice, .arena = arena, .before_ms = query->before_ms};
    in.volumes = json_object_get(configuration, "volumes");
    in.instances = json_object_get(configuration, "instances");
    read_objects(in.volumes, STORED_VOLUME, choice, arena);
    read_objects(in.instances, STORED_INSTANCE, choice, arena);
    in.by_id = sort_objects(&in, compare_ids);
    in.by_name = sort_objects(&in, compare_names);
    in.candidates = arena_alloc(arena, (choice->object_count + 1) * sizeof *in.candidates);
    if (adopt_former(&in, configuration, err) != STATUS_OK) {
        return (int)err->code;
    }
    collect_candidates(&in);
    for_each(&in, STORED_INSTANCE, choose_instance);
    for_each(&in, STORED_VOLUME, choose_volume);
    for_each(&in, STORED_INSTANCE, note_other_instants);
    for_each(&in, STORED_VOLUME, note_unread);
    for_each(&in, STORED_INSTANCE, note_unread);
    return STATUS_OK;
}
