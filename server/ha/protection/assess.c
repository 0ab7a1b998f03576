/* See assess.h. */
#include "assess.h"

#include "protection.h"
#include "server/ha/replicas/replicas.h"
#include "server/model/backups/encryption_keys.h"
#include "server/model/storage/storage_keys.h"
#include "server/services/backups/bucket.h"
#include "server/services/backups/set.h"
#include "server/services/pools/remote.h"
#include "server/services/pools/rules.h"
#include "server/services/volumes/devices.h"
#include "server/services/volumes/own.h"
#include <inttypes.h>

bool protection__has_backups(const struct protection *protection)
{
    return protection->backups.obstacle == BACKUP_OBSTACLE_NONE;
}

bool protection__has_failover(const struct protection *protection)
{
    return protection->shared ? protection->obstacle == NULL : protection->possible_replicas > 0;
}

struct backup_subject protection__subject(const struct protection *protection, struct arena *arena)
{
    const size_t count = protection->backups.volume_count;
    struct volume *volumes = arena_alloc(arena, (count + 1) * sizeof *volumes);
    for (size_t i = 0; i < count; i++) {
        volumes[i] = *protection->backups.volumes[i].volume;
    }
    return (struct backup_subject){protection->instance, volumes, count};
}

/* ---- the target ---- */

static int assess_target(struct sql *sql, struct protection *out, struct arena *arena, struct error *err)
{
    const char *name = out->backups.plan.target;
    struct settings keys = {0};
    struct bucket bucket;
    struct error problem = ERROR_INIT;
    struct sql_stmt *rows =
        sql_query(sql,
                  "SELECT substr(key, length('backups.target.' || ?1 || '.') + 1), value FROM config"
                  " WHERE key > 'backups.target.' || ?1 || '.'"
                  " AND key < 'backups.target.' || ?1 || '/'",
                  "s", name);
    while (sql_next(rows)) {
        settings_set(&keys, arena_strdup(arena, sql_text(rows, 0)), arena_strdup(arena, sql_text(rows, 1)), arena);
    }
    out->is_encrypted = *encryption_keys_of(settings_get(&keys, "encryption_key")) != '\0';
    if (bucket_of_settings(name, &keys, arena, &bucket, &problem) != STATUS_OK) {
        out->target_problem = arena_strdup(arena, problem.text);
    }
    return sql_done(rows, err);
}

/* ---- failover ---- */

/* A review knows nothing about the hosts, and must stay cheap. */
static int assess_shared(struct sql *sql, const struct online_members *online, struct protection *out,
                         struct arena *arena, struct error *err)
{
    const char *remote_pools = NULL;
    struct placement_query query;
    if (pools_remote(sql, arena, &remote_pools, err) != STATUS_OK) {
        return (int)err->code;
    }
    out->obstacle = failover_find_tie(out->instance, remote_pools, arena);
    if (out->obstacle != NULL || online->count == 0) {
        return STATUS_OK;
    }
    if (failover_query_load(sql, out->instance, &(struct followers){0}, online, NULL, &query, arena, err) !=
        STATUS_OK) {
        return (int)err->code;
    }
    failover_assume_all_back(&query);
    placement_decide(&query);
    out->obstacle = query.member == 0 ? placement_refusals(&query, arena) : NULL;
    return STATUS_OK;
}

int protection__count_possible(struct sql *sql, const struct instance *instance, const struct online_members *online,
                               size_t *count, const char **refusal, struct arena *arena, struct error *err)
{
    struct instance trial = *instance;
    trial.expanded.config = (struct settings){0};
    settings_overlay(&trial.expanded.config, &instance->expanded.config, arena);
    for (*refusal = NULL; *count > 0; --*count) {
        struct replica_shortage shortage;
        settings_set(&trial.expanded.config, REPLICA_MEMBERS, arena_printf(arena, "%zu", *count), arena);
        if (replicas_shortage(sql, &trial, online, &shortage, arena, err) != STATUS_OK) {
            return (int)err->code;
        }
        if (!shortage.lasting) {
            break;
        }
        *refusal = *refusal != NULL ? *refusal : shortage.reason;
    }
    return STATUS_OK;
}

static int assess_replicas(struct sql *sql, const struct online_members *online, struct protection *out,
                           struct arena *arena, struct error *err)
{
    const struct instance *instance = out->instance;
    out->wanted_replicas = out->possible_replicas = replicas_wanted(instance);
    out->replica_schedule =
        key_value(&instance_keys, REPLICA_SCHEDULE, settings_get(&instance->expanded.config, REPLICA_SCHEDULE));
    if (out->wanted_replicas == 0) {
        return STATUS_OK;
    }
    if (followers_load(sql, instance, arena, &out->followers, err) != STATUS_OK) {
        return (int)err->code;
    }
    return protection__count_possible(sql, instance, online, &out->possible_replicas, &out->obstacle, arena, err);
}

static int assess_failover(struct sql *sql, const struct online_members *online, struct protection *out,
                           struct arena *arena, struct error *err)
{
    int64_t shared = 0, threshold_s = 0, members = 0;
    if (sql_get_int(sql, &shared, err, "SELECT count(*) FROM storage_pools o WHERE o.id = ?1 AND o." POOL_REMOTE, "i",
                    out->instance->pool_id) != STATUS_OK ||
        sql_get_int(sql, &threshold_s, err,
                    "SELECT coalesce(max(CAST(value AS INTEGER)), 0) FROM config WHERE key = ?1", "s",
                    FAILOVER_THRESHOLD_KEY) != STATUS_OK ||
        protection__count_members(sql, &members, err) != STATUS_OK) {
        return (int)err->code;
    }
    out->shared = shared > 0;
    out->automatic = threshold_s > 0 && members >= FAILOVER_MEMBERS_MIN;
    return out->shared ? assess_shared(sql, online, out, arena, err) : assess_replicas(sql, online, out, arena, err);
}

/* ---- gaps ---- */

static void add_gap(struct protection *out, struct protection_gap gap, struct arena *arena)
{
    out->gaps = arena_grow(arena, out->gaps, out->gap_count, sizeof gap);
    out->gaps[out->gap_count++] = gap;
}

static void find_backup_gap(struct protection *out, const struct volume_policy *one, struct arena *arena)
{
    const struct backup_plan *instance = &out->backups.plan;
    const struct volume *volume = one->volume;
    if (one->in_set) {
        return;
    }
    const char *text = arena_printf(arena, "The volume %s/%s is not backed up to %s, because it has its own %s.",
                                    volume->pool, volume->name, instance->target,
                                    str_eq(one->plan.schedule, "@never") ? "backups.schedule" : "backups.target");
    add_gap(out, (struct protection_gap){GAP_BACKUPS, arena_printf(arena, "backup %" PRId64, volume->id), text}, arena);
}

/* Without snapshots, only a freeze makes the parts of a set show one instant. */
static int find_freeze_gap(struct sql *sql, struct protection *out, struct arena *arena, struct error *err)
{
    const struct instance *instance = out->instance;
    bool root_has = false, all_have = true;
    if (config_flag(&instance->expanded.config, "backups.freeze", true) != 0) {
        return STATUS_OK;
    }
    if (backup_pool_has_snapshots(sql, instance->pool_id, instance->member, arena, &root_has, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < out->backups.volume_count && all_have; i++) {
        const struct volume_policy *one = &out->backups.volumes[i];
        if (one->in_set && backup_pool_has_snapshots(sql, one->volume->pool_id, instance->member, arena, &all_have,
                                                     err) != STATUS_OK) {
            return (int)err->code;
        }
        all_have = all_have && (root_has || !one->in_set);
    }
    if (!all_have) {
        add_gap(out,
                (struct protection_gap){GAP_BACKUPS, "freeze",
                                        "While it runs, its backups do not show the root disk and the volumes at one "
                                        "instant, because backups.freeze is false."},
                arena);
    }
    return STATUS_OK;
}

static int find_replica_gap(struct sql *sql, struct protection *out, const struct volume *volume, struct arena *arena,
                            struct error *err)
{
    const struct instance *instance = out->instance;
    enum volume_relation relation;
    if (volume_relation_find(sql, volume, instance->id, &instance->expanded, arena, &relation, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (volume_relation_follows(relation)) {
        return STATUS_OK;
    }
    const char *text =
        arena_printf(arena, "The volume %s/%s is not replicated, because %s.%s", volume->pool, volume->name,
                     volume_relation_reason(relation),
                     out->possible_replicas > 0 ? " A failover attaches another member's volume of that name." : "");
    add_gap(out, (struct protection_gap){GAP_FAILOVER, arena_printf(arena, "replica %" PRId64, volume->id), text},
            arena);
    return STATUS_OK;
}

static void find_host_paths(struct protection *out, struct arena *arena)
{
    const struct device_set *devices = &out->instance->expanded.devices;
    for (const struct device_settings *device = devices->items; device < devices->items + devices->count; device++) {
        const char *source = settings_get(&device->options, "source");
        if (str_eq(settings_get(&device->options, "type"), "disk") && source != NULL && *source == '/' &&
            config_flag(&device->options, "readonly", false) == 0) {
            const char *text =
                arena_printf(arena, "The disk \"%s\" is the host's path %s, which no replica or backup contains.",
                             device->name, source);
            add_gap(out, (struct protection_gap){GAP_BACKUPS | GAP_FAILOVER, source, text}, arena);
        }
    }
}

/* A failover takes an instance with replicas along that an evacuation leaves behind. */
static int find_reboot_gap(struct sql *sql, struct protection *out, struct arena *arena, struct error *err)
{
    struct instance bound = *out->instance;
    const char *remote_pools = NULL;
    int64_t evacuates = 0;
    const int status =
        sql_get_int(sql, &evacuates, err, "SELECT count(*) FROM config WHERE key IN (?1, ?2) AND value = 'evacuate'",
                    "ss", "cluster.shutdown_action", "core.shutdown_action");
    if (status != STATUS_OK || evacuates == 0) {
        return status;
    }
    if (pools_remote(sql, arena, &remote_pools, err) != STATUS_OK) {
        return (int)err->code;
    }
    bound.expanded.devices =
        volumes_other_devices(&bound.expanded.devices, out->followers.volumes, out->followers.count, arena);
    const char *tie = failover_find_tie(&bound, remote_pools, arena);
    if (tie != NULL) {
        const char *text = arena_printf(
            arena, "The evacuation before a reboot of its host stops it instead of moving it, because %s.", tie);
        add_gap(out, (struct protection_gap){GAP_FAILOVER, "reboot", text}, arena);
    }
    return STATUS_OK;
}

/* The leader misses a member before the database says so. A review has no such list. */
static bool is_missing(const struct online_members *online, uint64_t member)
{
    return online->count > 0 && (!members_contain(online->ids, online->count, member) ||
                                 members_contain(online->lost, online->lost_count, member));
}

int protection__assess(struct sql *sql, const struct instance *instance, const struct online_members *online,
                       struct arena *arena, struct protection *out, struct error *err)
{
    int64_t offline = 0;
    if (sql_get_int(sql, &offline, err, "SELECT count(*) FROM nodes WHERE id = ?1 AND NOT online", "i",
                    (int64_t)instance->member) != STATUS_OK) {
        return (int)err->code;
    }
    *out = (struct protection){.instance = instance,
                               .is_unreachable = offline > 0 || is_missing(online, instance->member)};
    if (backup_policy_load(sql, instance, arena, &out->backups, err) != STATUS_OK ||
        assess_failover(sql, online, out, arena, err) != STATUS_OK ||
        (protection__has_backups(out) &&
         (assess_target(sql, out, arena, err) != STATUS_OK || find_freeze_gap(sql, out, arena, err) != STATUS_OK))) {
        return (int)err->code;
    }
    for (size_t i = 0; i < out->backups.volume_count; i++) {
        const struct volume_policy *one = &out->backups.volumes[i];
        if (protection__has_backups(out)) {
            find_backup_gap(out, one, arena);
        }
        if (out->wanted_replicas > 0 && !one->volume->remote &&
            find_replica_gap(sql, out, one->volume, arena, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    find_host_paths(out, arena);
    return out->wanted_replicas > 0 ? find_reboot_gap(sql, out, arena, err) : STATUS_OK;
}
