/* See lost_copy.h. */
#include "lost_copy.h"

#include "give_up.h"
#include "replicas.h"
#include "server/core/base/quota.h"
#include "server/services/instances/admission/nics.h"
#include "server/services/instances/create/copy_source.h"
#include "server/services/instances/guest/guest_changes.h"
#include "server/services/instances/run/power.h"
#include "server/services/volumes/bindings.h"
#include "server/services/volumes/devices.h"
#include "server/services/volumes/own.h"
#include <stdcountof.h>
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

int lost_copy_choose_name(struct sql *sql, const struct instance *now, struct arena *arena, const char **out,
                          struct error *err)
{
    static const char taken[] = "SELECT count(*) FROM instances WHERE project_id = ?1 AND name = ?2";
    int64_t count = 1;
    for (unsigned i = 1; count > 0; i++) {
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

int lost_copy_insert(struct sql *sql, const struct instance *now, struct arena *arena, int64_t *id, const char **name,
                     struct error *err)
{
    if (stale_run_record(sql, now, err) != STATUS_OK ||
        lost_copy_choose_name(sql, now, arena, name, err) != STATUS_OK) {
        return (int)err->code;
    }
    const char *description =
        arena_printf(arena, "Data that failed member %s held for instance %s", now->member_name, now->name);
    int status =
        sql_exec(sql, err,
                 "INSERT INTO instances (node_id, project_id, name, architecture, type, stateful, creation_date,"
                 " last_use_date, description, storage_pool_id, volume, volume_settings) SELECT node_id,"
                 " project_id, ?2, architecture, type, 0, creation_date, last_use_date, ?3,"
                 " storage_pool_id, ?4, volume_settings FROM instances WHERE id = ?1",
                 "isss", now->id, *name, description, !str_empty(now->volume) ? now->volume : instance_uuid(now));
    if (status != STATUS_OK) {
        return status;
    }
    *id = sql_last_id(sql);
    static const char *const moves[] = {
        "INSERT INTO instances_profiles (instance_id, profile_id, apply_order) SELECT ?2, profile_id, apply_order"
        " FROM instances_profiles WHERE instance_id = ?1",
        "UPDATE instances_snapshots SET instance_id = ?2 WHERE instance_id = ?1",
        "UPDATE backups SET instance_id = ?2 WHERE instance_id = ?1",
    };
    for (size_t i = 0; i < countof(moves) && status == STATUS_OK; i++) {
        status = sql_exec(sql, err, moves[i], "ii", now->id, *id);
    }
    return status;
}
