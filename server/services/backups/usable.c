/* See usable.h. A recovery lists the whole target. This lists only the directories of the instance and its volumes,
 * unless one of them has its backups under a former name. */
#include "usable.h"

#include "ages.h"
#include "listing.h"
#include "recover.h"

enum { NS_PER_MS = 1000000 };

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
    return catalog_history(&catalog, instance, &history) > 0 && (!history[0]->is_whole || history[0]->is_future);
}

static int list_subject(struct listing *listing, const struct stored_name *instance,
                        const struct backup_subject *subject, struct error *err)
{
    bool is_elsewhere = false;
    if (list_object(listing, instance, &is_elsewhere, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < subject->volume_count && !is_elsewhere && lists_object(listing, instance); i++) {
        const struct volume *volume = &subject->volumes[i];
        const struct stored_name name = {.cluster = instance->cluster,
                                         .epoch = instance->epoch,
                                         .kind = STORED_VOLUME,
                                         .project = volume->project,
                                         .pool = volume->pool,
                                         .name = volume->name,
                                         .id = volume->id};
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

static void add_volume(struct usable_backup *out, const struct recovery *recovery, const struct volume *volume)
{
    for (size_t i = 0; i < recovery->volume_count; i++) {
        const struct recovery_volume *one = &recovery->volumes[i];
        if (one->backup != NULL && one->backup->name.id == volume->id) {
            add_part(out, one->backup, one->data_bytes);
            return;
        }
    }
    out->lacking = arena_grow(recovery->arena, out->lacking, out->lacking_count, sizeof *volume);
    out->lacking[out->lacking_count++] = *volume;
}

static void add_reservations(struct usable_backup *out, struct recovery *recovery)
{
    struct catalog_notes *notes = &recovery->reservations;
    const struct catalog_query query = {
        .wanted = recovery->wanted, .before_ms = INT64_MAX, .least = CATALOG_SAME_OBJECT};
    if (catalog_choose(&recovery->catalog, &query, recovery->arena).last != recovery->backup) {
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

int backup_find_usable(const char *target, const struct backup_subject *subject, struct arena *arena,
                       struct usable_backup *out, struct error *err)
{
    const struct instance *instance = subject->instance;
    struct stored_name name = {
        .kind = STORED_INSTANCE, .project = instance->project, .pool = "", .name = instance->name, .id = instance->id};
    struct bucket bucket;
    struct listing listing = {.bucket = &bucket, .arena = arena};
    *out = (struct usable_backup){0};
    if (bucket_of_target(target, arena, &bucket, err) != STATUS_OK || upload_identify(&name, arena, err) != STATUS_OK ||
        list_subject(&listing, &name, subject, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (!lists_object(&listing, &name)) {
        return STATUS_OK;
    }
    Covey__V1__RecoverBackupRequest request = COVEY__V1__RECOVER_BACKUP_REQUEST__INIT;
    request.backup_target = (char *)target;
    request.project = (char *)instance->project;
    request.source = (char *)instance->name;
    struct recovery recovery = {.arena = arena,
                                .request = &request,
                                .takes_whole = true,
                                .least_match = CATALOG_SAME_OBJECT,
                                .catalog = listing_preview(&listing),
                                .has_all = true};
    if (recovery__choose(&recovery, err) != STATUS_OK) {
        return (int)err->code;
    }
    out->created_ns = recovery.backup->name.created_ms * NS_PER_MS;
    out->order = recovery.backup->order;
    out->bytes_per_second = bucket.bytes_per_second;
    add_part(out, recovery.backup, recovery.root->data_bytes);
    for (size_t i = 0; i < subject->volume_count; i++) {
        add_volume(out, &recovery, &subject->volumes[i]);
    }
    add_reservations(out, &recovery);
    return STATUS_OK;
}
