/* See own.h. */
#include "own.h"

#include "bindings.h"
#include "devices.h"
#include "nfs.h"
#include "proto/core/hint.h"
#include "server/core/base/project.h"
#include "volumes.h"

/* What the instance's disks of one volume have in common. */
struct volume_disks {
    bool any_dependent, any_writable;
};

static struct volume_disks examine_disks(const struct volume *volume, const struct device_set *devices)
{
    struct volume_disks disks = {};
    for (size_t i = 0; i < devices->count; i++) {
        const struct device_settings *device = &devices->items[i];
        if (disk_attaches(device, volume_ref_of(volume))) {
            disks.any_dependent |= volume_is_dependent(device);
            disks.any_writable |= !volume_flag(&device->options, "readonly");
        }
    }
    return disks;
}

static bool keeps_volumes_per_member(const struct settings *config)
{
    return !str_empty(settings_get(config, VOLUMES_FOLLOW)) && !volume_flag(config, VOLUMES_FOLLOW);
}

int volume_relation_find(struct sql *sql, const struct volume *volume, int64_t instance, const struct spec *expanded,
                         struct arena *arena, enum volume_relation *out, struct error *err)
{
    const struct volume_disks disks = examine_disks(volume, &expanded->devices);
    bool is_exclusive = false;
    *out = VOLUME_SHARED;
    if (volume_attached_only_by(sql, volume, instance, arena, &is_exclusive, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (!is_exclusive) {
        return STATUS_OK;
    }

    if (volume_has_directory(volume)) {
        *out = VOLUME_EXISTING_DIRECTORY;
    } else if (!volume->remote && !disks.any_dependent && keeps_volumes_per_member(&expanded->config)) {
        *out = VOLUME_PER_MEMBER;
    } else if (volume->iso || (!disks.any_writable && !disks.any_dependent)) {
        *out = VOLUME_READ_ONLY;
    } else {
        *out = VOLUME_OWN;
    }
    return STATUS_OK;
}

const char *volume_relation_reason(enum volume_relation relation)
{
    static const char *const REASONS[] = {
        [VOLUME_SHARED] = "another instance attaches it too",
        [VOLUME_EXISTING_DIRECTORY] = "it is an existing directory of an NFS server",
        [VOLUME_PER_MEMBER] = VOLUMES_FOLLOW " is false",
        [VOLUME_READ_ONLY] = "it is read-only",
        [VOLUME_OWN] = NULL,
    };
    return REASONS[relation];
}

bool volume_relation_follows(enum volume_relation relation)
{
    return relation == VOLUME_OWN || relation == VOLUME_READ_ONLY;
}

bool volumes_any_attached(const struct device_set *devices, struct arena *arena)
{
    for (size_t i = 0; i < devices->count; i++) {
        if (volume_of_device(&devices->items[i], arena) != NULL) {
            return true;
        }
    }
    return false;
}

/* Lists all attached volumes, each with its relation. */
static int list_relations(struct sql *sql, int64_t project, int64_t instance, uint64_t member,
                          const struct spec *expanded, struct arena *arena, struct other_volume **out, size_t *count,
                          struct error *err)
{
    struct volume *attached = NULL;
    *out = NULL;
    if (volumes_attached(sql, project, member, &expanded->devices, arena, &attached, count, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < *count; i++) {
        *out = arena_grow(arena, *out, i, sizeof **out);
        (*out)[i].volume = &attached[i];
        if (volume_relation_find(sql, &attached[i], instance, expanded, arena, &(*out)[i].relation, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

static int list_selected(struct sql *sql, int64_t project, int64_t instance, uint64_t member,
                         const struct spec *expanded, bool (*is_selected)(const struct other_volume *),
                         struct arena *arena, struct volume **out, size_t *count, struct error *err)
{
    struct other_volume *all = NULL;
    size_t total = 0;
    *out = NULL;
    *count = 0;
    if (list_relations(sql, project, instance, member, expanded, arena, &all, &total, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < total; i++) {
        if (is_selected(&all[i])) {
            *out = arena_grow(arena, *out, *count, sizeof **out);
            (*out)[(*count)++] = *all[i].volume;
        }
    }
    return STATUS_OK;
}

static bool is_own(const struct other_volume *attached)
{
    return attached->relation == VOLUME_OWN;
}

static bool follows_to_project(const struct other_volume *attached)
{
    return volume_relation_follows(attached->relation);
}

static bool follows_to_member(const struct other_volume *attached)
{
    return !attached->volume->remote && follows_to_project(attached);
}

int volumes_own(struct sql *sql, int64_t project, int64_t instance, uint64_t member, const struct spec *expanded,
                struct arena *arena, struct volume **out, size_t *count, struct error *err)
{
    return list_selected(sql, project, instance, member, expanded, is_own, arena, out, count, err);
}

int volumes_that_follow(struct sql *sql, int64_t project, int64_t instance, uint64_t member,
                        const struct spec *expanded, struct arena *arena, struct volume **out, size_t *count,
                        struct error *err)
{
    return list_selected(sql, project, instance, member, expanded, follows_to_member, arena, out, count, err);
}

int64_t volumes_project(struct sql *sql, int64_t project)
{
    return project_of_feature(sql, project, "features.storage.volumes");
}

int volumes_that_move(struct sql *sql, int64_t project, int64_t instance, uint64_t member, const struct spec *expanded,
                      int64_t destination, struct arena *arena, struct volume **out, size_t *count, struct error *err)
{
    const bool changes_project =
        destination != project && volumes_project(sql, destination) != volumes_project(sql, project);
    struct spec bound = {.config = expanded->config};
    for (size_t i = 0; i < expanded->devices.count; i++) {
        const struct device_settings *device = &expanded->devices.items[i];
        if (disk_volume(device) != DISK_UNBOUND) {
            *devices_add(&bound.devices, device->name, arena) = *device;
        }
    }
    return list_selected(sql, project, instance, member, &bound,
                         changes_project ? follows_to_project : follows_to_member, arena, out, count, err);
}

int volumes_refuse_namesake(const char *member, const char *name, struct error *err)
{
    error_set(
        err, STATUS_FAILED_PRECONDITION,
        "The storage volume \"%s\" follows the instance, but cluster member \"%s\" already has a volume of that name",
        name, member);
    return error_hint(err, "rename one of the two volumes, or set " VOLUMES_FOLLOW "=false to use the other one there");
}

int volumes_not_own(struct sql *sql, int64_t project, int64_t instance, uint64_t member, const struct spec *expanded,
                    struct arena *arena, struct other_volume **out, size_t *count, struct error *err)
{
    size_t total = 0;
    *count = 0;
    if (list_relations(sql, project, instance, member, expanded, arena, out, &total, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < total; i++) {
        if (!is_own(&(*out)[i])) {
            (*out)[(*count)++] = (*out)[i];
        }
    }
    return STATUS_OK;
}

const char *volumes_describe_others(const struct other_volume *others, size_t count, struct arena *arena)
{
    const char *text = NULL;
    for (size_t i = 0; i < count; i++) {
        text = arena_printf(arena, "%s%s\"%s\" (%s)", text != NULL ? text : "", text != NULL ? ", " : "",
                            others[i].volume->name, volume_relation_reason(others[i].relation));
    }
    return text;
}
