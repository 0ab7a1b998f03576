/* See usable.h. A recovery lists the whole target. This lists only the directories of the instance and its volumes,
 * unless one of them has its backups under a former name. */
#include "usable.h"

#include "ages.h"
#include "listing.h"
#include "proto/core/time_units.h"
#include "server/services/backups/recover/recover.h"
#include "superseded.h"

static bool lists_object(const struct listing *listing, const struct stored_name *object)
{
    for (size_t i = 0; i < listing->count; i++) {
        const struct stored_name *name = &listing->backups[i].name;
        if (name->kind == object->kind && name->id == object->id && name->epoch == object->epoch) {
            return true;
        }
    }
    return false;
}

/* Sets *is_elsewhere if the object has backups, but none under its present name. */
static int list_object(struct listing *listing, const struct stored_name *object, bool *is_elsewhere, struct error *err)
{
    if (listing_add(listing, stored_directory(object, listing->arena), err) != STATUS_OK) {
        return (int)err->code;
    }
    if (!lists_object(listing, object) && backup_is_stored(object->kind, object->id)) {
        *is_elsewhere = true;
    }
    return STATUS_OK;
}

/* The set can have volumes that the instance no longer attaches, and the choice can fall on one under a former name. */
static bool needs_all(struct listing *listing, const struct stored_name *instance)
{
    const struct backup_catalog catalog = listing_finish(listing);
    struct stored **history = NULL;
    return catalog_history(&catalog, instance, &history) > 0 &&
           (!history[0]->is_whole || history[0]->is_future || catalog_is_inconsistent(history[0]));
}

static struct stored_name name_of_volume(const struct stored_name *instance, const struct volume *volume)
{
    return (struct stored_name){.cluster = instance->cluster,
                                .epoch = instance->epoch,
                                .kind = STORED_VOLUME,
                                .project = volume->project,
                                .pool = volume->pool,
                                .name = volume->name,
                                .id = volume->id};
}

static int list_subject(struct listing *listing, const struct stored_name *instance,
                        const struct backup_subject *subject, struct error *err)
{
    bool is_elsewhere = false;
    if (list_object(listing, instance, &is_elsewhere, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < subject->volume_count && !is_elsewhere && lists_object(listing, instance); i++) {
        const struct stored_name name = name_of_volume(instance, &subject->volumes[i]);
        if (list_object(listing, &name, &is_elsewhere, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    if (!is_elsewhere && !needs_all(listing, instance)) {
        return STATUS_OK;
    }
    if (listing_add_own(listing, err) != STATUS_OK) {
        return (int)err->code;
    }
    listing_finish(listing);
    return STATUS_OK;
}

static void add_part(struct usable_backup *out, const struct stored *backup, int64_t data_bytes)
{
    const int64_t created_ns = backup->name.created_ms * NS_PER_MS;
    out->oldest_ns = out->oldest_ns == 0 || created_ns < out->oldest_ns ? created_ns : out->oldest_ns;
    out->is_future = out->is_future || backup->is_future;
    out->bytes += data_bytes > 0 ? data_bytes : backup->size;
}

/* `owners` is a catalog in which the backups have the IDs of today's objects. */
static void add_volume(struct usable_backup *out, const struct recovery *recovery, const struct backup_catalog *owners,
                       const struct volume *volume)
{
    for (size_t i = 0; i < recovery->volume_count; i++) {
        const struct recovery_volume *one = &recovery->volumes[i];
        const struct stored *owned = one->backup != NULL ? catalog_entry(owners, one->backup->key) : NULL;
        if (owned != NULL && owned->name.id == volume->id) {
            add_part(out, one->backup, one->data_bytes);
            return;
        }
    }
    out->lacking = arena_grow(recovery->arena, out->lacking, out->lacking_count, sizeof *volume);
    out->lacking[out->lacking_count++] = *volume;
}

static void add_reservations(struct usable_backup *out, struct recovery *recovery, const struct stored_name *instance)
{
    struct catalog_notes *notes = &recovery->reservations;
    const struct catalog_query query = {.wanted = *instance, .before_ms = INT64_MAX, .least = recovery->least_match};
    const struct catalog_choice choice = catalog_choose(&recovery->catalog, &query, recovery->arena);
    if (choice.last != recovery->backup && (choice.last != choice.backup || choice.consistent != recovery->backup)) {
        catalog_note(notes, false, recovery->arena,
                     arena_printf(recovery->arena,
                                  "\"covey backup restore\" uses the earlier backup only if you give its key, %s",
                                  recovery->backup->key));
    }
    out->reservations = arena_alloc(recovery->arena, (notes->count + 1) * sizeof *out->reservations);
    for (size_t i = 0; i < notes->count; i++) {
        out->reservations[out->reservation_count++] = arena_printf(recovery->arena, "%s.", notes->items[i].text);
    }
}

struct search {
    const struct backup_subject *subject;
    struct stored_name name; /* of the instance */
    struct bucket bucket;
    Covey__V1__RecoverBackupRequest request;
    struct recovery recovery;
};

static int describe(struct search *search, const struct backup_catalog *owners, struct usable_backup *out,
                    struct error *err)
{
    struct recovery *recovery = &search->recovery;
    if (recovery__choose(recovery, err) != STATUS_OK) {
        return (int)err->code;
    }
    out->created_ns = recovery->backup->name.created_ms * NS_PER_MS;
    out->order = recovery->backup->order;
    out->bytes_per_second = search->bucket.bytes_per_second;
    add_part(out, recovery->backup, recovery->root->data_bytes);
    for (size_t i = 0; i < search->subject->volume_count; i++) {
        add_volume(out, recovery, owners, &search->subject->volumes[i]);
    }
    add_reservations(out, recovery, &search->name);
    return STATUS_OK;
}

/* A restored instance has a new ID. Its earlier backups are known by its creation time, which a namesake lacks. */
static int find_from_before_restore(struct search *search, struct arena *arena, struct usable_backup *out,
                                    struct error *err)
{
    const size_t count = search->subject->volume_count + 1;
    struct stored_name *heirs = arena_alloc(arena, count * sizeof *heirs);
    struct superseded_survey survey;
    heirs[0] = search->name;
    for (size_t i = 1; i < count; i++) {
        heirs[i] = name_of_volume(&search->name, &search->subject->volumes[i - 1]);
    }
    if (superseded_survey(&search->bucket, heirs, count, arena, &survey, err) != STATUS_OK) {
        return (int)err->code;
    }
    const struct catalog_query query = {.wanted = search->name, .before_ms = INT64_MAX, .least = CATALOG_SAME_OBJECT};
    const struct stored *backup = catalog_choose(&survey.adopted, &query, arena).backup;
    if (backup == NULL) {
        return STATUS_OK;
    }
    search->request.key = (char *)backup->key;
    search->recovery.least_match = CATALOG_OTHER_CLUSTER;
    return describe(search, &survey.adopted, out, err);
}

int backup_find_usable(const char *target, const struct backup_subject *subject, struct arena *arena,
                       struct usable_backup *out, struct error *err)
{
    const struct instance *instance = subject->instance;
    struct search search = {
        .subject = subject,
        .name = {.kind = STORED_INSTANCE, .project = instance->project, .pool = "", .name = instance->name},
        .request = COVEY__V1__RECOVER_BACKUP_REQUEST__INIT,
        .recovery = {.arena = arena, .request = &search.request, .takes_whole = true}};
    struct listing listing = {.bucket = &search.bucket, .arena = arena};
    *out = (struct usable_backup){0};
    search.name.id = instance->id;
    if (bucket_of_target(target, arena, &search.bucket, err) != STATUS_OK ||
        upload_identify(&search.name, arena, err) != STATUS_OK ||
        list_subject(&listing, &search.name, subject, err) != STATUS_OK) {
        return (int)err->code;
    }
    search.request.backup_target = (char *)target;
    search.request.project = (char *)instance->project;
    if (!lists_object(&listing, &search.name)) {
        return subject->may_be_restored ? find_from_before_restore(&search, arena, out, err) : STATUS_OK;
    }
    search.request.source = (char *)instance->name;
    search.recovery.least_match = CATALOG_SAME_OBJECT;
    search.recovery.catalog = listing_preview(&listing);
    search.recovery.has_all = true;
    return describe(&search, &search.recovery.catalog, out, err);
}
