/* Finds the present volume that stands for a volume in an instance's backup, and maps the backup's volumes to those of
 * the result. A name alone never makes a match, unless the backup is too old to record more. See recover.h. */
#include "recover.h"

#include "proto/core/time_units.h"
#include "server/model/storage/nfs_rules.h"
#include "server/services/volumes/devices.h"
#include <string.h>

/* Why a volume stands for the one in the backup, from the weakest reason to the strongest. "Attached" means by the
 * instance to replace. A restored volume has the creation time of its original, and a new row. */
enum volume_fit {
    FIT_NONE,
    FIT_NAME, /* and nothing in the backup contradicts it */
    FIT_RENAMED,
    FIT_RESTORED,
    FIT_UNCHANGED,
    FIT_ATTACHED_RESTORED_RENAMED,
    FIT_ATTACHED_INSTEAD, /* the user has exchanged the instance's volume for this namesake */
    FIT_ATTACHED_RESTORED,
    FIT_ATTACHED_ORIGINAL,
    FIT_REQUESTED,
};

struct search {
    const struct recovery *recovery;
    const struct recovery_volume *part;
    uint64_t member, preferred;
    bool original_exists;

    struct volume *best;
    enum volume_fit fit;
};

static bool has_origin(const struct recovery_volume *part, const struct volume *volume)
{
    if (part->directory != NULL && str_eq(volume->pool, part->former_pool) &&
        str_eq(settings_get(&volume->config, VOLUME_DIRECTORY_KEY), part->directory)) {
        return true;
    }
    return part->backup != NULL ? recovery__is_backup_of(part->backup, part->origin_ns, volume->id, volume->created_ns)
                                : part->origin_ns > 0 && part->origin_ns == volume->created_ns;
}

/* Volumes can exchange their names. */
static bool is_of_other_part(const struct search *in, const struct volume *volume)
{
    const struct recovery *recovery = in->recovery;
    for (const struct recovery_volume *other = recovery->volumes; other < recovery->volumes + recovery->volume_count;
         other++) {
        const bool is_taken = other < in->part && other->present != NULL && other->present->id == volume->id;
        if (other != in->part &&
            (is_taken || other->own_id == volume->id || (has_origin(other, volume) && !has_origin(in->part, volume)))) {
            return true;
        }
    }
    return false;
}

/* Whether the volume has become another instance's data. That is a copy of this instance or its renamed original, both
 * of which have its creation time. Or the volume has only users that did not exist at the time of the backup, which can
 * give the instance a volume of its own. */
static int is_taken_over(struct sql *sql, const struct search *in, const struct volume *volume, bool *is,
                         struct error *err)
{
    const struct recovery *recovery = in->recovery;
    const bool is_wanted = recovery->request->keep_volumes && (recovery->is_copy || volume->id == in->part->own_id);
    const bool is_restorable = in->part->backup != NULL && in->part->directory == NULL;
    int64_t taken = 0;
    if (sql_get_int(sql, &taken, err,
                    "SELECT coalesce(max(i.creation_date = ?2) OR (?4 AND min(i.creation_date) > ?3), 0)"
                    " FROM instances_disks d JOIN instances i ON i.id = d.instance_id WHERE d.storage_volume_id = ?1",
                    "iiio", volume->id, recovery->root->old.from.created_ns,
                    recovery->backup->name.created_ms * NS_PER_MS, is_restorable) != STATUS_OK) {
        return (int)err->code;
    }
    *is = taken != 0 && !is_wanted;
    return STATUS_OK;
}

static enum volume_fit fit_of(const struct search *in, const struct volume *volume, bool is_attached)
{
    const struct recovery_volume *part = in->part;
    const bool has_name = str_eq(volume->pool, part->former_pool) && str_eq(volume->name, part->former_name);
    const bool is_original = volume->id == part->own_id, is_restored = has_origin(part, volume);
    if (!is_original && is_of_other_part(in, volume)) {
        return FIT_NONE;
    }
    if (is_attached && is_original) {
        return FIT_ATTACHED_ORIGINAL;
    }
    if (is_attached && has_name) {
        return is_restored ? FIT_ATTACHED_RESTORED : FIT_ATTACHED_INSTEAD;
    }
    if (is_attached) {
        return is_restored ? FIT_ATTACHED_RESTORED_RENAMED : FIT_NONE;
    }
    /* A user who has renamed and detached a volume wants its data to stay, so a backup does not replace it. */
    if (!has_name) {
        return is_original && part->backup == NULL ? FIT_RENAMED : FIT_NONE;
    }
    if (is_original || is_restored) {
        return is_original ? FIT_UNCHANGED : FIT_RESTORED;
    }
    const bool is_contradicted = part->backup != NULL || part->origin_ns > 0 || in->original_exists ||
                                 volume->created_ns / NS_PER_MS > in->recovery->backup->name.created_ms;
    return is_contradicted ? FIT_NONE : FIT_NAME;
}

static void consider(struct search *in, struct volume *volume, enum volume_fit fit)
{
    const bool is_preferred = fit == in->fit && volume->member == in->preferred;
    if (fit != FIT_NONE && (fit > in->fit || is_preferred) &&
        (in->member != 0 || volume->remote || !recovery__is_given_up(in->recovery, volume->member))) {
        in->best = volume;
        in->fit = fit;
    }
}

static int consider_named(struct sql *sql, struct search *in, const char *pool, const char *name, bool is_requested,
                          struct error *err)
{
    const struct volume_filter place = {.pool = pool, .name = name, .member = in->member};
    struct volume *found = NULL;
    size_t count = 0;
    if (recovery__find_volumes(sql, in->recovery, place, &found, &count, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < count; i++) {
        bool is_taken = false;
        if (!is_requested && is_taken_over(sql, in, &found[i], &is_taken, err) != STATUS_OK) {
            return (int)err->code;
        }
        const enum volume_fit fit = is_requested ? FIT_REQUESTED : fit_of(in, &found[i], false);
        const bool is_ambiguous = (fit == FIT_NAME || is_requested) && count > 1 && found[i].member != in->preferred;
        consider(in, &found[i], is_taken || is_ambiguous ? FIT_NONE : fit);
    }
    return STATUS_OK;
}

/* The lookup by its present name shows whether the result's project and member can attach it. */
static int consider_original(struct sql *sql, struct search *in, struct error *err)
{
    struct volume *original = NULL;
    struct error why = ERROR_INIT;
    const int64_t id = in->part->own_id;
    const int status = id != 0 ? volume_load(sql, id, in->recovery->arena, &original, &why) : STATUS_NOT_FOUND;
    if (status == STATUS_NOT_FOUND) {
        return STATUS_OK;
    }
    if (status != STATUS_OK) {
        *err = why;
        return status;
    }
    in->original_exists = true;
    return consider_named(sql, in, original->pool, original->name, false, err);
}

static int consider_attached(struct sql *sql, struct search *in, struct error *err)
{
    const struct instance *present = in->recovery->root->present;
    struct volume *attached = NULL;
    size_t count = 0;
    if (present != NULL && volumes_attached(sql, present->project_id, present->member, &present->expanded.devices,
                                            in->recovery->arena, &attached, &count, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < count; i++) {
        consider(in, &attached[i], fit_of(in, &attached[i], true));
    }
    return STATUS_OK;
}

/* Returns POOL/NAME, or NULL. */
static const char *requested_volume(const struct recovery *recovery, const struct recovery_volume *part)
{
    const char *former = arena_printf(recovery->arena, "%s/%s", part->former_pool, part->former_name);
    for (size_t i = 0; i < recovery->request->n_renamed_volumes; i++) {
        if (str_eq(recovery->request->renamed_volumes[i]->key, former)) {
            return recovery->request->renamed_volumes[i]->value;
        }
    }
    return NULL;
}

static int search_volume(struct sql *sql, struct search *in, struct error *err)
{
    const char *requested = requested_volume(in->recovery, in->part);
    if (requested != NULL) {
        const size_t length = strcspn(requested, "/");
        return consider_named(sql, in, arena_strndup(in->recovery->arena, requested, length), requested + length + 1,
                              true, err);
    }
    if (consider_original(sql, in, err) != STATUS_OK || consider_attached(sql, in, err) != STATUS_OK) {
        return (int)err->code;
    }
    return consider_named(sql, in, in->part->former_pool, in->part->former_name, false, err);
}

int recovery__find_present_volume(struct sql *sql, const struct recovery *recovery, const struct recovery_volume *part,
                                  uint64_t preferred, struct volume **out, struct error *err)
{
    struct search in = {.recovery = recovery, .part = part, .member = recovery->member, .preferred = preferred};
    /* Once a volume has been given up, no other one stands for it. */
    if (part->lost_id == 0 && recovery__may_attach(recovery) && search_volume(sql, &in, err) != STATUS_OK) {
        return (int)err->code;
    }
    *out = in.best;
    return STATUS_OK;
}

/* ---- the map ---- */

struct volume_ref recovery__result_of(const struct recovery_volume *part)
{
    return (struct volume_ref){part->action == RECOVERY_KEEP ? part->present->id : part->next.id,
                               part->import.place.pool, part->import.place.name};
}

struct volume_map recovery__map(const struct recovery *recovery)
{
    struct volume_map map = {};
    for (const struct recovery_volume *part = recovery->volumes; part < recovery->volumes + recovery->volume_count;
         part++) {
        if (part->action != RECOVERY_OMIT) {
            volume_map_add(&map, (struct volume_ref){.pool = part->former_pool, .name = part->former_name},
                           recovery__result_of(part), recovery->arena);
        }
    }
    return map;
}
