/* See lost_copy.h. */
#include "lost_copy.h"

#include "give_up.h"
#include "replicas.h"
#include "server/core/base/quota.h"
#include "server/services/instances/admission/nics.h"
#include "server/services/instances/create/copy_source.h"
#include "server/services/instances/guest/guest_changes.h"
#include "server/services/instances/machines/saved_state.h"
#include "server/services/instances/move/source_places.h"
#include "server/services/instances/run/power.h"
#include "server/services/snapshots/references.h"
#include "server/services/volumes/bindings.h"
#include "server/services/volumes/devices.h"
#include "server/services/volumes/lineages.h"
#include "server/services/volumes/own.h"
#include <string.h>

enum { NAME_BYTES_MAX = 63 };

int instance_detach_missing(struct sql *sql, struct instance *instance, const struct device_set *devices,
                            uint64_t member, struct sentences *notes, struct arena *arena, struct error *err)
{
    struct spec inherited = {0};
    if (instance_expand(sql, instance->profile_ids, instance->profile_count, &(struct spec){0}, &inherited, arena,
                        err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < devices->count; i++) {
        const char *device = devices->items[i].name, *missing = NULL;
        if (volumes_lacking(sql, instance->project_id, member, &(struct device_set){&devices->items[i], 1}, arena,
                            &missing, err) != STATUS_OK) {
            return (int)err->code;
        }
        if (missing == NULL) {
            continue;
        }
        devices_remove(&instance->own.devices, device);
        if (devices_find(&inherited.devices, device) != NULL) {
            settings_set(&devices_add(&instance->own.devices, device, arena)->options, "type", "none", arena);
        }
        sentences_add(notes,
                      arena_printf(arena, "Volume %s is missing, so the instance loses its device %s", missing, device),
                      arena);
    }
    return STATUS_OK;
}

/* A volume that has left with another instance may come back, and the copy must not write to it then. An own volume in
 * a shared pool stays the instance's alone. */
static int detach_departed(struct sql *sql, const struct instance *now, const struct changed_volumes *volumes,
                           struct spec *own, struct arena *arena, struct error *err)
{
    struct spec expanded = {};
    struct followers kept = {};
    spec_overlay(&expanded, &now->expanded, arena);
    if (volumes_own(sql, now->project_id, now->id, now->member, &expanded, arena, &kept.volumes, &kept.count, err) !=
        STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < expanded.devices.count; i++) {
        const struct volume *volume = followers_attached_by(&kept, &expanded.devices.items[i]);
        if (volume != NULL && volume->remote) {
            disk_set_volume(&expanded.devices.items[i], DISK_GONE, arena);
        }
    }

    const struct device_set others =
        volumes_other_devices(&expanded.devices, volumes->followers.volumes, volumes->followers.count, arena);
    struct instance copy = *now;
    copy.own = *own;
    const int status = instance_detach_missing(sql, &copy, &others, now->member, &(struct sentences){0}, arena, err);
    *own = copy.own;
    return status;
}

int lost_copy_choose_name(struct sql *sql, const struct instance *now, unsigned first, struct arena *arena,
                          const char **out, struct error *err)
{
    static const char taken[] = "SELECT count(*) FROM instances WHERE project_id = ?1 AND name = ?2";
    int64_t count = 1;
    for (unsigned i = first; count > 0; i++) {
        const char *end = i == 1 ? "-lost" : arena_printf(arena, "-lost%u", i);
        const int room = NAME_BYTES_MAX - (int)strlen(end);
        *out = arena_printf(arena, "%.*s%s", room, now->name, end);
        if (sql_get_int(sql, &count, err, taken, "is", now->project_id, *out) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

int lost_copy_configure(struct sql *sql, const struct instance *now, const struct changed_volumes *volumes,
                        struct arena *arena, struct error *err)
{
    const int64_t left = volumes->left_instance;
    struct spec own = {0}, expanded = {0};
    const char *image = copy_source_settings(&now->own, &own, arena);
    change_volumes_attach_left(volumes, now, &own, arena);
    guest_renew_id(&own.config, arena);
    settings_set(&own.config, "volatile.base_image", image, arena);
    settings_set(&own.config, POWER_KEY, "STOPPED", arena);
    settings_set(&own.config, "boot.autostart", "false", arena);
    settings_set(&own.config, REPLICA_MEMBERS, "0", arena);
    settings_set(&own.config, QUOTA_LEFT, "true", arena);
    /* The schedule would replace the backups from before the failure, and would also apply to the attached volumes. */
    if (!str_empty(settings_get(&now->expanded.config, "backups.schedule"))) {
        settings_set(&own.config, "backups.schedule", "@never", arena);
    }
    if (!str_empty(settings_get(&now->expanded.config, "backups.rehearsal.schedule"))) { /* the copy has no backups */
        settings_set(&own.config, "backups.rehearsal.schedule", "@never", arena);
    }
    if (detach_departed(sql, now, volumes, &own, arena, err) != STATUS_OK ||
        instance_expand(sql, now->profile_ids, now->profile_count, &own, &expanded, arena, err) != STATUS_OK ||
        instance_fill_volatile(sql, &own, &expanded.devices, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (spec_store(sql, "instance", left, &own, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    return instance_nics_hook(sql, NIC_COPY, left, err);
}

/* The record of a stale run also makes the member link the volume by its new name. */
int lost_copy_insert_row(struct sql *sql, const struct instance *there, unsigned first, const char *description,
                         struct arena *arena, int64_t *id, const char **name, struct error *err)
{
    if (stale_run_record(sql, there, err) != STATUS_OK ||
        lost_copy_choose_name(sql, there, first, arena, name, err) != STATUS_OK ||
        sql_exec(sql, err,
                 "INSERT INTO instances (node_id, project_id, name, architecture, type, stateful, creation_date,"
                 " last_use_date, description, storage_pool_id, volume, volume_settings) SELECT ?5,"
                 " project_id, ?2, architecture, type, 0, creation_date, last_use_date, ?3,"
                 " nullif(?6, 0), ?4, volume_settings FROM instances WHERE id = ?1",
                 "isssii", there->id, *name, description,
                 !str_empty(there->volume) ? there->volume : instance_uuid(there), (int64_t)there->member,
                 there->pool_id) != STATUS_OK) {
        return (int)err->code;
    }
    *id = sql_last_id(sql);
    return sql_exec(sql, err,
                    "INSERT INTO instances_profiles (instance_id, profile_id, apply_order)"
                    " SELECT ?2, profile_id, apply_order FROM instances_profiles WHERE instance_id = ?1",
                    "ii", there->id, *id);
}

int lost_copy_insert(struct sql *sql, const struct instance *now, struct arena *arena, int64_t *id, const char **name,
                     struct error *err)
{
    const char *description =
        arena_printf(arena, "Data that failed member %s held for instance %s", now->member_name, now->name);
    if (lost_copy_insert_row(sql, now, 1, description, arena, id, name, err) != STATUS_OK ||
        lineage_inherit(sql, now->id, *id, err) != STATUS_OK ||
        source_places_record_lost(sql, now, *id, arena, err) != STATUS_OK ||
        sql_exec(sql, err, "UPDATE instances_snapshots SET instance_id = ?2 WHERE instance_id = ?1", "ii", now->id,
                 *id) != STATUS_OK) {
        return (int)err->code;
    }
    return sql_exec(sql, err, "UPDATE backups SET instance_id = ?2 WHERE instance_id = ?1", "ii", now->id, *id);
}

int replica_take_snapshot(struct sql *sql, const struct instance *instance, const struct replica *copy, int64_t owner,
                          int64_t *id, struct error *err)
{
    *id = 0;
    const int status =
        sql_exec(sql, err,
                 "INSERT INTO instances_snapshots (instance_id, name, volume, creation_date, expiry_date,"
                 " instance, volume_settings, bytes) SELECT ?1, name, ?3, creation_date, expiry_date, instance,"
                 " volume_settings, bytes FROM instances_snapshots WHERE id = ?2",
                 "iis", owner, copy->snapshot, copy->volume);
    if (status != STATUS_OK || sql_changes(sql) == 0) {
        return status;
    }
    *id = sql_last_id(sql);
    if (references_copy(sql, copy->snapshot, *id, err) != STATUS_OK ||
        saved_state_pass_snapshot(sql, instance, copy->snapshot, *id, err) != STATUS_OK ||
        sql_exec(sql, err, "UPDATE saved_states SET instance_id = ?2 WHERE snapshot_id = ?1", "ii", *id, owner) !=
            STATUS_OK) {
        return (int)err->code;
    }
    return sql_exec(sql, err, "DELETE FROM instances_replicas WHERE id = ?1", "i", copy->id);
}

int instance_assume_pool(struct sql *sql, struct instance *instance, int64_t pool, struct arena *arena,
                         const char **name, struct error *err)
{
    const struct device_settings *root = root_device(&instance->expanded.devices);
    AUTO(free_memory) char *found = NULL;
    struct settings options = {0};
    *name = NULL;
    if (root == NULL || pool == instance->pool_id) {
        return STATUS_OK;
    }
    if (sql_get_text(sql, &found, err, "SELECT name FROM storage_pools WHERE id = ?1", "i", pool) != STATUS_OK) {
        return (int)err->code;
    }
    *name = arena_strdup(arena, found);
    settings_overlay(&options, &root->options, arena);
    settings_set(&options, "pool", *name, arena);
    devices_add(&instance->own.devices, root->name, arena)->options = options;
    instance->pool_id = pool;
    return STATUS_OK;
}
