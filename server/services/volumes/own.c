/* See own.h. */
#include "own.h"

#include "bindings.h"
#include "devices.h"
#include "nfs.h"
#include "proto/core/hint.h"
#include "server/core/base/project.h"
#include "server/core/base/quota.h"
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

struct other_users {
    int64_t first; /* an instance, or 0 */
    bool any, several;
};

/* A promotion can take a local volume away from its other users. They must not keep it from returning to them. */
static int find_other_users(struct sql *sql, const struct volume *volume, int64_t instance, struct arena *arena,
                            struct other_users *out, struct error *err)
{
    struct volume_user *users = NULL;
    size_t count = 0;
    const int status = volume_users(sql, volume, arena, &users, &count, err);
    for (size_t i = 0; i < count; i++) {
        const struct volume_user *user = &users[i];
        const bool can_use = volume->remote || (!user->is_reserved && user->member == volume->member);
        if (user->server || (!user->profile && user->instance != instance && can_use)) {
            out->several |= out->any && user->instance != out->first;
            out->first = out->any ? out->first : user->instance;
            out->any = true;
        }
    }
    return status;
}

static enum volume_relation relation_to_sole_user(const struct volume *volume, const struct device_set *devices,
                                                  bool is_per_member)
{
    const struct volume_disks disks = examine_disks(volume, devices);
    if (volume_has_directory(volume)) {
        return VOLUME_EXISTING_DIRECTORY;
    }
    if (!volume->remote && !disks.any_dependent && is_per_member) {
        return VOLUME_PER_MEMBER;
    }
    return volume->iso || (!disks.any_writable && !disks.any_dependent) ? VOLUME_READ_ONLY : VOLUME_OWN;
}

int volume_relation_find(struct sql *sql, const struct volume *volume, int64_t instance, const struct spec *expanded,
                         struct arena *arena, enum volume_relation *out, struct error *err)
{
    struct other_users others = {};
    *out = VOLUME_SHARED;
    if (find_other_users(sql, volume, instance, arena, &others, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (!others.any) {
        *out = relation_to_sole_user(volume, &expanded->devices, keeps_volumes_per_member(&expanded->config));
    }
    return STATUS_OK;
}

int volume_holder_find(struct sql *sql, const struct volume *volume, int64_t ignored, struct arena *arena,
                       struct volume_holder *out, struct error *err)
{
    struct other_users others = {};
    struct spec own, expanded;
    *out = (struct volume_holder){};
    const int status = find_other_users(sql, volume, ignored, arena, &others, err);
    if (status != STATUS_OK || others.first == 0 || others.several) {
        return status;
    }
    if (disks_load_settings(sql, others.first, &own, &expanded, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    const bool is_per_member = relation_to_sole_user(volume, &expanded.devices,
                                                     keeps_volumes_per_member(&expanded.config)) == VOLUME_PER_MEMBER;
    /* The copy that a failover leaves behind must not keep its instance from returning to that member's volume. */
    const bool is_left = is_per_member && settings_get(&own.config, QUOTA_LEFT) != NULL;
    if (!is_left && relation_to_sole_user(volume, &expanded.devices, false) == VOLUME_OWN) {
        *out = (struct volume_holder){others.first, is_per_member};
    }
    return STATUS_OK;
}

const char *volume_relation_reason(enum volume_relation relation)
{
    static const char *const REASONS[] = {
        [VOLUME_SHARED] = "another instance attaches it too",
        [VOLUME_EXISTING_DIRECTORY] = "it is an existing directory of an NFS server",
        [VOLUME_PER_MEMBER] = (VOLUMES_FOLLOW " is false"),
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
    const int status = volumes_attached(sql, project, member, &expanded->devices, arena, &attached, count, err);
    if (status != STATUS_OK) {
        return status;
    }
    *out = arena_alloc(arena, (*count + 1) * sizeof **out);
    for (size_t i = 0; i < *count; i++) {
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
    return error_hint(err,
                      "rename one of the two volumes; with " VOLUMES_FOLLOW "=false, the instance uses the other one "
                      "there, unless that is another instance's");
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
