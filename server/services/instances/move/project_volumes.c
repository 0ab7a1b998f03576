/* See project_volumes.h. */
#include "project_volumes.h"

#include "proto/core/hint.h"
#include "server/services/volumes/admission.h"
#include "server/services/volumes/bindings.h"
#include "server/services/volumes/devices.h"
#include "server/services/volumes/handlers.h"
#include "server/services/volumes/own.h"

typedef Covey__Internal__V1__VolumeTask VolumeTask;

bool project_volumes_differ(struct sql *sql, const struct instance *now, const struct instance *there)
{
    return now->project_id != there->project_id &&
           volumes_project(sql, now->project_id) != volumes_project(sql, there->project_id);
}

int project_volumes_list(struct sql *sql, const struct instance *now, const struct instance *there, struct arena *arena,
                         struct volume **out, size_t *count, struct error *err)
{
    *out = NULL;
    *count = 0;
    if (!project_volumes_differ(sql, now, there)) {
        return STATUS_OK;
    }
    return volumes_that_move(sql, now->project_id, now->id, now->member, &there->expanded, there->project_id, arena,
                             out, count, err);
}

int project_volumes_keep_disks(struct sql *sql, const struct instance *now, struct instance *there, struct arena *arena,
                               struct error *err)
{
    struct other_volume *others = NULL;
    size_t count = 0;
    if (volumes_not_own(sql, now->project_id, now->id, now->member, &now->expanded, arena, &others, &count, err) !=
        STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < now->expanded.devices.count; i++) {
        const struct device_settings *disk = &now->expanded.devices.items[i];
        const int64_t volume = disk_volume(disk);
        bool follows = volume != DISK_UNBOUND && volume != DISK_GONE;
        for (size_t k = 0; k < count && follows; k++) {
            follows = others[k].volume->id != volume || volume_relation_follows(others[k].relation);
        }
        if (follows && devices_find(&there->own.devices, disk->name) == NULL &&
            disk_volume(devices_find(&there->expanded.devices, disk->name)) != volume) {
            *devices_add(&there->own.devices, disk->name, arena) = *disk;
        }
    }
    return STATUS_OK;
}

static VolumeTask place_of(struct sql *sql, const struct volume *volume, const struct instance *there)
{
    VolumeTask place = COVEY__INTERNAL__V1__VOLUME_TASK__INIT;
    place.name = (char *)volume->name;
    place.pool = volume->pool_id;
    place.project = volumes_project(sql, there->project_id);
    place.member = volume->remote ? volume->member : there->member;
    return place;
}

static int check_name(struct sql *sql, struct volume volume, const VolumeTask *place, const struct instance *there,
                      struct error *err)
{
    const char *taken = NULL;
    volume.project_id = place->project;
    if (volumes_taken(sql, &volume, 1, place->member, &taken, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (taken == NULL) {
        return STATUS_OK;
    }
    error_set(err, STATUS_FAILED_PRECONDITION,
              "The storage volume \"%s\" follows the instance, but project \"%s\" already has a volume of that name",
              taken, there->project);
    return error_hint(err, "rename one of the two volumes");
}

int project_volumes_admit(struct sql *sql, const struct instance *now, const struct instance *there, bool is_tenant,
                          struct arena *arena, struct error *err)
{
    const struct caller tenant = {.restricted = true};
    const struct volume_admission admission = {.project = there->project, .caller = is_tenant ? &tenant : NULL};
    struct volume *volumes = NULL;
    size_t count = 0;
    if (project_volumes_list(sql, now, there, arena, &volumes, &count, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < count; i++) {
        const VolumeTask place = place_of(sql, &volumes[i], there);
        if (check_name(sql, volumes[i], &place, there, err) != STATUS_OK) {
            return (int)err->code;
        }
        if (volume_place_admit(sql, &volumes[i], &place, admission, arena, err) != STATUS_OK) {
            return error_prefix(err, "Storage volume \"%s\"", volumes[i].name);
        }
    }
    return STATUS_OK;
}

int project_volumes_store(struct sql *sql, const struct instance *now, const struct instance *there,
                          struct arena *arena, struct error *err)
{
    struct volume *volumes = NULL;
    size_t count = 0;
    if (project_volumes_list(sql, now, there, arena, &volumes, &count, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < count; i++) {
        const VolumeTask place = place_of(sql, &volumes[i], there);
        if (volume_place_change(sql, &volumes[i], &place, arena, err) != STATUS_OK) {
            return error_prefix(err, "Storage volume \"%s\"", volumes[i].name);
        }
    }
    return STATUS_OK;
}
