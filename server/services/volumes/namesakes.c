/* See namesakes.h. */
#include "namesakes.h"

#include "bindings.h"
#include "devices.h"
#include "own.h"
#include "proto/core/hint.h"
#include "proto/rpc/refusal.h"
#include "server/model/advice.h"
#include "server/model/sql_values.h"
#include "volumes.h"

struct lookup {
    const struct disk_user *user;
    const struct device_settings *disk;
    struct arena *arena;
    const struct volume *volume; /* that has the disk's name */
    struct volume_holder holder;
};

/* ---- relations between the two instances ---- */

static bool will_use_profile(const struct disk_user *user, int64_t profile, bool uses_now)
{
    if (user->profiles == NULL) {
        return uses_now;
    }
    bool uses = false;
    for (size_t i = 0; i < user->profile_count; i++) {
        uses |= user->profiles[i] == profile;
    }
    return uses;
}

/* The holder may override the disk, as long as the profile's names the volume. */
static int find_common_profile(struct sql *sql, const struct lookup *in, bool *found, struct error *err)
{
    struct sql_stmt *rows = sql_query(sql,
                                      "SELECT profile_id, profile_id IN (SELECT profile_id FROM instances_profiles"
                                      " WHERE instance_id = ?2) FROM instances_profiles WHERE instance_id = ?1",
                                      "ii", in->holder.id, in->user->id);
    *found = false;
    while (!*found && sql_next(rows)) {
        struct spec profile = {};
        if (will_use_profile(in->user, sql_int(rows, 0), sql_int(rows, 1) != 0) &&
            spec_load(sql, "profile", sql_int(rows, 0), &profile, in->arena, err) != STATUS_OK) {
            sql_done(rows, ERROR_IGNORED);
            return (int)err->code;
        }
        const struct device_settings *disk = devices_find(&profile.devices, in->disk->name);
        *found = disk != NULL && disk_attaches(disk, volume_ref_of(in->volume));
    }
    return sql_done(rows, err);
}

static int is_name_unique(struct sql *sql, const struct volume *volume, bool *is_unique, struct error *err)
{
    int64_t others = 0;
    const int status = sql_get_int(sql, &others, err,
                                   "SELECT count(*) FROM storage_volumes WHERE storage_pool_id = ?1 AND project_id = ?2"
                                   " AND type = " SQL_VOLUME_CUSTOM " AND name = ?3 AND name <> '' AND id <> ?4",
                                   "iisi", volume->pool_id, volume->project_id, volume->name, volume->id);
    *is_unique = others == 0;
    return status;
}

/* Instances that share a volume move one by one, and the first must not keep the others from its namesake. */
static int has_gone_ahead(struct sql *sql, const struct lookup *in, bool *has, struct error *err)
{
    int64_t count = 0;
    const int status = sql_get_int(sql, &count, err,
                                   "SELECT count(*) FROM instances_disks WHERE instance_id = ?1"
                                   " AND storage_volume_id = ?2 AND shared_volume_id = ?3",
                                   "iii", in->holder.id, in->volume->id, disk_volume(in->disk));
    *has = in->user->id != 0 && count > 0;
    return status;
}

static int find_relation(struct sql *sql, const struct lookup *in, enum disk_origin origin, bool *is_related,
                         struct error *err)
{
    *is_related = false;
    if (origin == DISK_WITHOUT_MEMBER) {
        return is_name_unique(sql, in->volume, is_related, err);
    }
    if (origin != DISK_FROM_PROFILE && origin != DISK_FROM_ELSEWHERE) {
        return STATUS_OK;
    }
    const int status = origin == DISK_FROM_PROFILE ? is_name_unique(sql, in->volume, is_related, err)
                                                   : has_gone_ahead(sql, in, is_related, err);
    if (status != STATUS_OK || *is_related || (origin == DISK_FROM_ELSEWHERE && !in->holder.is_per_member)) {
        return status;
    }
    return find_common_profile(sql, in, is_related, err);
}

/* ---- the rule ---- */

static int look_up(struct sql *sql, struct lookup *in, struct error *err)
{
    struct device_settings by_name = {.name = in->disk->name, .options = in->disk->options};
    struct volume *volume = NULL;
    size_t count = 0;
    if (volumes_attached(sql, in->user->project, in->user->member, &(struct device_set){&by_name, 1}, in->arena,
                         &volume, &count, err) != STATUS_OK) {
        return (int)err->code;
    }
    in->volume = volume;
    return count > 0 ? volume_holder_find(sql, volume, in->user->id, in->arena, &in->holder, err) : STATUS_OK;
}

int namesake_find_holder(struct sql *sql, const struct disk_user *user, const struct device_settings *disk,
                         enum disk_origin origin, struct arena *arena, int64_t *holder, struct error *err)
{
    struct lookup in = {user, disk, arena};
    bool is_related = false;
    *holder = 0;
    if (look_up(sql, &in, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (in.holder.id == 0 || in.volume->id == disk_volume(disk) || (user->member == 0 && !in.volume->remote)) {
        return STATUS_OK;
    }
    if (find_relation(sql, &in, origin, &is_related, err) != STATUS_OK) {
        return (int)err->code;
    }
    *holder = is_related ? 0 : in.holder.id;
    return STATUS_OK;
}

const char *namesake_describe_holder(struct sql *sql, int64_t holder, int64_t project, struct arena *arena)
{
    struct sql_stmt *row =
        sql_query(sql, "SELECT name FROM instances WHERE id = ?1 AND project_id = ?2", "ii", holder, project);
    const char *text =
        sql_next(row) ? arena_printf(arena, "another instance (%s)", sql_text(row, 0)) : "another instance";
    sql_done(row, ERROR_IGNORED); /* the text is true without the name */
    return text;
}

int namesake_check(struct sql *sql, const struct disk_user *user, const struct device_settings *disk,
                   enum disk_origin origin, struct arena *arena, struct error *err)
{
    static const char *const SUBJECTS[] = {
        [DISK_FROM_PROFILE] = "A profile's disk",
        [DISK_FROM_ELSEWHERE] = "On that member or in that project, disk",
        [DISK_WITHOUT_MEMBER] = "Several members have a volume of that name, and disk",
        [DISK_FROM_FILE] = "Without its data, disk",
        [DISK_UNCOVERED] = "Without the instance's own device, the profile's disk",
    };
    const char *name = volume_of_device(disk, arena);
    int64_t holder = 0;
    const int status = namesake_find_holder(sql, user, disk, origin, arena, &holder, err);
    if (status != STATUS_OK || holder == 0) {
        return status;
    }
    error_because(err, CAUSE_IN_USE, STATUS_FAILED_PRECONDITION,
                  "%s \"%s\" would attach the storage volume \"%s/%s\", which belongs to %s", SUBJECTS[origin],
                  disk->name, settings_get(&disk->options, "pool"), name,
                  namesake_describe_holder(sql, holder, user->project, arena));
    if (origin == DISK_FROM_FILE) {
        return STATUS_FAILED_PRECONDITION;
    }
    if (origin == DISK_WITHOUT_MEMBER) {
        return error_hint_shell(err, "choose another name, or name the volume's member[ with --target] to share it");
    }
    if (origin == DISK_UNCOVERED) {
        return error_hint(err, "set the device's type to none instead, or its source to that volume to share it");
    }
    return error_hint(err,
                      "rename that volume, or give the instance a device %s with another source or the type none%s",
                      shell_word(disk->name, arena),
                      origin == DISK_FROM_PROFILE ? "; a device with that source shares the volume" : "");
}

/* ---- deliberate sharing ---- */

int namesakes_find_sharing(struct sql *sql, const struct disk_user *user, const struct device_set *disks,
                           struct arena *arena, const char **out, struct error *err)
{
    struct volume *volumes = NULL;
    size_t count = 0;
    const char *list = NULL;
    *out = NULL;
    if (volumes_attached(sql, user->project, user->member, disks, arena, &volumes, &count, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < count; i++) {
        struct volume_holder holder = {};
        if (volume_holder_find(sql, &volumes[i], user->id, arena, &holder, err) != STATUS_OK) {
            return (int)err->code;
        }
        if (holder.id != 0) {
            list = arena_printf(arena, "%s%s%s/%s with %s", list != NULL ? list : "", list != NULL ? ", and " : "",
                                volumes[i].pool, volumes[i].name,
                                namesake_describe_holder(sql, holder.id, user->project, arena));
        }
    }
    if (list != NULL) {
        *out = arena_printf(arena,
                            "The instance now shares the storage volume %s. The snapshots, copies, exports, moves and "
                            "replicas of both leave out a shared volume.",
                            list);
    }
    return STATUS_OK;
}

struct sharing {
    const struct disk_user *user;
    const struct device_set *disks;
    struct arena *arena;
    const char *text;
};

static int read_sharing(struct sql *sql, void *ud, struct error *err)
{
    struct sharing *in = ud;
    return namesakes_find_sharing(sql, in->user, in->disks, in->arena, &in->text, err);
}

const char *namesakes_describe_sharing(const struct disk_user *user, const struct device_set *disks,
                                       struct arena *arena)
{
    struct sharing in = {user, disks, arena};
    /* The change is stored, so a failure to describe it must not fail the request. */
    const bool is_known = volumes_any_attached(disks, arena) &&
                          daemon_read(the_daemon, DB_LOCAL, read_sharing, &in, NULL, ERROR_IGNORED) == STATUS_OK;
    return is_known ? in.text : NULL;
}
