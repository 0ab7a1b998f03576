/* See carried_arrival.h. */
#include "carried_arrival.h"

#include "server/core/operations/warn.h"
#include "server/services/instances/read/snapshots.h"
#include "server/services/volumes/devices.h"
#include "server/services/volumes/import.h"

/* ---- carried volumes ---- */

struct device_set carried_arrival_disks(const struct carried_volume *volume, const struct device_set *own,
                                        struct arena *arena)
{
    struct device_set disks = {0};
    for (size_t i = 0; i < volume->disks.count; i++) {
        const struct device_settings *disk = devices_find(own, volume->disks.items[i].name);
        disk = disk != NULL ? disk : &volume->disks.items[i];
        if (str_eq(volume_of_device(disk, arena), volume->former.name)) {
            settings_overlay(&devices_add(&disks, disk->name, arena)->options, &disk->options, arena);
        }
    }
    return disks;
}

static int choose_pool(struct sql *sql, const struct carried_volume *volume, const struct device_set *disks,
                       const char *root_pool, const char **pool, struct error *err)
{
    int64_t count = 0;
    for (size_t i = 0; i < disks->count; i++) {
        *pool = settings_get(&disks->items[i].options, "pool");
        if (!str_eq(*pool, volume->former.pool)) {
            return STATUS_OK;
        }
    }
    if (sql_get_int(sql, &count, err, "SELECT count(*) FROM storage_pools WHERE name = ?1", "s", volume->former.pool) !=
        STATUS_OK) {
        return (int)err->code;
    }
    *pool = root_pool != NULL && (volume->is_beside_root || count == 0) ? root_pool : volume->former.pool;
    return STATUS_OK;
}

int carried_arrival_add(struct sql *sql, struct new_volumes *set, const struct carried_volume *volume,
                        const struct device_set *disks, const char *root_pool, struct device_set *own,
                        struct error *err)
{
    struct new_volume *added = NULL;
    const char *pool = NULL;
    covey_assert(disks->count > 0);
    if (choose_pool(sql, volume, disks, root_pool, &pool, err) != STATUS_OK ||
        new_volumes_add(sql, set, &volume->former, pool, &added, err) != STATUS_OK ||
        new_volumes_choose_name(sql, set, added, disks->items[0].name, true, err) != STATUS_OK) {
        return (int)err->code;
    }
    added->snapshots = volume->snapshots;
    added->snapshot_count = volume->snapshot_count;
    for (size_t i = 0; i < disks->count; i++) {
        new_volume_attach(added, &disks->items[i], own, set->arena);
    }
    return STATUS_OK;
}

int carried_arrival_begin(struct sql *sql, const struct new_volumes *set, struct new_volume *added,
                          const struct carried_volume *volume, const struct transfer *root, struct error *err)
{
    struct transfer *transfer = &added->task.transfer;
    struct volume_import import = {.place = {added->pool, set->project, added->request.name, root->member},
                                   .config = volume->former.config,
                                   .content = volume_content(&volume->former),
                                   .snapshot_count = volume->snapshot_count};
    struct volume next;
    import.snapshots = arena_alloc(set->arena, (volume->snapshot_count + 1) * sizeof *import.snapshots);
    for (size_t i = 0; i < volume->snapshot_count; i++) {
        import.snapshots[i] = volume->snapshots[i];
    }
    if (new_volume_begin(sql, set, added, root, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (added->task.refreshed != NULL) { /* it keeps its settings */
        import.config = added->task.refreshed->config;
    }
    if (volume_import_compose(sql, &import, set->arena, &next, err) != STATUS_OK) {
        return (int)err->code;
    }
    transfer->identity = volume->identity;
    return volume_import_plan(sql, &import, &next, transfer, err);
}

Covey__V1__InstanceSnapshot *carried_arrival_map(const struct new_volumes *set, Covey__V1__InstanceSnapshot *was)
{
    struct arena *arena = set->arena;
    struct volume_map map = {0};
    struct device_set own = {0};
    if (set->count == 0) {
        return was;
    }
    for (size_t i = 0; i < set->count; i++) {
        const struct new_volume *volume = set->items[i];
        volume_map_add(&map, volume_ref_of(&volume->former), (struct volume_ref){0, volume->pool, volume->request.name},
                       arena);
    }
    devices_from_map(&own, was->devices, was->n_devices, arena);
    struct device_set expanded = snapshot_devices(was, arena);
    volume_map_apply_expanded(&map, &own, &expanded, arena);
    Covey__V1__InstanceSnapshot *out = arena_alloc(arena, sizeof *out);
    *out = *was;
    out->devices =
        devices_to_map(&own, &covey__v1__instance_snapshot__devices_entry__descriptor, &out->n_devices, arena);
    if (was->n_expanded_devices > 0) { /* a migration has none */
        out->expanded_devices =
            devices_to_map(&expanded, &covey__v1__instance_snapshot__expanded_devices_entry__descriptor,
                           &out->n_expanded_devices, arena);
    }
    return out;
}

void carried_arrival_report(struct op *op, const struct new_volumes *set)
{
    json_auto_t *notes = json_array();
    for (size_t i = 0; i < set->count; i++) {
        const struct new_volume *volume = set->items[i];
        if (!str_eq(volume->pool, volume->former.pool) || !str_eq(volume->request.name, volume->former.name)) {
            json_array_append_new(notes, json_sprintf("Storage volume %s/%s is now %s/%s", volume->former.pool,
                                                      volume->former.name, volume->pool, volume->request.name));
        }
    }
    if (json_array_size(notes) > 0) {
        op_set_metadata(op, "notes", json_incref(notes));
    }
}

/* ---- existing volumes ---- */

void carried_arrival_report_namesakes(struct op *op, const struct device_set *disks, const char *subject)
{
    for (const struct device_settings *disk = disks->items; disk < disks->items + disks->count; disk++) {
        const char *name = volume_of_device(disk, op_arena(op));
        if (name != NULL) {
            op_warn(op, "%s lacks the data of disk \"%s\", which attaches the existing volume %s/%s as it is now.",
                    subject, disk->name, settings_get(&disk->options, "pool"), name);
        }
    }
}
