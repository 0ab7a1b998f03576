/* See devices.h. */
#include "devices.h"

#include "admission.h"
#include "bindings.h"
#include "namesakes.h"
#include "proto/core/hint.h"
#include "server/core/base/project.h"
#include "server/model/devices/volume_source.h"
#include "volumes.h"
#include <stdlib.h>
#include <string.h>

const char *volume_of_device(const struct device_settings *device, struct arena *arena)
{
    const struct settings *options = &device->options;
    const char *source = settings_get(options, "source");
    bool attaches = str_eq(settings_get(options, "type"), "disk") && settings_get(options, "pool") != NULL &&
                    source != NULL && !str_eq(settings_get(options, "path"), "/");
    return attaches ? arena_strndup(arena, source, strcspn(source, "/")) : NULL;
}

int volume_of_disk(struct sql *sql, const struct device_settings *device, struct arena *arena, struct volume **out,
                   struct error *err)
{
    struct error why = ERROR_INIT;
    *out = NULL;
    const int64_t id = disk_volume(device);
    const int status = id > 0 ? volume_load(sql, id, arena, out, &why) : STATUS_OK;
    if (status == STATUS_OK || status == STATUS_NOT_FOUND) {
        return STATUS_OK;
    }
    *err = why;
    return status;
}

static bool is_in_project(struct sql *sql, const struct volume *volume, int64_t project)
{
    return volume->project_id == project_of_feature(sql, project, "features.storage.volumes");
}

static int find_bound_volume(struct sql *sql, int64_t project, uint64_t member, const struct device_settings *device,
                             struct arena *arena, struct volume **out, struct error *err)
{
    if (volume_of_disk(sql, device, arena, out, err) != STATUS_OK) {
        return (int)err->code;
    }
    const struct volume *volume = *out;
    if (volume != NULL &&
        ((member != 0 && !volume->remote && volume->member != member) || !is_in_project(sql, volume, project))) {
        *out = NULL;
    }
    return STATUS_OK;
}

/* Member 0 means any member. *out is NULL if the volume does not exist there. */
static int find_device_volume(struct sql *sql, int64_t project, uint64_t member, const struct device_settings *device,
                              struct arena *arena, struct volume **out, struct error *err)
{
    char *name = NULL;
    size_t count = 0;
    *out = NULL;
    if (disk_volume(device) != DISK_UNBOUND) {
        return find_bound_volume(sql, project, member, device, arena, out, err);
    }
    int status = sql_get_text(sql, &name, err, "SELECT name FROM projects WHERE id = ?1", "i", project);
    if (status != STATUS_OK) {
        return status;
    }
    struct volume_filter filter = {.pool = settings_get(&device->options, "pool"),
                                   .project = arena_strdup(arena, name),
                                   .name = volume_of_device(device, arena),
                                   .member = member};
    free(name);
    status = volumes_load(sql, &filter, arena, out, &count, err);
    return status == STATUS_NOT_FOUND ? STATUS_OK : status; /* no such pool */
}

/* Returns NAME for a disk with the source custom/NAME, or NULL. */
static const char *after_type_prefix(const struct device_settings *device, struct arena *arena)
{
    const char *rest = str_eq(volume_of_device(device, arena), "custom")
                           ? volume_source_subpath(settings_get(&device->options, "source"))
                           : "";
    return *rest != '\0' && rest[1] != '\0' ? rest + 1 : NULL;
}

int volumes_resolve_sources(struct sql *sql, int64_t project, const struct device_set *stored,
                            struct device_set *devices, struct arena *arena, struct error *err)
{
    for (size_t i = 0; i < devices->count; i++) {
        struct device_settings *device = &devices->items[i], plain = {.name = device->name};
        const char *rest = after_type_prefix(device, arena);
        const struct device_settings *former = rest != NULL ? devices_find(stored, device->name) : NULL;
        struct volume *namesake = NULL, *volume = NULL;
        if (rest == NULL || (former != NULL && str_eq(after_type_prefix(former, arena), rest))) {
            continue;
        }
        settings_overlay(&plain.options, &device->options, arena);
        settings_set(&plain.options, "source", rest, arena);
        if (find_device_volume(sql, project, 0, device, arena, &namesake, err) != STATUS_OK ||
            find_device_volume(sql, project, 0, &plain, arena, &volume, err) != STATUS_OK) {
            return (int)err->code;
        }
        if (namesake == NULL && volume != NULL) {
            *device = plain;
        }
    }
    return STATUS_OK;
}

/* Every disk of a container has a path, so this also keeps block volumes away from containers. */
static int check_path(const struct device_settings *device, const struct volume *volume, struct error *err)
{
    if (volume->block == (settings_get(&device->options, "path") == NULL)) {
        return STATUS_OK;
    }
    if (!volume->block) {
        return error_invalid(
            err, "devices",
            "Invalid devices: Device validation failed for \"%s\": Custom filesystem volumes need a path",
            device->name);
    }
    return error_invalid(err, "devices",
                         "Invalid devices: Device validation failed for \"%s\": Custom %s volumes cannot be used on "
                         "containers, and have no path in virtual machines",
                         device->name, volume_content(volume));
}

static int check_subpath(const struct device_settings *device, const struct volume *volume, struct error *err)
{
    if (volume == NULL || *volume_source_subpath(settings_get(&device->options, "source")) == '\0') {
        return STATUS_OK;
    }
    if (volume->block) {
        return error_invalid(
            err, "devices",
            "Invalid devices: Device validation failed for \"%s\": A subpath needs a volume of content "
            "type filesystem",
            device->name);
    }
    return STATUS_OK;
}

/* A namesake may be there, so the error says what has become of a bound disk's volume. */
static int refuse_missing(struct sql *sql, int64_t project, uint64_t member, const struct device_settings *device,
                          struct arena *arena, struct error *err)
{
    const bool has_prefix = after_type_prefix(device, arena) != NULL;
    const char *name = has_prefix ? settings_get(&device->options, "source") : volume_of_device(device, arena);
    const char *whereabouts = "";
    struct volume *bound = NULL;
    if (volume_of_disk(sql, device, arena, &bound, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (bound != NULL && is_in_project(sql, bound, project)) {
        whereabouts = arena_printf(arena, ": the disk's volume is on member \"%s\"", bound->member_name);
    } else if (bound != NULL) {
        whereabouts = ": the disk's volume is in another project";
    } else if (disk_volume(device) == DISK_GONE) {
        whereabouts = ": the disk's volume was deleted";
    }

    const struct disk_user user = {.project = project, .member = member};
    int64_t holder = 0;
    if (*whereabouts != '\0' &&
        namesake_find_holder(sql, &user, device, DISK_FROM_FILE, arena, &holder, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (holder != 0) {
        whereabouts = arena_printf(arena, "%s, and the one of that name belongs to %s", whereabouts,
                                   namesake_describe_holder(sql, holder, project, arena));
    }

    error_invalid(err, "devices",
                  "Invalid devices: Device validation failed for \"%s\": Storage volume \"%.64s\" not found in pool "
                  "\"%.64s\"%s%s",
                  device->name, name, settings_get(&device->options, "pool"),
                  member != 0 ? " on the instance's cluster member" : "", whereabouts);
    err->cause = CAUSE_NO_VOLUME;
    return *whereabouts != '\0'
               ? error_hint(err, "to use another volume of that name, detach the disk and attach it again")
               : (int)err->code;
}

int volumes_check_devices(struct sql *sql, int64_t project, uint64_t member, const struct device_set *devices,
                          struct error *err)
{
    struct arena arena;
    int status = STATUS_OK;
    arena_init(&arena);
    for (size_t i = 0; i < devices->count && status == STATUS_OK; i++) {
        const struct device_settings *device = &devices->items[i];
        const char *name = volume_of_device(device, &arena);
        struct volume *volume = NULL;
        bool serves = false;
        status = name != NULL ? find_device_volume(sql, project, member, device, &arena, &volume, err) : STATUS_OK;
        if (status == STATUS_OK) {
            status = check_subpath(device, volume, err);
        }
        if (status == STATUS_OK && name != NULL && volume == NULL) {
            status = refuse_missing(sql, project, member, device, &arena, err);
        } else if (status == STATUS_OK && volume != NULL && member != 0 &&
                   (status = volume_serves(sql, volume->id, &serves, err)) == STATUS_OK && serves) {
            status =
                error_invalid(err, "devices",
                              "Invalid devices: Device validation failed for \"%s\": Storage volume \"%.64s\" is used"
                              " by LXD itself",
                              device->name, name);
        } else if (status == STATUS_OK && volume != NULL) {
            status = check_path(device, volume, err);
        }
    }
    arena_clear(&arena);
    return status;
}

/* Returns another device that attaches the same volume as `device` without a path, or NULL. */
static const struct device_settings *find_twin(const struct device_set *all, const struct device_settings *device,
                                               struct arena *arena)
{
    const char *name = volume_of_device(device, arena), *pool = settings_get(&device->options, "pool");
    if (name == NULL || settings_get(&device->options, "path") != NULL) {
        return NULL;
    }
    for (size_t i = 0; i < all->count; i++) {
        const struct device_settings *other = &all->items[i];
        if (!str_eq(other->name, device->name) && str_eq(settings_get(&other->options, "pool"), pool) &&
            str_eq(volume_of_device(other, arena), name)) {
            return other;
        }
    }
    return NULL;
}

int volumes_check_twins(struct sql *sql, int64_t project, uint64_t member, const struct device_set *changed,
                        const struct device_set *all, struct arena *arena, struct error *err)
{
    for (size_t i = 0; i < changed->count; i++) {
        const struct device_settings *device = &changed->items[i], *twin = find_twin(all, device, arena);
        struct volume *volume = NULL;
        if (twin != NULL && find_device_volume(sql, project, member, device, arena, &volume, err) != STATUS_OK) {
            return (int)err->code;
        }
        if (volume != NULL && volume->block && !volume->iso) {
            return error_invalid(err, "devices",
                                 "Invalid devices: Devices \"%s\" and \"%s\" have the same block volume", twin->name,
                                 device->name);
        }
    }
    return STATUS_OK;
}

int volumes_of_devices(struct sql *sql, int64_t project, uint64_t member, const struct device_set *devices,
                       struct arena *arena, Covey__Internal__V1__DeviceVolume ***out, size_t *count, struct error *err)
{
    int status = STATUS_OK;
    *out = NULL;
    *count = 0;
    for (size_t i = 0; i < devices->count && status == STATUS_OK; i++) {
        const struct device_settings *device = &devices->items[i];
        struct volume *volume = NULL;
        if (volume_of_device(device, arena) == NULL ||
            (status = find_device_volume(sql, project, member, device, arena, &volume, err)) != STATUS_OK ||
            volume == NULL) {
            continue;
        }
        bool serves = false;
        volume->member = volume->remote ? member : volume->member; /* it comes there before it is used (remote.h) */
        Covey__Internal__V1__DeviceVolume *one = arena_alloc(arena, sizeof *one);
        covey__internal__v1__device_volume__init(one);
        if (volume_serves(sql, volume->id, &serves, err) != STATUS_OK ||
            volume_spec(sql, volume, arena, &one->volume, err) != STATUS_OK) {
            return (int)err->code;
        }

        one->device = (char *)device->name;
        if (serves) {
            one->busy = arena_printf(arena, "Storage volume \"%s\" is used by LXD itself", volume->name);
        }

        *out = arena_grow(arena, *out, *count, sizeof(void *));
        (*out)[(*count)++] = one;
    }
    return status;
}

int volumes_lacking(struct sql *sql, int64_t project, uint64_t member, const struct device_set *devices,
                    struct arena *arena, const char **name, struct error *err)
{
    int status = STATUS_OK;
    *name = NULL;
    for (size_t i = 0; i < devices->count && status == STATUS_OK && *name == NULL; i++) {
        const char *wanted = volume_of_device(&devices->items[i], arena);
        struct volume *volume = NULL;
        if (wanted != NULL) {
            status = find_device_volume(sql, project, member, &devices->items[i], arena, &volume, err);
            *name = volume == NULL ? wanted : NULL;
        }
    }
    return status;
}

int volumes_device_users(struct sql *sql, int64_t project, uint64_t member, const struct device_settings *device,
                         struct arena *arena, struct volume_user **out, size_t *count, struct error *err)
{
    struct volume *volume = NULL;
    *count = 0;
    if (volume_of_device(device, arena) != NULL &&
        find_device_volume(sql, project, member, device, arena, &volume, err) != STATUS_OK) {
        return (int)err->code;
    }
    return volume != NULL ? volume_users(sql, volume, arena, out, count, err) : STATUS_OK;
}

int volume_attached_only_by(struct sql *sql, const struct volume *volume, int64_t instance, struct arena *arena,
                            bool *only, struct error *err)
{
    struct volume_user *users = NULL;
    size_t count = 0;
    const int status = volume_users(sql, volume, arena, &users, &count, err);
    *only = status == STATUS_OK;
    for (size_t i = 0; i < count; i++) {
        const bool is_absent =
            !volume->remote && users[i].instance != 0 && (users[i].is_reserved || users[i].member != volume->member);
        *only = *only && (users[i].profile || users[i].instance == instance || is_absent);
    }
    return status;
}

bool volumes_contain(const struct volume *volumes, size_t count, int64_t id)
{
    for (size_t i = 0; i < count; i++) {
        if (volumes[i].id == id) {
            return true;
        }
    }
    return false;
}

int volumes_attached(struct sql *sql, int64_t project, uint64_t member, const struct device_set *devices,
                     struct arena *arena, struct volume **out, size_t *count, struct error *err)
{
    *out = NULL;
    *count = 0;
    for (size_t i = 0; i < devices->count; i++) {
        struct volume *volume = NULL;
        if (volume_of_device(&devices->items[i], arena) != NULL &&
            find_device_volume(sql, project, member, &devices->items[i], arena, &volume, err) != STATUS_OK) {
            return (int)err->code;
        }
        if (volume != NULL && !volumes_contain(*out, *count, volume->id)) {
            *out = arena_grow(arena, *out, *count, sizeof **out);
            (*out)[(*count)++] = *volume;
        }
    }
    *err = (struct error)ERROR_INIT; /* a device may name a pool that does not exist */
    return STATUS_OK;
}

bool volume_is_dependent(const struct device_settings *device)
{
    return device != NULL && volume_flag(&device->options, "dependent");
}

bool volume_is_detached(const struct device_settings *device)
{
    return !str_empty(settings_get(&device->options, "attached")) && !volume_flag(&device->options, "attached");
}

bool volumes_any_dependent(const struct device_set *devices)
{
    for (size_t i = 0; i < devices->count; i++) {
        if (volume_is_dependent(&devices->items[i])) {
            return true;
        }
    }
    return false;
}

int volumes_add_shared(struct sql *sql, int64_t project, int64_t instance, uint64_t member,
                       const struct device_set *devices, struct arena *arena, struct volume **list, size_t *count,
                       struct error *err)
{
    for (size_t i = 0; i < devices->count; i++) {
        struct volume *volume = NULL;
        bool only = false;
        if (volume_of_device(&devices->items[i], arena) != NULL && !volume_is_detached(&devices->items[i]) &&
            find_device_volume(sql, project, member, &devices->items[i], arena, &volume, err) != STATUS_OK) {
            return (int)err->code;
        }
        if (volume == NULL || !volume->remote || volume->concurrent || volumes_contain(*list, *count, volume->id)) {
            continue;
        }
        if (volume_attached_only_by(sql, volume, instance, arena, &only, err) != STATUS_OK) {
            return (int)err->code;
        }
        if (!only) {
            return error_set(err, STATUS_FAILED_PRECONDITION,
                             "Storage volume \"%s\" cannot move live, because another instance attaches it too",
                             volume->name);
        }
        *list = arena_grow(arena, *list, *count, sizeof **list);
        (*list)[(*count)++] = *volume;
    }
    return STATUS_OK;
}

struct device_set volumes_other_devices(const struct device_set *devices, const struct volume *volumes, size_t count,
                                        struct arena *arena)
{
    if (count == 0) {
        return *devices;
    }
    struct device_set others = {.items = arena_alloc(arena, (devices->count + 1) * sizeof *devices->items)};
    for (size_t i = 0; i < devices->count; i++) {
        const struct device_settings *device = &devices->items[i];
        bool attaches = false;
        for (size_t k = 0; k < count && !attaches; k++) {
            attaches = disk_attaches(device, volume_ref_of(&volumes[k]));
        }
        if (!attaches) {
            others.items[others.count++] = *device;
        }
    }
    return others;
}

int volumes_taken(struct sql *sql, const struct volume *volumes, size_t count, uint64_t member, const char **name,
                  struct error *err)
{
    *name = NULL;
    for (size_t i = 0; i < count && *name == NULL; i++) {
        struct error why = ERROR_INIT;
        struct volume there = volumes[i];
        there.member = member;
        const int status = volume_name_free(sql, &there, &why);
        if (status == STATUS_ALREADY_EXISTS) {
            *name = there.name;
        } else if (status != STATUS_OK) {
            *err = why;
            return status;
        }
    }
    return STATUS_OK;
}

int volumes_find_sharers(struct sql *sql, int64_t project, int64_t instance, const struct device_set *devices,
                         struct arena *arena, struct volume_sharer **out, size_t *count, struct error *err)
{
    *out = NULL;
    *count = 0;
    for (size_t i = 0; i < devices->count; i++) {
        const char *name = volume_of_device(&devices->items[i], arena);
        struct volume *volume = NULL;
        struct volume_user *users = NULL;
        size_t user_count = 0;
        int status =
            name != NULL ? find_device_volume(sql, project, 0, &devices->items[i], arena, &volume, err) : STATUS_OK;
        if (status == STATUS_OK && volume != NULL && volume->remote && !volume->concurrent) {
            status = volume_users(sql, volume, arena, &users, &user_count, err);
        }
        if (status != STATUS_OK) {
            return status;
        }
        for (size_t k = 0; k < user_count; k++) {
            if (users[k].instance != 0 && users[k].instance != instance) {
                *out = arena_grow(arena, *out, *count, sizeof **out);
                (*out)[(*count)++] = (struct volume_sharer){name, users[k].instance};
            }
        }
    }
    return STATUS_OK;
}
