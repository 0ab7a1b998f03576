/* See bindings.h. The map is in volume_map.c. */
#include "bindings.h"

#include "devices.h"
#include "namesakes.h"
#include "own.h"
#include "proto/core/cleanup.h"
#include "server/core/base/project.h"
#include "server/model/devices/volume_source.h"
#include "server/model/sql_values.h"
#include "server/model/storage/storage_keys.h"
#include "volumes.h"

#define FEATURE "features.storage.volumes"

/* ---- in memory ---- */

static bool names_volume(const struct device_settings *device, const char *pool, const char *name)
{
    const struct settings *options = &device->options;
    return name != NULL && volume_source_names(settings_get(options, "source"), name) &&
           str_eq(settings_get(options, "pool"), pool) && str_eq(settings_get(options, "type"), "disk");
}

int64_t disk_volume(const struct device_settings *device)
{
    const bool holds = device != NULL && names_volume(device, device->binding.pool, device->binding.name);
    return holds ? device->binding.volume : DISK_UNBOUND;
}

void disk_set_volume(struct device_settings *device, int64_t volume, struct arena *arena)
{
    const char *name = volume != DISK_UNBOUND ? volume_of_device(device, arena) : NULL;
    device->binding = (struct disk_binding){};
    if (name != NULL) {
        device->binding = (struct disk_binding){volume, settings_get(&device->options, "pool"), name};
    }
}

bool disk_attaches(const struct device_settings *device, struct volume_ref volume)
{
    const int64_t bound = disk_volume(device);
    return bound != DISK_UNBOUND && volume.id != 0 ? bound == volume.id
                                                   : names_volume(device, volume.pool, volume.name);
}

void disk_redirect(struct device_settings *device, struct volume_ref to, struct arena *arena)
{
    const char *subpath = volume_source_subpath(settings_get(&device->options, "source"));
    struct settings options = {};
    settings_overlay(&options, &device->options, arena);
    settings_set(&options, "pool", to.pool, arena);
    settings_set(&options, "source", arena_printf(arena, "%s%s", to.name, subpath), arena);
    device->options = options;
    disk_set_volume(device, to.id, arena);
}

int disk_follow_volume(struct sql *sql, struct device_settings *device, int64_t volume, struct arena *arena,
                       struct error *err)
{
    struct sql_stmt *row = sql_query(sql,
                                     "SELECT o.name, v.name FROM storage_volumes v"
                                     " JOIN storage_pools o ON o.id = v.storage_pool_id WHERE v.id = ?1",
                                     "i", volume);
    if (sql_next(row) && volume_of_device(device, arena) != NULL) {
        disk_redirect(device, (struct volume_ref){volume, sql_text(row, 0), sql_text(row, 1)}, arena);
    } else {
        disk_set_volume(device, DISK_GONE, arena);
    }
    return sql_done(row, err);
}

void disks_keep(struct device_set *devices, const struct device_set *before)
{
    for (size_t i = 0; i < devices->count; i++) {
        struct device_settings *device = &devices->items[i];
        const struct device_settings *former = devices_find(before, device->name);
        if (disk_volume(device) == DISK_UNBOUND && disk_volume(former) != DISK_UNBOUND) {
            device->binding = former->binding; /* it holds only if the names are the same */
        }
    }
}

/* Whether the disk means the volume of its name on whichever member the instance is. */
static int is_per_member(struct sql *sql, int64_t instance, const struct spec *expanded,
                         const struct device_settings *device, struct arena *arena, bool *out, struct error *err)
{
    const struct settings *config = &expanded->config;
    enum volume_relation relation = VOLUME_OWN;
    struct volume *volume = NULL;
    *out = false;
    if (volume_of_disk(sql, device, arena, &volume, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (volume == NULL) {
        *out = !str_empty(settings_get(config, VOLUMES_FOLLOW)) && !volume_flag(config, VOLUMES_FOLLOW) &&
               !volume_is_dependent(device);
        return STATUS_OK;
    }

    if (volume_relation_find(sql, volume, instance, expanded, arena, &relation, err) != STATUS_OK) {
        return (int)err->code;
    }
    *out = relation == VOLUME_SHARED || relation == VOLUME_PER_MEMBER;
    return STATUS_OK;
}

int disks_for_move(struct sql *sql, const struct disk_user *there, const struct spec *expanded,
                   const struct device_set *devices, struct arena *arena, struct device_set *out, struct error *err)
{
    struct device_set moved = {};
    for (size_t i = 0; i < devices->count; i++) {
        struct device_settings device = devices->items[i];
        bool per_member = false;
        int64_t holder = 0;
        if ((disk_volume(&device) != DISK_UNBOUND &&
             is_per_member(sql, there->id, expanded, &device, arena, &per_member, err) != STATUS_OK) ||
            (per_member &&
             namesake_find_holder(sql, there, &device, DISK_FROM_ELSEWHERE, arena, &holder, err) != STATUS_OK)) {
            return (int)err->code;
        }
        if (per_member && holder == 0) {
            device.binding = (struct disk_binding){};
        }
        moved.items = arena_grow(arena, moved.items, moved.count, sizeof *moved.items);
        moved.items[moved.count++] = device;
    }
    *out = moved;
    return STATUS_OK;
}

/* ---- loading ---- */

/* A member that waits for an upgrade reads instances from the tables of the preceding release. */
static bool lacks_table(struct sql *sql)
{
    int64_t count = 1;
    return sql_get_int(sql, &count, ERROR_IGNORED, "SELECT count(*) FROM sqlite_schema WHERE name = 'instances_disks'",
                       "") == STATUS_OK &&
           count == 0;
}

int disks_load(struct sql *sql, int64_t instance, struct device_set *own, struct device_set *expanded,
               struct arena *arena, struct error *err)
{
    if (!volumes_any_attached(expanded, arena)) {
        return STATUS_OK;
    }
    struct sql_stmt *rows = sql_query(sql,
                                      "SELECT b.device, v.id, o.name, v.name FROM instances_disks b"
                                      " LEFT JOIN storage_volumes v ON v.id = b.storage_volume_id"
                                      " LEFT JOIN storage_pools o ON o.id = v.storage_pool_id WHERE b.instance_id = ?1",
                                      "i", instance);
    while (sql_next(rows)) {
        struct device_settings *device = devices_find(expanded, sql_text(rows, 0));
        if (device != NULL && sql_null(rows, 1)) {
            disk_set_volume(device, DISK_GONE, arena);
        } else if (device != NULL && names_volume(device, sql_text(rows, 2), sql_text(rows, 3))) {
            disk_set_volume(device, sql_int(rows, 1), arena); /* otherwise, this write has just redirected the disk */
        }
    }
    struct error why = ERROR_INIT;
    if (sql_done(rows, &why) != STATUS_OK && !lacks_table(sql)) {
        *err = why;
        return (int)err->code;
    }
    disks_keep(own, expanded);
    return STATUS_OK;
}

int disks_load_settings(struct sql *sql, int64_t instance, struct spec *own, struct spec *expanded, struct arena *arena,
                        struct error *err)
{
    *own = *expanded = (struct spec){};
    struct sql_stmt *rows =
        sql_query(sql, "SELECT profile_id FROM instances_profiles WHERE instance_id = ?1 ORDER BY apply_order, id", "i",
                  instance);
    while (sql_next(rows)) {
        struct spec profile = {};
        if (spec_load(sql, "profile", sql_int(rows, 0), &profile, arena, err) != STATUS_OK) {
            sql_done(rows, ERROR_IGNORED);
            return (int)err->code;
        }
        spec_overlay(expanded, &profile, arena);
    }
    if (sql_done(rows, err) != STATUS_OK || spec_load(sql, "instance", instance, own, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    spec_overlay(expanded, own, arena);
    spec_finish_expansion(expanded);
    return disks_load(sql, instance, &own->devices, &expanded->devices, arena, err);
}

/* ---- storing ---- */

/* Sets *id to the volume that the disk's name means on the instance's member, or to DISK_GONE. */
static int resolve_name(struct sql *sql, int64_t instance, const struct device_settings *device, struct arena *arena,
                        int64_t *id, struct error *err)
{
    int64_t project = 0;
    if (sql_get_int(sql, &project, err, "SELECT project_id FROM instances WHERE id = ?1", "i", instance) != STATUS_OK) {
        return (int)err->code;
    }
    return sql_get_int(sql, id, err,
                       "SELECT coalesce(min(v.id), ?5) FROM instances i, storage_pools o JOIN storage_volumes v"
                       " ON v.storage_pool_id = o.id AND v.project_id = ?2 AND v.type = " SQL_VOLUME_CUSTOM
                       " AND v.name = ?4 AND v.name <> ''" /* for the index storage_volumes_name */
                       " WHERE i.id = ?1 AND o.name = ?3 AND (v.node_id = i.node_id OR o." POOL_REMOTE ")",
                       "iissi", instance, project_of_feature(sql, project, FEATURE),
                       settings_get(&device->options, "pool"), volume_of_device(device, arena), (int64_t)DISK_GONE);
}

static int store_disk(struct sql *sql, int64_t instance, const struct device_settings *device, struct arena *arena,
                      struct error *err)
{
    int64_t volume = disk_volume(device);
    if (volume == DISK_UNBOUND && resolve_name(sql, instance, device, arena, &volume, err) != STATUS_OK) {
        return (int)err->code;
    }
    return sql_exec(sql, err,
                    "INSERT INTO instances_disks (instance_id, device, storage_volume_id)"
                    " VALUES (?1, ?2, (SELECT id FROM storage_volumes WHERE id = ?3))"
                    " ON CONFLICT DO UPDATE SET storage_volume_id = excluded.storage_volume_id, shared_volume_id ="
                    " (SELECT former.id FROM storage_volumes former JOIN storage_volumes next USING (name)"
                    " JOIN instances_disks other ON other.storage_volume_id = former.id AND other.instance_id <> ?1"
                    " WHERE former.id = instances_disks.storage_volume_id AND next.id = ?3)"
                    " WHERE storage_volume_id IS NOT excluded.storage_volume_id",
                    "isi", instance, device->name, volume);
}

static int drop_other_rows(struct sql *sql, int64_t instance, const struct device_set *expanded, struct arena *arena,
                           struct error *err)
{
    struct device_set others = {};
    struct sql_stmt *rows = sql_query(sql, "SELECT device FROM instances_disks WHERE instance_id = ?1", "i", instance);
    while (sql_next(rows)) {
        const struct device_settings *device = devices_find(expanded, sql_text(rows, 0));
        if (device == NULL || volume_of_device(device, arena) == NULL) {
            devices_add(&others, sql_text(rows, 0), arena);
        }
    }
    if (sql_done(rows, err) != STATUS_OK) {
        return (int)err->code;
    }

    for (size_t i = 0; i < others.count; i++) {
        if (sql_exec(sql, err, "DELETE FROM instances_disks WHERE instance_id = ?1 AND device = ?2", "is", instance,
                     others.items[i].name) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

int disks_store(struct sql *sql, int64_t instance, const struct device_set *expanded, struct error *err)
{
    AUTO(arena_clear) struct arena arena;
    arena_init(&arena);
    for (size_t i = 0; i < expanded->count; i++) {
        if (volume_of_device(&expanded->items[i], &arena) != NULL &&
            store_disk(sql, instance, &expanded->items[i], &arena, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return drop_other_rows(sql, instance, expanded, &arena, err);
}

static int load_place(struct sql *sql, struct disk_user *user, struct error *err)
{
    struct sql_stmt *row = sql_query(sql, "SELECT project_id, node_id FROM instances WHERE id = ?1", "i", user->id);
    if (sql_next(row)) {
        user->project = sql_int(row, 0);
        user->member = (uint64_t)sql_int(row, 1);
    }
    return sql_done(row, err);
}

/* Where the new place has no namesake, the disk keeps its volume, so that one created later does not take its place. */
static int take_namesakes(struct sql *sql, int64_t instance, struct spec *expanded, struct arena *arena,
                          struct error *err)
{
    struct device_set moved = {};
    struct disk_user there = {.id = instance};
    if (load_place(sql, &there, err) != STATUS_OK ||
        disks_for_move(sql, &there, expanded, &expanded->devices, arena, &moved, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < moved.count; i++) {
        struct device_settings *device = &expanded->devices.items[i];
        int64_t namesake = DISK_GONE;
        if (disk_volume(&moved.items[i]) != disk_volume(device) &&
            resolve_name(sql, instance, device, arena, &namesake, err) != STATUS_OK) {
            return (int)err->code;
        }
        if (namesake != DISK_GONE) {
            disk_set_volume(device, namesake, arena);
        }
    }
    return STATUS_OK;
}

/* Spares most writes the loading of the instance. */
static int may_have_disks(struct sql *sql, int64_t instance, int64_t *out, struct error *err)
{
    return sql_get_int(sql, out, err,
                       "SELECT EXISTS (SELECT 1 FROM instances_disks WHERE instance_id = ?1)"
                       " OR EXISTS (SELECT 1 FROM instances_devices d CROSS JOIN instances_devices_config c"
                       " ON c.instance_device_id = d.id AND c.key = 'source' WHERE d.instance_id = ?1)"
                       " OR EXISTS (SELECT 1 FROM instances_profiles u CROSS JOIN profiles_devices d USING (profile_id)"
                       " CROSS JOIN profiles_devices_config c ON c.profile_device_id = d.id AND c.key = 'source'"
                       " WHERE u.instance_id = ?1)",
                       "i", instance);
}

int disks_bind(struct sql *sql, int64_t instance, bool has_moved, struct error *err)
{
    AUTO(arena_clear) struct arena arena;
    arena_init(&arena);
    struct spec own, expanded;
    int64_t may_have = 0;
    if (may_have_disks(sql, instance, &may_have, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (may_have == 0) {
        return STATUS_OK;
    }
    if (disks_load_settings(sql, instance, &own, &expanded, &arena, err) != STATUS_OK ||
        (has_moved && take_namesakes(sql, instance, &expanded, &arena, err) != STATUS_OK)) {
        return (int)err->code;
    }
    return disks_store(sql, instance, &expanded.devices, err);
}

/* An instance on an offline member needs the volume where it will fail over to. */
static int may_use(struct sql *sql, int64_t instance, const struct volume *volume, bool *out, struct error *err)
{
    struct sql_stmt *row = sql_query(sql,
                                     "SELECT i.project_id, ?2 OR n.id = ?3 OR NOT n.online FROM instances i"
                                     " JOIN nodes n ON n.id = i.node_id WHERE i.id = ?1",
                                     "ioi", instance, volume->remote, (int64_t)volume->member);
    *out = sql_next(row) && sql_int(row, 1) != 0 &&
           project_of_feature(sql, sql_int(row, 0), FEATURE) == volume->project_id;
    return sql_done(row, err);
}

static int bind_gone_disks(struct sql *sql, int64_t instance, const struct volume *volume, struct arena *arena,
                           struct error *err)
{
    struct spec own, expanded;
    bool may = false;
    if (disks_load_settings(sql, instance, &own, &expanded, arena, err) != STATUS_OK ||
        may_use(sql, instance, volume, &may, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < expanded.devices.count && may; i++) {
        struct device_settings *device = &expanded.devices.items[i];
        if (disk_volume(device) == DISK_GONE && names_volume(device, volume->pool, volume->name)) {
            disk_set_volume(device, volume->id, arena);
        }
    }
    return disks_store(sql, instance, &expanded.devices, err);
}

int disks_bind_restored(struct sql *sql, int64_t volume, struct error *err)
{
    AUTO(arena_clear) struct arena arena;
    arena_init(&arena);
    struct volume *restored = NULL;
    int64_t *instances = NULL;
    size_t count = 0;
    struct sql_stmt *rows =
        sql_query(sql, "SELECT DISTINCT instance_id FROM instances_disks WHERE storage_volume_id IS NULL", "");
    while (sql_next(rows)) {
        instances = arena_grow(&arena, instances, count, sizeof *instances);
        instances[count++] = sql_int(rows, 0);
    }
    if (sql_done(rows, err) != STATUS_OK ||
        (count > 0 && volume_load(sql, volume, &arena, &restored, err) != STATUS_OK)) {
        return (int)err->code;
    }

    for (size_t i = 0; i < count; i++) {
        if (bind_gone_disks(sql, instances[i], restored, &arena, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}
