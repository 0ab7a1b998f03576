/* See attached_volumes.h. */
#include "attached_volumes.h"

#include "proto/core/hint.h"
#include "proto/rpc/refusal.h"
#include "server/services/volumes/admission.h"
#include "server/services/volumes/devices.h"
#include "server/services/volumes/own.h"
#include "server/services/volumes/snapshots.h"
#include "server/services/volumes/volumes.h"
#include <stdlib.h>

static struct instance *instance_of(const struct snapshot_target *target)
{
    return ((const struct snapshot_instance *)target->object.record)->instance;
}

int attached_volumes_read_mode(const char *field, const char *text, enum volumes_mode *mode, struct error *err)
{
    if (str_empty(text)) {
        *mode = VOLUMES_DEFAULT;
    } else if (str_eq(text, "all-exclusive")) {
        *mode = VOLUMES_ALL;
    } else if (str_eq(text, "root")) {
        *mode = VOLUMES_ROOT;
    } else {
        return error_invalid(err, field, "%s: must be \"root\" or \"all-exclusive\", not \"%.64s\"", field, text);
    }
    return STATUS_OK;
}

static int hint_root_only(const char *action, const char *field, enum request_option option, struct error *err)
{
    return error_offer(err, option, "to %s only the root disk, use {}, or %s \"root\" in the API", action, field);
}

/* ---- saved state ---- */

static bool is_included(const Covey__Internal__V1__VolumeSpec *volume,
                        const Covey__Internal__V1__SnapshotVolumeRequest *included)
{
    bool found = included == NULL;
    for (size_t i = 0; !found && i < included->n_others; i++) {
        found = str_eq(included->others[i]->volume->id, volume->id);
    }
    return found;
}

const Covey__Internal__V1__InstanceSpec *
attached_volumes_omit(const Covey__Internal__V1__InstanceSpec *spec,
                      const Covey__Internal__V1__SnapshotVolumeRequest *included, struct arena *arena)
{
    Covey__Internal__V1__InstanceSpec *copy = arena_alloc(arena, sizeof *copy);
    *copy = *spec;
    copy->volumes = arena_alloc(arena, (spec->n_volumes + 1) * sizeof(void *));
    copy->n_volumes = 0;
    for (size_t i = 0; i < spec->n_volumes; i++) {
        const Covey__Internal__V1__VolumeSpec *volume = spec->volumes[i]->volume;
        if (volume == NULL || !volume->block || !is_included(volume, included)) {
            copy->volumes[copy->n_volumes++] = spec->volumes[i];
        }
    }
    return copy;
}

/* ---- creating ---- */

static bool mode_includes(enum volumes_mode mode, const struct volume *volume, enum volume_relation relation)
{
    const bool is_exclusive = relation == VOLUME_PER_MEMBER || relation == VOLUME_READ_ONLY;
    return relation == VOLUME_OWN || (mode == VOLUMES_ALL && is_exclusive && !volume->iso);
}

/* `taken` maps the IDs of volumes to those of their snapshots, because several devices can attach one volume. */
static int insert_for_device(struct sql *sql, const struct snapshot_target *target,
                             const struct device_settings *device, enum volumes_mode mode, const char *operation,
                             json_t *taken, json_t *devices, struct error *err)
{
    const struct instance *instance = instance_of(target);
    struct volume *volume = NULL;
    enum volume_relation relation = VOLUME_SHARED;
    if (instance_disk_volume(sql, instance, device->name, target->arena, &volume, err) != STATUS_OK ||
        (volume != NULL && volume_relation_find(sql, volume, instance->id, &instance->expanded, target->arena,
                                                &relation, err) != STATUS_OK)) {
        return (int)err->code;
    }
    if (volume == NULL || !mode_includes(mode, volume, relation)) {
        return STATUS_OK;
    }
    if (json_object_get(taken, volume->volume) == NULL) {
        const struct snapshot_request request = {
            .project = instance->project,
            .object = volume->name,
            .pool = volume->pool,
            .member = instance->member,
            .description =
                arena_printf(target->arena, "Created alongside %s %s/%s snapshot in project %s",
                             instance_type_name(instance->type), instance->name, target->row.name, instance->project)};
        struct snapshot_row row;
        if (snapshot_companion_insert(&volume_snapshot_owner, sql, &request, target, operation, &row, err) !=
            STATUS_OK) {
            error_prefix(err, "Storage volume \"%s\"", volume->name);
            return volume_is_dependent(device)
                       ? (int)err->code
                       : hint_root_only("take", "disk_volumes_mode", OPTION_SNAPSHOT_ROOT_ONLY, err);
        }
        json_object_set_new(taken, volume->volume, json_string(row.volume));
    }
    if (json_object_set(devices, device->name, json_object_get(taken, volume->volume)) < 0) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "The name of device \"%s\" is not UTF-8", device->name);
    }
    return STATUS_OK;
}

int attached_volumes_insert(struct sql *sql, const struct snapshot_target *target, enum volumes_mode mode,
                            const char *operation, const char **value, struct error *err)
{
    const struct device_set *all = &instance_of(target)->expanded.devices;
    *value = NULL;
    json_auto_t *taken = json_object(), *devices = json_object();
    int status = STATUS_OK;
    for (size_t i = 0; i < all->count && status == STATUS_OK; i++) {
        if (mode != VOLUMES_ROOT || volume_is_dependent(&all->items[i])) {
            status = insert_for_device(sql, target, &all->items[i], mode, operation, taken, devices, err);
        }
    }
    if (status != STATUS_OK || json_object_size(devices) == 0) {
        return status;
    }
    char *text = json_dumps(devices, JSON_COMPACT | JSON_SORT_KEYS);
    if (text == NULL) {
        core_oom();
    }
    *value = arena_strdup(target->arena, text);
    free(text);
    return STATUS_OK;
}

/* ---- finding ---- */

static int add_companion(struct sql *sql, int64_t id, struct arena *arena, struct snapshot_companions *out,
                         struct error *err)
{
    for (size_t i = 0; i < out->count; i++) {
        if (out->items[i].row.id == id) {
            return STATUS_OK;
        }
    }
    out->items = arena_grow(arena, out->items, out->count, sizeof *out->items);
    out->items[out->count] = (struct snapshot_target){.arena = arena};
    return snapshot_target_load(out->owner, sql, (struct snapshot_selection){.id = id}, &out->items[out->count++], err);
}

/* The volumes that can have the companion of a device: the one that it attached, and today's, which may be a copy of
 * that one. Either can be NULL. */
struct disk_volumes {
    struct volume *former, *present;
};

static int find_disk_volumes(struct sql *sql, const struct instance *instance, const struct snapshot *snapshot,
                             const char *device, struct arena *arena, struct disk_volumes *out, struct error *err)
{
    if (snapshot_disk_volume(sql, snapshot, device, arena, &out->former, err) != STATUS_OK) {
        return (int)err->code;
    }
    return instance_disk_volume(sql, instance, device, arena, &out->present, err);
}

/* Adds the instance snapshot `id` to *out if it includes the volume. That instance may be on another member. */
static int add_sharer(struct sql *sql, int64_t id, int64_t volume, struct arena *arena, struct companion_sharers *out,
                      struct error *err)
{
    struct snapshot *snapshot = NULL;
    struct instance *instance = NULL;
    size_t count = 0;
    if (snapshots_load(sql, &(struct snapshot_filter){.id = id}, arena, &snapshot, &count, err) != STATUS_OK ||
        instance_load_id(sql, snapshot->instance_id, arena, &instance, err) != STATUS_OK) {
        return (int)err->code;
    }
    json_auto_t *devices = snapshot_included_devices(snapshot);
    const char *device = NULL;
    json_t *unused = NULL;
    json_object_foreach(devices, device, unused)
    {
        struct disk_volumes found = {};
        if (find_disk_volumes(sql, instance, snapshot, device, arena, &found, err) != STATUS_OK) {
            return (int)err->code;
        }
        if ((found.former != NULL && found.former->id == volume) ||
            (found.present != NULL && found.present->id == volume)) {
            out->expires_ns =
                out->exist ? snapshot_later_expiry(out->expires_ns, snapshot->expires_ns) : snapshot->expires_ns;
            out->exist = true;
        }
    }
    return STATUS_OK;
}

/* Copies and imports of a snapshot keep its creation time. Those that are still being copied count too. */
static int find_sharers(struct sql *sql, const struct snapshot_target *of, const struct snapshot_target *companion,
                        struct companion_sharers *out, struct error *err)
{
    *out = (struct companion_sharers){};
    struct sql_stmt *s = sql_query(
        sql, "SELECT id FROM instances_snapshots WHERE creation_date = ?1 AND NOT (instance_id = ?2 AND name = ?3)",
        "iis", companion->row.created_ns, of->object.id, of->row.name);
    while (sql_next(s)) {
        if (add_sharer(sql, sql_int(s, 0), companion->object.id, of->arena, out, err) != STATUS_OK) {
            sql_done(s, ERROR_IGNORED);
            return (int)err->code;
        }
    }
    return sql_done(s, err);
}

struct search {
    struct sql *sql;
    const struct snapshot_target *target;
    const struct snapshot *snapshot;
    const char *operation;
    struct snapshot_companions *out;
};

/* Sets *found if the volume has a companion. */
static int search_volume(const struct search *in, const struct volume *volume, bool *found, struct error *err)
{
    int64_t id = 0;
    if (volume == NULL || !instance_reaches_volume(in->sql, instance_of(in->target), volume)) {
        return STATUS_OK;
    }
    if (sql_get_int(in->sql, &id, err,
                    "SELECT coalesce(min(id), 0) FROM storage_volumes_snapshots"
                    " WHERE storage_volume_id = ?1 AND creation_date = ?2 AND operation = ?3",
                    "iis", volume->id, in->snapshot->created_ns, in->operation) != STATUS_OK) {
        return (int)err->code;
    }
    *found = *found || id != 0;
    return id != 0 ? add_companion(in->sql, id, in->target->arena, in->out, err) : STATUS_OK;
}

static int search_disk(const struct search *in, const struct device_settings *disk, struct error *err)
{
    struct disk_volumes volumes = {};
    bool found = false;
    if (find_disk_volumes(in->sql, instance_of(in->target), in->snapshot, disk->name, in->target->arena, &volumes,
                          err) != STATUS_OK ||
        search_volume(in, volumes.former, &found, err) != STATUS_OK ||
        search_volume(in, volumes.present, &found, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (!found) {
        const char *name = volume_of_device(disk, in->target->arena);
        in->out->missing = name != NULL ? name : disk->name;
    }
    return STATUS_OK;
}

/* A disk counts as dependent only while it has the option. */
static int find_companions(struct sql *sql, const struct snapshot_target *target, bool only_dependent,
                           const char *operation, struct snapshot_companions *out, struct error *err)
{
    const struct snapshot_filter filter = {
        .id = target->row.id, .instance = target->object.id, .name = target->row.name, .operation = operation};
    struct snapshot *snapshot = NULL;
    size_t count = 0;
    *out = (struct snapshot_companions){.owner = &volume_snapshot_owner, .find_sharers = find_sharers};
    const int status = snapshots_load(sql, &filter, target->arena, &snapshot, &count, err);
    if (status != STATUS_OK || count == 0) {
        return status;
    }

    json_auto_t *included = snapshot_included_devices(snapshot);
    const struct search in = {sql, target, snapshot, operation, out};
    const struct device_set devices = snapshot_devices(snapshot->was, target->arena);
    for (size_t i = 0; i < devices.count; i++) {
        const struct device_settings *disk = &devices.items[i];
        const bool is_dependent = volume_is_dependent(disk) &&
                                  volume_is_dependent(devices_find(&instance_of(target)->expanded.devices, disk->name));
        if (json_object_get(included, disk->name) != NULL && (is_dependent || !only_dependent) &&
            search_disk(&in, disk, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

static bool has_companion(const struct snapshot_companions *companions, int64_t volume)
{
    for (size_t i = 0; i < companions->count; i++) {
        if (companions->items[i].object.id == volume) {
            return true;
        }
    }
    return false;
}

/* For a new snapshot: names the volumes that it lacks because they are not the instance's own. */
static int describe_left_out(struct sql *sql, const struct snapshot_target *target, struct snapshot_companions *out,
                             struct error *err)
{
    const struct instance *instance = instance_of(target);
    struct other_volume *others = NULL;
    size_t count = 0;
    if (volumes_not_own(sql, instance->project_id, instance->id, instance->member, &instance->expanded, target->arena,
                        &others, &count, err) != STATUS_OK) {
        return (int)err->code;
    }
    size_t lacking = 0;
    for (size_t i = 0; i < count; i++) {
        if (!has_companion(out, others[i].volume->id)) {
            others[lacking++] = others[i];
        }
    }
    out->left_out = volumes_describe_others(others, lacking, target->arena);
    return STATUS_OK;
}

int attached_volumes_find(struct sql *sql, const struct snapshot_target *target, const char *operation,
                          struct snapshot_companions *out, struct error *err)
{
    if (find_companions(sql, target, false, operation, out, err) != STATUS_OK) {
        return (int)err->code;
    }
    return str_empty(operation) ? STATUS_OK : describe_left_out(sql, target, out, err);
}

int attached_volumes_find_dependent(struct sql *sql, const struct snapshot_target *target,
                                    struct snapshot_companions *out, struct error *err)
{
    *out = (struct snapshot_companions){};
    return volumes_any_dependent(&instance_of(target)->expanded.devices)
               ? find_companions(sql, target, true, "", out, err)
               : STATUS_OK;
}

/* ---- restoring ---- */

static int check_state_fits(const struct resolved_snapshot *resolved, struct volumes_restore restore, struct error *err)
{
    for (size_t i = 0; i < resolved->disk_count; i++) {
        const struct resolved_disk *disk = &resolved->disks[i];
        if (!disk->is_included || !disk->is_writable) {
            continue;
        }
        if (restore.mode == VOLUMES_ROOT) {
            error_set(err, STATUS_FAILED_PRECONDITION,
                      "The state in snapshot \"%s\" can be restored only together with the volume of device \"%s\"",
                      restore.snapshot, disk->device);
            return error_hint(err, "restore the volumes too, or leave out the state");
        }
        if (disk->outcome != DISK_ROLLS_BACK) {
            error_set(
                err, STATUS_FAILED_PRECONDITION,
                "The state in snapshot \"%s\" needs storage volume \"%s\", which cannot be rolled back because %s",
                restore.snapshot, disk->name, disk->reason);
            return error_offer(err, OPTION_WITHOUT_STATE, "restore the snapshot {}");
        }
    }
    if (resolved->keeps_devices) {
        error_set(err, STATUS_FAILED_PRECONDITION, "The state in snapshot \"%s\" needs all devices of that time. %s",
                  restore.snapshot, resolved->kept);
        return error_offer(err, OPTION_WITHOUT_STATE, "restore the snapshot {}");
    }
    return STATUS_OK;
}

/* Unasked, a restore never gives the instance its earlier root with the later data of its own volume. */
static int check_complete(const struct resolved_snapshot *resolved, struct volumes_restore restore, struct error *err)
{
    bool has_volumes = false;
    for (size_t i = 0; i < resolved->disk_count; i++) {
        const struct resolved_disk *disk = &resolved->disks[i];
        const bool is_needed = disk->is_included && (restore.mode == VOLUMES_ALL || disk->outcome == DISK_CONTENT_LOST);
        has_volumes = has_volumes || disk->is_included;
        if (is_needed && disk->outcome != DISK_ROLLS_BACK) {
            error_set(err, STATUS_FAILED_PRECONDITION,
                      "Storage volume \"%s\" cannot be rolled back to \"%s\", because %s", disk->name, restore.snapshot,
                      disk->reason);
            return disk->outcome == DISK_CONTENT_LOST
                       ? hint_root_only("restore", "restore_disk_volumes_mode", OPTION_RESTORE_ROOT_ONLY, err)
                       : error_hint_shell(err, "without --disk-volumes, the restore leaves that volume as it is");
        }
    }
    for (size_t i = 0; i < resolved->disk_count && restore.mode == VOLUMES_ALL && !has_volumes; i++) {
        if (resolved->disks[i].would_be_included) {
            return error_set(err, STATUS_FAILED_PRECONDITION,
                             "Snapshot \"%s\" was taken without custom volumes: restore only its root disk",
                             restore.snapshot);
        }
    }
    return STATUS_OK;
}

/* Whether this is the first disk of a volume that stays attached, and that no disk rolls back. */
static bool is_first_unchanged(const struct resolved_snapshot *resolved, const struct resolved_disk *disk)
{
    if (disk->volume == NULL || disk->outcome == DISK_STAYS) {
        return false;
    }
    for (size_t i = 0; i < resolved->disk_count; i++) {
        const struct resolved_disk *other = &resolved->disks[i];
        if (other->volume != NULL && other->volume->id == disk->volume->id &&
            (other < disk || other->outcome == DISK_ROLLS_BACK)) {
            return false;
        }
    }
    return true;
}

int attached_volumes_find_restorable(struct sql *sql, const struct resolved_snapshot *resolved,
                                     struct volumes_restore restore, struct arena *arena,
                                     struct snapshot_companions *out, const char **unchanged, struct error *err)
{
    *out = (struct snapshot_companions){.owner = &volume_snapshot_owner, .find_sharers = find_sharers};
    *unchanged = NULL;
    if (restore.stateful && check_state_fits(resolved, restore, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (restore.mode == VOLUMES_ROOT) {
        return STATUS_OK;
    }
    if (check_complete(resolved, restore, err) != STATUS_OK) {
        return (int)err->code;
    }

    for (size_t i = 0; i < resolved->disk_count; i++) {
        const struct resolved_disk *disk = &resolved->disks[i];
        if (disk->outcome == DISK_ROLLS_BACK && add_companion(sql, disk->content, arena, out, err) != STATUS_OK) {
            return (int)err->code;
        }
        if (is_first_unchanged(resolved, disk)) {
            *unchanged = arena_printf(arena, "%s%s\"%s\" (%s)", *unchanged != NULL ? *unchanged : "",
                                      *unchanged != NULL ? ", " : "", disk->name, disk->reason);
        }
    }
    return STATUS_OK;
}

int attached_volumes_hold(const struct snapshot_companions *companions, struct job **out, struct error *err)
{
    AUTO(free_memory) const struct volume **volumes = xcalloc(companions->count + 1, sizeof(void *));
    for (size_t i = 0; i < companions->count; i++) {
        volumes[i] = companions->items[i].object.record;
    }
    return volumes_hold_attached(volumes, companions->count, JOB_VOLUME_RESTORE, out, err);
}
