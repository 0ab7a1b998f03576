/* The one comparison of an instance's protection before and after a change. See assess.h. */
#include "assess.h"

#include "protection.h"
#include "server/model/storage/volume_contents.h"
#include "server/services/volumes/devices.h"
#include <inttypes.h>
#include <string.h>

struct comparison {
    const struct protection *before, *after;
    char ***list;
    size_t *count;
    struct arena *arena;
};

#define WARN(in, ...) protection__add_text((in)->list, (in)->count, (in)->arena, __VA_ARGS__)

/* ---- backups ---- */

static bool makes_backups(const struct protection *protection)
{
    return protection__has_backups(protection) || protection->backups.obstacle == BACKUP_OBSTACLE_NO_TARGET;
}

static const char *explain_obstacle(enum backup_obstacle obstacle)
{
    switch (obstacle) {
    case BACKUP_OBSTACLE_NO_SCHEDULE:
        return "it has no backups.schedule that is ever due";
    case BACKUP_OBSTACLE_NO_TARGET:
        return "its backups.target names no target";
    case BACKUP_OBSTACLE_TARGET_GONE:
        return "its backups.target does not exist";
    case BACKUP_OBSTACLE_PROJECT:
        return "its project lacks restricted.backups=allow";
    case BACKUP_OBSTACLE_NONE:
        break;
    }
    return "";
}

enum { RETENTION_RULES = 4 };

static int64_t kept_by(const struct retention *keep, size_t rule)
{
    const int64_t numbers[RETENTION_RULES] = {keep->last, keep->daily, keep->weekly, keep->monthly};
    return numbers[rule];
}

/* `subject` is "" for the instance. */
static void compare_rule(const struct comparison *in, const char *subject, size_t rule, int64_t before, int64_t after)
{
    static const char *const units[RETENTION_RULES] = {"", " daily backups", " weekly backups", " monthly backups"};
    if (after < before) {
        WARN(in,
             "Retention%s keeps %s%" PRId64 "%s instead of %" PRId64
             ", so the next scheduled backup can delete older ones.",
             subject, rule == 0 ? "the newest " : "", after, units[rule], before);
    }
}

static void compare_targets(const struct comparison *in)
{
    const struct protection *before = in->before, *after = in->after;
    const char *target = after->backups.plan.target;
    if (after->target_problem != NULL && before->target_problem == NULL) {
        WARN(in, "Its backups fail from now on. %s.", after->target_problem);
    }
    if (after->target_problem == NULL && before->is_encrypted && !after->is_encrypted) {
        WARN(in, "Its next backups are stored unencrypted, because %s has no encryption_key.", target);
    }
}

static void compare_backups(const struct comparison *in)
{
    const struct backup_policy *before = &in->before->backups, *after = &in->after->backups;
    if (protection__has_backups(in->before) && !protection__has_backups(in->after)) {
        WARN(in, "It is no longer backed up to %s, because %s. The existing backups stay.", before->plan.target,
             explain_obstacle(after->obstacle));
    } else if (makes_backups(in->before) && !makes_backups(in->after)) {
        WARN(in, "It is no longer backed up on its member, because %s.", explain_obstacle(after->obstacle));
    } else if (after->obstacle == BACKUP_OBSTACLE_PROJECT && before->obstacle != BACKUP_OBSTACLE_PROJECT) {
        WARN(in, "Its scheduled backups fail, because %s.", explain_obstacle(after->obstacle));
    }
    if (protection__has_backups(in->before) && protection__has_backups(in->after)) {
        compare_targets(in);
    }
    if (!makes_backups(in->before) || !makes_backups(in->after)) {
        return;
    }
    if (backup_schedule_is_rarer(after->plan.schedule, before->plan.schedule)) {
        WARN(in, "It is backed up less often: %s instead of %s.",
             protection__schedule_text(after->plan.schedule, in->arena),
             protection__schedule_text(before->plan.schedule, in->arena));
    }
    if (after->plan.without_snapshots && !before->plan.without_snapshots) {
        WARN(in, "Its scheduled backups no longer contain its snapshots.");
    }
    for (size_t rule = 0; rule < RETENTION_RULES; rule++) {
        compare_rule(in, "", rule, kept_by(&before->plan.keep, rule), kept_by(&after->plan.keep, rule));
    }
}

/* ---- failover ---- */

static void explain_lost_failover(const struct comparison *in)
{
    const struct protection *after = in->after;
    if (after->shared) {
        WARN(in, "It can no longer fail over, because %s.", after->obstacle);
    } else if (after->wanted_replicas > 0) {
        WARN(in, "It can no longer fail over. %s", after->obstacle);
    } else if (in->before->shared) {
        WARN(in, "It no longer fails over, because it has left shared storage and has no replicas.");
    } else {
        WARN(in, "Its replicas are deleted, and it no longer fails over.");
    }
}

/* A member that is online sends a new volume to the replicas at once. */
static void compare_followers(const struct comparison *in)
{
    const struct followers *before = &in->before->followers, *after = &in->after->followers;
    for (size_t i = 0; i < after->count && in->after->is_unreachable; i++) {
        const struct volume *volume = &after->volumes[i];
        if (!volumes_contain(before->volumes, before->count, volume->id)) {
            WARN(in,
                 "Its replicas cannot receive the volume %s/%s while %s is offline. Unless they have it already, the "
                 "instance cannot fail over until you detach it.",
                 volume->pool, volume->name, in->after->instance->member_name);
        }
    }
}

static void compare_replicas(const struct comparison *in)
{
    const struct protection *before = in->before, *after = in->after;
    if (before->shared) {
        WARN(in, "It has left shared storage, so a failover loses the changes since the last update of its replicas.");
        return;
    }
    compare_followers(in);
    if (after->possible_replicas < before->possible_replicas) {
        WARN(in, "It gets %zu replica%s instead of %zu.%s%s", after->possible_replicas,
             after->possible_replicas == 1 ? "" : "s", before->possible_replicas, after->obstacle != NULL ? " " : "",
             after->obstacle != NULL ? after->obstacle : "");
    }
    if (backup_schedule_is_rarer(after->replica_schedule, before->replica_schedule)) {
        WARN(in, "Its replicas are updated less often: %s instead of %s.",
             protection__schedule_text(after->replica_schedule, in->arena),
             protection__schedule_text(before->replica_schedule, in->arena));
    }
    if (after->instance->pool_id != before->instance->pool_id) {
        WARN(in, "It cannot fail over until its replicas have been created in the new pool.");
    }
}

/* An instance on shared storage has not asked for failover, so only an automatic one counts. */
static bool relies_on_failover(const struct protection *protection)
{
    return protection__has_failover(protection) && (!protection->shared || protection->automatic);
}

static void compare_failover(const struct comparison *in)
{
    const bool loses_replicas =
        in->before->wanted_replicas > 0 && in->after->wanted_replicas == 0 && !in->after->shared;
    if (loses_replicas && in->after->is_unreachable) {
        WARN(in, "Its replicas are deleted when its member %s returns. Until then, a failover can still use them.",
             in->after->instance->member_name);
        return;
    }
    if (!relies_on_failover(in->before)) {
        if (loses_replicas) {
            WARN(in, "Its replicas are deleted.");
        }
        return;
    }
    if (!protection__has_failover(in->after)) {
        explain_lost_failover(in);
        return;
    }
    if (in->before->automatic && !in->after->automatic) {
        WARN(in, "It no longer fails over automatically, which needs " FAILOVER_THRESHOLD_KEY " and three members.");
    }
    if (!in->after->shared) {
        compare_replicas(in);
    }
}

/* ---- both ---- */

static unsigned scope_of(const struct protection *protection)
{
    return (protection__has_backups(protection) ? GAP_BACKUPS : 0) |
           (relies_on_failover(protection) ? GAP_FAILOVER : 0);
}

static bool has_gap(const struct protection *protection, const struct protection_gap *gap)
{
    for (size_t i = 0; i < protection->gap_count; i++) {
        if (str_eq(protection->gaps[i].key, gap->key)) {
            return true;
        }
    }
    return false;
}

static bool keeps_last_contents(const struct protection *protection)
{
    return config_flag(&protection->instance->expanded.config, KEEP_LAST_CONTENTS_KEY, true) != 0;
}

/* ---- volumes: only what the sentences about the instance and its gaps leave out ---- */

struct volume_change {
    const struct volume_policy *before, *after;
    const char *name; /* POOL/NAME */
};

static bool has_new_backup_gap(const struct comparison *in, const struct volume *volume)
{
    const char *key = arena_printf(in->arena, "backup %" PRId64, volume->id);
    for (size_t i = 0; i < in->after->gap_count && protection__has_backups(in->before); i++) {
        const struct protection_gap *gap = &in->after->gaps[i];
        if (str_prefix(gap->key, key) && strchr(" ", gap->key[strlen(key)]) != NULL && !has_gap(in->before, gap)) {
            return true;
        }
    }
    return false;
}

static bool has_own_schedule(const struct volume_policy *policy)
{
    return !str_empty(settings_get(&policy->volume->config, "backups.schedule"));
}

static void compare_volume_schedule(const struct comparison *in, const struct volume_change *volume)
{
    const struct backup_plan *before = &volume->before->plan, *after = &volume->after->plan;
    if ((!has_own_schedule(volume->before) && !has_own_schedule(volume->after)) ||
        has_new_backup_gap(in, volume->after->volume)) {
        return;
    }
    if (!backup_schedule_is_active(after->schedule)) {
        WARN(in, "The volume %s is no longer backed up, because %s.", volume->name,
             explain_obstacle(BACKUP_OBSTACLE_NO_SCHEDULE));
    } else if (!str_empty(before->target) && str_empty(after->target)) {
        WARN(in, "The volume %s is no longer backed up to %s, because %s.", volume->name, before->target,
             explain_obstacle(BACKUP_OBSTACLE_NO_TARGET));
    } else if (backup_schedule_is_rarer(after->schedule, before->schedule)) {
        WARN(in, "The volume %s is backed up less often: %s instead of %s.", volume->name,
             protection__schedule_text(after->schedule, in->arena),
             protection__schedule_text(before->schedule, in->arena));
    }
}

static void compare_volume_backups(const struct comparison *in, const struct volume_change *volume)
{
    const struct backup_plan *before = &volume->before->plan, *after = &volume->after->plan;
    const struct backup_plan *root_before = &in->before->backups.plan, *root_after = &in->after->backups.plan;
    if (after->without_snapshots && !before->without_snapshots &&
        (root_before->without_snapshots || !root_after->without_snapshots)) {
        WARN(in, "The scheduled backups of the volume %s no longer contain its snapshots.", volume->name);
    }
    for (size_t rule = 0; rule < RETENTION_RULES; rule++) {
        const int64_t old = kept_by(&before->keep, rule), now = kept_by(&after->keep, rule);
        if (old != kept_by(&root_before->keep, rule) || now != kept_by(&root_after->keep, rule)) {
            compare_rule(in, arena_printf(in->arena, " of the volume %s", volume->name), rule, old, now);
        }
    }
}

static void compare_volume(const struct comparison *in, const struct volume_policy *before,
                           const struct volume_policy *after)
{
    const struct volume_change volume = {before, after,
                                         arena_printf(in->arena, "%s/%s", after->volume->pool, after->volume->name)};
    const bool was_backed_up = backup_schedule_is_active(before->plan.schedule);
    const bool stays_backed_up = was_backed_up && backup_schedule_is_active(after->plan.schedule);
    const bool stays_replicated = (scope_of(in->before) & scope_of(in->after) & GAP_FAILOVER) != 0;
    if (was_backed_up) {
        compare_volume_schedule(in, &volume);
    }
    if (stays_backed_up) {
        compare_volume_backups(in, &volume);
    }
    if ((stays_backed_up || stays_replicated) &&
        config_flag(&before->volume->config, KEEP_LAST_CONTENTS_KEY, true) != 0 &&
        config_flag(&after->volume->config, KEEP_LAST_CONTENTS_KEY, true) == 0) {
        WARN(in, "If the volume %s becomes empty, the last copy with contents is no longer kept.", volume.name);
    }
}

static void compare_volumes(const struct comparison *in)
{
    const struct backup_policy *before = &in->before->backups, *after = &in->after->backups;
    for (size_t i = 0; i < after->volume_count; i++) {
        for (size_t k = 0; k < before->volume_count; k++) {
            if (before->volumes[k].volume->id == after->volumes[i].volume->id) {
                compare_volume(in, &before->volumes[k], &after->volumes[i]);
            }
        }
    }
}

void protection__compare(const struct protection *before, const struct protection *after, char ***list, size_t *count,
                         struct arena *arena)
{
    struct comparison in = {.before = before, .after = after, .list = list, .arena = arena};
    in.count = count;
    const unsigned lasting = scope_of(before) & scope_of(after);
    compare_backups(&in);
    compare_failover(&in);
    compare_volumes(&in);
    for (const struct protection_gap *gap = after->gaps; gap < after->gaps + after->gap_count; gap++) {
        if ((gap->scope & lasting) != 0 && !has_gap(before, gap)) {
            WARN(&in, "%s", gap->text);
        }
    }
    if (lasting != 0 && after->instance->ephemeral && !before->instance->ephemeral) {
        WARN(&in, "It is ephemeral now, so any stop deletes it.");
    }
    if (lasting != 0 && keeps_last_contents(before) && !keeps_last_contents(after)) {
        WARN(&in, "If its root disk becomes empty, the last copy with contents is no longer kept.");
    }
}
