/* See usable.h. A recovery lists the whole target. This lists only the directories of the instance and its volumes,
 * unless one of them has its backups under a former name. */
#include "usable.h"

#include "ages.h"
#include "former.h"
#include "recover.h"

enum { NS_PER_MS = 1000000 };

struct listing {
    const struct bucket *bucket;
    struct stored_name instance;
    struct stored *items;
    size_t count;
    bool has_instance;
    bool incomplete; /* an object has backups that are not among the items */
};

static bool is_of(const struct stored *backup, const struct stored_name *object)
{
    return backup->name.kind == object->kind && backup->name.id == object->id && backup->name.epoch == object->epoch;
}

/* Leaves out the backups of other instances, because a recovery would fall back to one of the same name. */
static int list_prefix(struct listing *listing, const char *prefix, struct arena *arena, struct error *err)
{
    struct stored *found = NULL;
    size_t count = 0;
    if (former_list_all(listing->bucket, prefix, arena, &found, &count, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < count; i++) {
        const bool own = is_of(&found[i], &listing->instance);
        if (own || found[i].name.kind == STORED_VOLUME) {
            listing->items = arena_grow(arena, listing->items, listing->count, sizeof *found);
            listing->items[listing->count++] = found[i];
            listing->has_instance = listing->has_instance || own;
        }
    }
    return STATUS_OK;
}

static int list_object(struct listing *listing, const struct stored_name *object, struct arena *arena,
                       struct error *err)
{
    const size_t first = listing->count;
    bool found = false;
    if (list_prefix(listing, stored_directory(object, arena), arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = first; i < listing->count; i++) {
        found = found || is_of(&listing->items[i], object);
    }
    listing->incomplete = listing->incomplete || (!found && backup_newest_stored_ns(object->kind, object->id) != 0);
    return STATUS_OK;
}

static int list_subject(struct listing *listing, const struct backup_subject *subject, struct arena *arena,
                        struct error *err)
{
    const struct instance *instance = subject->instance;
    listing->instance = (struct stored_name){
        .kind = STORED_INSTANCE, .project = instance->project, .pool = "", .name = instance->name, .id = instance->id};
    if (upload_identify(&listing->instance, arena, err) != STATUS_OK ||
        list_object(listing, &listing->instance, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < subject->volume_count && listing->has_instance; i++) {
        const struct volume *volume = &subject->volumes[i];
        const struct stored_name name = {.cluster = listing->instance.cluster,
                                         .epoch = listing->instance.epoch,
                                         .kind = STORED_VOLUME,
                                         .project = volume->project,
                                         .pool = volume->pool,
                                         .name = volume->name,
                                         .id = volume->id};
        if (list_object(listing, &name, arena, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    if (!listing->incomplete) {
        return STATUS_OK;
    }
    listing->count = 0;
    listing->items = NULL;
    return list_prefix(listing, arena_printf(arena, "%s/", listing->instance.cluster), arena, err);
}

static void add_part(struct usable_backup *out, const struct stored *backup, int64_t data_bytes)
{
    const int64_t created_ns = backup->name.created_ms * NS_PER_MS;
    out->oldest_ns = out->oldest_ns == 0 || created_ns < out->oldest_ns ? created_ns : out->oldest_ns;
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

int backup_find_usable(const char *target, const struct backup_subject *subject, struct arena *arena,
                       struct usable_backup *out, struct error *err)
{
    struct bucket bucket;
    struct listing listing = {.bucket = &bucket};
    *out = (struct usable_backup){0};
    if (bucket_of_target(target, arena, &bucket, err) != STATUS_OK ||
        list_subject(&listing, subject, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (!listing.has_instance) {
        return STATUS_OK;
    }
    Covey__V1__RecoverBackupRequest request = COVEY__V1__RECOVER_BACKUP_REQUEST__INIT;
    request.backup_target = (char *)target;
    request.project = (char *)subject->instance->project;
    request.source = (char *)subject->instance->name;
    struct recovery recovery = {
        .arena = arena, .request = &request, .listed = listing.items, .listed_count = listing.count};
    if (recovery__choose(&recovery, err) != STATUS_OK) {
        return (int)err->code;
    }
    out->created_ns = recovery.backup->name.created_ms * NS_PER_MS;
    out->bytes_per_second = bucket.bytes_per_second;
    add_part(out, recovery.backup, recovery.root->data_bytes);
    for (size_t i = 0; i < subject->volume_count; i++) {
        add_volume(out, &recovery, &subject->volumes[i]);
    }
    return STATUS_OK;
}
