/* See followers.h. */
#include "followers.h"

#include "server/services/volumes/bindings.h"
#include "server/services/volumes/devices.h"
#include "server/services/volumes/namesakes.h"
#include "server/services/volumes/own.h"
#include "server/services/volumes/reserved.h"

int followers_load(struct sql *sql, const struct instance *instance, struct arena *arena, struct followers *out,
                   struct error *err)
{
    *out = (struct followers){0};
    if (volumes_that_follow(sql, instance->project_id, instance->id, instance->member, &instance->expanded, arena,
                            &out->volumes, &out->count, err) != STATUS_OK) {
        return (int)err->code;
    }
    return reserved_volumes_add_replicated(sql, instance->id, arena, &out->volumes, &out->count, err);
}

const struct volume *followers_attached_by(const struct followers *followers, const struct device_settings *device)
{
    for (size_t i = 0; i < followers->count; i++) {
        const struct volume *volume = &followers->volumes[i];
        if (disk_attaches(device, volume_ref_of(volume))) {
            return volume;
        }
    }
    return NULL;
}

const struct volume *followers_missing(const struct followers *followers, const struct replica_parts *parts,
                                       uint64_t member)
{
    for (size_t i = 0; i < followers->count; i++) {
        if (replica_parts_find(parts, member, followers->volumes[i].id, 0) == NULL) {
            return &followers->volumes[i];
        }
    }
    return NULL;
}

int followers_devices_on(struct sql *sql, const struct instance *instance, const struct followers *followers,
                         uint64_t member, struct arena *arena, struct device_set *out, struct error *err)
{
    const struct disk_user there = {instance->id, instance->project_id, member};
    const struct device_set others =
        volumes_other_devices(&instance->expanded.devices, followers->volumes, followers->count, arena);
    return disks_for_move(sql, &there, &instance->expanded, &others, arena, out, err);
}

int followers_placement_load(struct sql *sql, const struct instance *instance, const struct followers *followers,
                             struct placement_query *query, struct arena *arena, struct error *err)
{
    const struct device_set others =
        volumes_other_devices(&instance->expanded.devices, followers->volumes, followers->count, arena);
    query->all_devices = &instance->expanded.devices;
    query->devices = arena_memdup(arena, &others, sizeof others);
    if (placement_load(sql, query, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < query->count; i++) {
        struct placement_member *member = &query->members[i];
        struct device_set there = {};
        if (followers_devices_on(sql, instance, followers, member->id, arena, &there, err) != STATUS_OK ||
            volumes_lacking(sql, query->project, member->id, &there, arena, &member->lacks, err) != STATUS_OK ||
            volumes_taken(sql, followers->volumes, followers->count, member->id, &member->volume_taken, err) !=
                STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}
