/* See own.h. */
#include "own.h"

#include "bindings.h"
#include "devices.h"
#include "nfs.h"
#include "proto/core/hint.h"
#include "server/core/base/project.h"
#include "server/core/base/quota.h"
#include "server/model/sql_values.h"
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

/* A promotion can take a local volume away from its other users. They must not keep it from returning to them. */
static int find_sharing(struct sql *sql, const struct volume *volume, int64_t instance, struct arena *arena,
                        bool *is_shared, struct error *err)
{
    struct volume_user *users = NULL;
    size_t count = 0;
    const int status = volume_users(sql, volume, arena, &users, &count, err);
    for (size_t i = 0; i < count; i++) {
        const struct volume_user *user = &users[i];
        const bool can_use = volume->remote || (!user->is_reserved && user->member == volume->member);
        *is_shared |= user->server || (!user->profile && user->instance != instance && can_use);
    }
    return status;
}

int volume_relation_find(struct sql *sql, const struct volume *volume, int64_t instance, const struct spec *expanded,
                         struct arena *arena, enum volume_relation *out, struct error *err)
{
    const struct volume_disks disks = examine_disks(volume, &expanded->devices);
    bool is_shared = false;
    *out = VOLUME_SHARED;
    if (find_sharing(sql, volume, instance, arena, &is_shared, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (is_shared) {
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

static int is_own_volume_of(struct sql *sql, int64_t id, int64_t user, struct arena *arena, bool *out,
                            struct error *err)
{
    struct spec own, expanded;
    struct volume *volume = NULL;
    enum volume_relation relation = VOLUME_SHARED;
    if (disks_load_settings(sql, user, &own, &expanded, arena, err) != STATUS_OK ||
        volume_load(sql, id, arena, &volume, err) != STATUS_OK ||
        volume_relation_find(sql, volume, user, &expanded, arena, &relation, err) != STATUS_OK) {
        return (int)err->code;
    }
    *out = relation == VOLUME_OWN;
    return STATUS_OK;
}

int volumes_check_uncovered(struct sql *sql, int64_t project, int64_t instance, uint64_t member,
                            const struct device_settings *disk, struct arena *arena, struct error *err)
{
    const struct device_set one = {(struct device_settings *)disk, 1};
    struct volume *volume = NULL;
    size_t count = 0;
    int64_t user = 0;
    bool is_owned = false;
    if (volumes_attached(sql, project, member, &one, arena, &volume, &count, err) != STATUS_OK ||
        (count > 0 && sql_get_int(sql, &user, err,
                                  "SELECT coalesce(min(instance_id), 0) FROM instances_disks"
                                  " WHERE storage_volume_id = ?1 AND instance_id <> ?2",
                                  "ii", volume->id, instance) != STATUS_OK) ||
        (user != 0 && is_own_volume_of(sql, volume->id, user, arena, &is_owned, err) != STATUS_OK)) {
        return (int)err->code;
    }
    if (!is_owned) {
        return STATUS_OK;
    }
    error_invalid(
        err, "devices",
        "Without its own device \"%s\", the instance would get the profile's disk of that name, whose storage "
        "volume \"%s\" belongs to another instance",
        disk->name, volume->name);
    return error_hint(err, "replace the device by one of the type none, or set its source to that volume to share it");
}

int volume_namesakes_are_free(struct sql *sql, const struct volume *volume, const struct spec *expanded,
                              int64_t destination, struct arena *arena, bool *out, struct error *err)
{
    /* Instances that share a volume fail over one by one, and the first must not keep the others from its namesake. */
    static const char sole_users[] =
        "SELECT v.id, min(b.instance_id) FROM storage_volumes v JOIN instances_disks b ON b.storage_volume_id = v.id"
        " WHERE v.storage_pool_id = ?1 AND v.project_id = ?2 AND v.type = " SQL_VOLUME_CUSTOM
        " AND v.name = ?3 AND v.name <> '' AND v.id <> ?4 AND v.term = 0"
        " AND NOT EXISTS (SELECT 1 FROM instances_config origin, instances_disks sharer"
        " JOIN instances_config lost ON lost.instance_id = sharer.instance_id AND lost.key = '" QUOTA_LEFT "'"
        " WHERE origin.instance_id = b.instance_id AND origin.key = 'volatile.evacuate.origin' AND origin.value = ?5"
        " AND sharer.storage_volume_id = ?4)"
        " GROUP BY v.id HAVING count(DISTINCT b.instance_id) = 1";
    bool is_owned = false;
    *out = true;
    if (keeps_volumes_per_member(&expanded->config)) {
        return STATUS_OK;
    }
    struct sql_stmt *row = sql_query(sql, sole_users, "iisis", volume->pool_id, destination, volume->name, volume->id,
                                     volume->member_name);
    while (!is_owned && sql_next(row)) {
        if (is_own_volume_of(sql, sql_int(row, 0), sql_int(row, 1), arena, &is_owned, err) != STATUS_OK) {
            sql_done(row, ERROR_IGNORED);
            return (int)err->code;
        }
    }
    *out = !is_owned;
    return sql_done(row, err);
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
