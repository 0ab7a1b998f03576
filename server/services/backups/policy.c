/* See policy.h. This is the only file that reads the backups.* keys of schedules. */
#include "policy.h"

#include "retention.h"
#include "server/core/base/restrictions.h"
#include "server/model/keys/key_table.h"
#include "server/model/schedule.h"
#include "server/model/storage/storage_keys.h"
#include "server/services/config/target_references.h"
#include "server/services/volumes/devices.h"

#include <stdio.h>

/* ---- schedules ---- */

bool backup_schedule_is_active(const char *schedule)
{
    return !str_empty(schedule) && !schedule_never_due(schedule);
}

/* The instances of a profile ask for the same few schedules, and each answer takes milliseconds. */
static int64_t longest_gap_minutes(const char *schedule)
{
    enum { REMEMBERED = 16, TEXT_BYTES = 64 };
    static thread_local struct {
        char schedule[TEXT_BYTES];
        int64_t minutes;
    } known[REMEMBERED];
    static thread_local size_t next;
    if (str_empty(schedule)) {
        return INT64_MAX;
    }
    for (size_t i = 0; i < REMEMBERED; i++) {
        if (str_eq(known[i].schedule, schedule)) {
            return known[i].minutes;
        }
    }
    const int64_t minutes = schedule_longest_gap_minutes(schedule);
    if (snprintf(known[next].schedule, TEXT_BYTES, "%s", schedule) >= TEXT_BYTES) {
        known[next].schedule[0] = '\0';
    }
    known[next].minutes = minutes;
    next = (next + 1) % REMEMBERED;
    return minutes;
}

static int64_t longest_gap_s(const char *schedule)
{
    if (schedule_within_s(schedule) > 0) {
        return schedule_within_s(schedule);
    }
    const int64_t minutes = longest_gap_minutes(schedule);
    return minutes < INT64_MAX ? minutes * 60 : INT64_MAX;
}

bool backup_schedule_is_rarer(const char *schedule, const char *other)
{
    return !str_eq(schedule, other) && longest_gap_s(schedule) > longest_gap_s(other);
}

/* ---- an instance ---- */

static bool names_target(const struct settings *config)
{
    return !str_empty(settings_get(config, TARGET_KEY));
}

static struct backup_plan read_keys(const struct settings *config, const struct key_table *table, int64_t id)
{
    const char *target = settings_get(config, TARGET_KEY);
    return (struct backup_plan){.schedule = settings_get(config, "backups.schedule"),
                                .target = str_eq(target, TARGET_MEMBER) ? NULL : target,
                                .keep = retention_of_config(config, table),
                                .timing = id,
                                .without_snapshots =
                                    !key_bool(table, "backups.snapshots", settings_get(config, "backups.snapshots"))};
}

struct backup_plan backup_plan_of_instance(const struct instance *instance)
{
    return read_keys(&instance->expanded.config, &instance_keys, instance->id);
}

int backup_policy_load_own(struct sql *sql, const struct instance *instance, struct arena *arena,
                           struct backup_policy *out, struct error *err)
{
    bool forbidden = false;
    int64_t target_keys = 0;
    *out = (struct backup_policy){.plan = backup_plan_of_instance(instance), .obstacle = BACKUP_OBSTACLE_NO_SCHEDULE};
    if (!backup_schedule_is_active(out->plan.schedule)) {
        return STATUS_OK;
    }
    if ((!names_target(&instance->expanded.config) &&
         target_find_only(sql, arena, &out->plan.target, err) != STATUS_OK) ||
        project_blocks(sql, instance->project_id, "restricted.backups", &forbidden, err) != STATUS_OK ||
        sql_get_int(sql, &target_keys, err,
                    "SELECT count(*) FROM config WHERE key > 'backups.target.' || ?1 || '.'"
                    " AND key < 'backups.target.' || ?1 || '/'",
                    "s", out->plan.target) != STATUS_OK) {
        return (int)err->code;
    }
    if (forbidden) {
        out->obstacle = BACKUP_OBSTACLE_PROJECT;
    } else if (str_empty(out->plan.target)) {
        out->obstacle = BACKUP_OBSTACLE_NO_TARGET;
    } else {
        out->obstacle = target_keys > 0 ? BACKUP_OBSTACLE_NONE : BACKUP_OBSTACLE_TARGET_GONE;
    }
    return STATUS_OK;
}

/* ---- a volume ---- */

static int64_t larger(int64_t a, int64_t b)
{
    return a > b ? a : b;
}

static void keep_both(struct retention *keep, const struct retention *other)
{
    keep->last = larger(keep->last, other->last);
    keep->daily = larger(keep->daily, other->daily);
    keep->weekly = larger(keep->weekly, other->weekly);
    keep->monthly = larger(keep->monthly, other->monthly);
}

static bool has_own_schedule(const struct volume *volume)
{
    return backup_schedule_is_active(settings_get(&volume->config, "backups.schedule"));
}

/* The way in which the volume follows the instance's schedule; without a schedule if it does not. The request for a
 * volume's backup names the volume's project, so the instance's restriction is applied here. */
static struct volume_policy follow_instance(const struct backup_policy *instance, struct volume *volume)
{
    struct volume_policy out = {.volume = volume, .plan = read_keys(&volume->config, &volume_keys, volume->id)};
    const bool is_sent =
        instance->obstacle == BACKUP_OBSTACLE_NONE || instance->obstacle == BACKUP_OBSTACLE_TARGET_GONE;
    if (str_eq(out.plan.schedule, "@never")) {
        return out;
    }
    out.in_set = is_sent && (!names_target(&volume->config) || str_eq(out.plan.target, instance->plan.target));
    if (!is_sent || (!out.in_set && !str_empty(out.plan.schedule))) {
        out.plan.schedule = NULL;
        return out;
    }
    out.plan.schedule = instance->plan.schedule;
    out.plan.timing = instance->plan.timing;
    out.plan.keep = retention_override(&instance->plan.keep, &volume->config);
    if (out.in_set) {
        out.plan.target = instance->plan.target;
    }
    if (str_empty(settings_get(&volume->config, "backups.snapshots"))) {
        out.plan.without_snapshots = instance->plan.without_snapshots;
    }
    return out;
}

/* The way of the volume's own schedule. `user` is an instance that attaches it, or NULL. */
static int load_own_way(struct sql *sql, struct volume *volume, const struct instance *user, struct arena *arena,
                        struct volume_policy *out, struct error *err)
{
    *out = (struct volume_policy){.volume = volume, .plan = read_keys(&volume->config, &volume_keys, volume->id)};
    if (names_target(&volume->config)) {
        return STATUS_OK;
    }
    if (user != NULL && names_target(&user->expanded.config)) {
        out->plan.target = backup_plan_of_instance(user).target;
        return STATUS_OK;
    }
    return target_find_only(sql, arena, &out->plan.target, err);
}

static int load_volume_policy(struct sql *sql, const struct instance *instance, const struct backup_policy *policy,
                              struct volume *volume, struct arena *arena, struct volume_policy *out, struct error *err)
{
    struct volume_policy own;
    *out = follow_instance(policy, volume);
    if (!has_own_schedule(volume)) {
        return STATUS_OK;
    }
    if (load_own_way(sql, volume, instance, arena, &own, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (!out->in_set) {
        *out = own;
        return STATUS_OK;
    }
    keep_both(&out->plan.keep, &own.plan.keep);
    if (backup_schedule_is_rarer(out->plan.schedule, own.plan.schedule)) {
        out->plan.schedule = own.plan.schedule;
    }
    return STATUS_OK;
}

int backup_policy_load(struct sql *sql, const struct instance *instance, struct arena *arena, struct backup_policy *out,
                       struct error *err)
{
    struct volume *volumes = NULL;
    if (backup_policy_load_own(sql, instance, arena, out, err) != STATUS_OK ||
        volumes_attached(sql, instance->project_id, instance->member, &instance->expanded.devices, arena, &volumes,
                         &out->volume_count, err) != STATUS_OK) {
        return (int)err->code;
    }
    out->volumes = arena_alloc(arena, (out->volume_count + 1) * sizeof *out->volumes);
    for (size_t i = 0; i < out->volume_count; i++) {
        if (load_volume_policy(sql, instance, out, &volumes[i], arena, &out->volumes[i], err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

static void add_way(struct scheduled_volume *out, struct volume_policy way, struct arena *arena)
{
    if (backup_schedule_is_active(way.plan.schedule)) {
        out->ways = arena_grow(arena, out->ways, out->way_count, sizeof way);
        out->ways[out->way_count++] = way;
    }
}

/* A set with the same schedule and target makes separate backups needless. */
static int add_own_way(struct sql *sql, const struct instance *user, struct arena *arena, struct scheduled_volume *out,
                       struct error *err)
{
    struct volume_policy own;
    if (load_own_way(sql, out->volume, user, arena, &own, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (struct volume_policy *way = out->ways; way < out->ways + out->way_count; way++) {
        if (str_eq(way->plan.schedule, own.plan.schedule) && str_eq(way->plan.target, own.plan.target)) {
            keep_both(&way->plan.keep, &own.plan.keep);
            return STATUS_OK;
        }
    }
    add_way(out, own, arena);
    return STATUS_OK;
}

int backup_volume_ways(struct sql *sql, struct volume *volume, struct arena *arena, struct scheduled_volume *out,
                       struct error *err)
{
    const struct instance *with_target = NULL; /* the first user that names one */
    struct volume_user *users = NULL;
    size_t count = 0;
    *out = (struct scheduled_volume){.volume = volume};
    if (str_eq(settings_get(&volume->config, "backups.schedule"), "@never")) {
        return STATUS_OK;
    }
    if (volume_users(sql, volume, arena, &users, &count, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < count; i++) {
        struct instance *instance = NULL;
        struct backup_policy policy;
        if (users[i].instance == 0 || users[i].is_reserved) {
            continue;
        }
        if (instance_load_id(sql, users[i].instance, arena, &instance, err) != STATUS_OK ||
            backup_policy_load_own(sql, instance, arena, &policy, err) != STATUS_OK) {
            return (int)err->code;
        }
        add_way(out, follow_instance(&policy, volume), arena);
        if (with_target == NULL && names_target(&instance->expanded.config)) {
            with_target = instance;
        }
    }
    return has_own_schedule(volume) ? add_own_way(sql, with_target, arena, out, err) : STATUS_OK;
}

int backup_scheduled_volumes(struct sql *sql, struct arena *arena, struct scheduled_volume **out, size_t *count,
                             struct error *err)
{
    struct volume *volumes = NULL;
    size_t all = 0;
    int64_t used = 0;
    *out = NULL;
    *count = 0;
    if (sql_get_int(sql, &used, err,
                    "SELECT EXISTS (SELECT 1 FROM storage_volumes_config WHERE key = ?1)"
                    " OR EXISTS (SELECT 1 FROM profiles_config WHERE key = ?1)"
                    " OR EXISTS (SELECT 1 FROM instances_config WHERE key = ?1)",
                    "s", "backups.schedule") != STATUS_OK ||
        (used != 0 && volumes_load_all(sql, arena, &volumes, &all, err) != STATUS_OK)) {
        return (int)err->code;
    }
    for (size_t i = 0; i < all; i++) {
        struct scheduled_volume one;
        if (backup_volume_ways(sql, &volumes[i], arena, &one, err) != STATUS_OK) {
            return (int)err->code;
        }
        if (one.way_count > 0) {
            *out = arena_grow(arena, *out, *count, sizeof one);
            (*out)[(*count)++] = one;
        }
    }
    return STATUS_OK;
}

/* ---- retention ---- */

/* A shared volume keeps what any of its instances would keep. */
static struct backup_plan merge_ways(const struct scheduled_volume *one)
{
    struct backup_plan plan = one->ways[0].plan;
    for (size_t i = 1; i < one->way_count; i++) {
        keep_both(&plan.keep, &one->ways[i].plan.keep);
    }
    return plan;
}

int backup_plan_of(struct sql *sql, const struct backup_owner *owner, struct arena *arena, struct backup_plan *out,
                   struct error *err)
{
    struct scheduled_volume one;
    if (owner->volume == NULL) {
        *out = backup_plan_of_instance(owner->instance);
        return STATUS_OK;
    }
    if (backup_volume_ways(sql, owner->volume, arena, &one, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (one.way_count > 0) {
        *out = merge_ways(&one);
        return STATUS_OK;
    }
    *out = read_keys(&owner->volume->config, &volume_keys, owner->volume->id);
    /* The schedule may have ended during a backup, and the default may be far less than its instance had kept. */
    if (!retention_is_set(&owner->volume->config)) {
        out->keep.last = INT64_MAX;
    }
    return STATUS_OK;
}
