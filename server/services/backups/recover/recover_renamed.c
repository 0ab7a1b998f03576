/* Finds the volumes that a recovery keeps, after they have been renamed or moved to another pool. See recover.h. */
#include "recover.h"

#include "server/services/volumes/devices.h"
#include <string.h>

bool recovery__attaches(const struct recovery *recovery, const struct volume *volume)
{
    const struct instance *present = recovery->root != NULL ? recovery->root->present : NULL;
    for (size_t i = 0; present != NULL && i < present->expanded.devices.count; i++) {
        const struct device_settings *device = &present->expanded.devices.items[i];
        if (str_eq(volume_of_device(device, recovery->arena), volume->name) &&
            str_eq(settings_get(&device->options, "pool"), volume->pool)) {
            return true;
        }
    }
    return false;
}

static bool follow_request(const struct recovery *recovery, struct volume_filter *place)
{
    const char *former = arena_printf(recovery->arena, "%s/%s", place->pool, place->name);
    for (size_t i = 0; i < recovery->request->n_renamed_volumes; i++) {
        const char *now = recovery->request->renamed_volumes[i]->value, *slash = strchr(now, '/');
        if (str_eq(recovery->request->renamed_volumes[i]->key, former) && slash != NULL) {
            place->pool = arena_strndup(recovery->arena, now, (size_t)(slash - now));
            place->name = slash + 1;
            return true;
        }
    }
    return false;
}

/* *out stays NULL unless the result's project can attach the volume on the member (0: on any). */
static int load_own(struct sql *sql, const struct recovery *recovery, const struct recovery_volume *part,
                    uint64_t member, const struct volume **out, struct error *err)
{
    struct volume *own = NULL, *found = NULL;
    struct error why = ERROR_INIT;
    size_t count = 0;
    const int status =
        part->own_id != 0 ? volume_load(sql, part->own_id, recovery->arena, &own, &why) : STATUS_NOT_FOUND;
    if (status == STATUS_NOT_FOUND) {
        return STATUS_OK;
    }
    if (status != STATUS_OK) {
        *err = why;
        return status;
    }
    const struct volume_filter place = {.pool = own->pool, .name = own->name, .member = member};
    if (recovery__find_volumes(sql, recovery, place, &found, &count, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < count; i++) {
        if (found[i].id == own->id) {
            *out = own;
        }
    }
    return STATUS_OK;
}

static bool is_in_backup(const struct recovery *recovery, const struct volume *volume)
{
    for (size_t i = 0; i < recovery->volume_count; i++) {
        if (recovery->volumes[i].own_id == volume->id) {
            return true;
        }
    }
    return false;
}

int recovery__follow_rename(struct sql *sql, const struct recovery *recovery, const struct recovery_volume *part,
                            struct volume_filter *place, struct error *err)
{
    const struct volume *own = NULL;
    struct volume *namesake = NULL;
    size_t count = 0;
    if (follow_request(recovery, place)) {
        return STATUS_OK;
    }
    const int status = load_own(sql, recovery, part, place->member, &own, err);
    if (status != STATUS_OK || own == NULL) {
        return status;
    }
    const struct volume_filter former = {
        .pool = place->pool, .name = place->name, .member = place->member != 0 ? place->member : own->member};
    if (recovery__find_volumes(sql, recovery, former, &namesake, &count, err) != STATUS_OK) {
        return (int)err->code;
    }
    /* Otherwise the user may have exchanged the volume for its namesake. */
    if (count == 0 || recovery__attaches(recovery, own) || is_in_backup(recovery, namesake)) {
        place->pool = own->pool;
        place->name = own->name;
    }
    return STATUS_OK;
}

int recovery__note_rename(struct sql *sql, struct recovery *recovery, const struct recovery_volume *part,
                          struct error *err)
{
    const struct volume *own = NULL;
    if (load_own(sql, recovery, part, recovery->member, &own, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (own != NULL && part->present != NULL && part->present->id != own->id) {
        recovery__note(recovery, "The instance attaches %s/%s, but the volume that it had in the backup is now %s/%s",
                       part->present->pool, part->present->name, own->pool, own->name);
    }
    return STATUS_OK;
}
