/* Chooses the keys that protect instances. A value that works is kept, also one from a profile, unless the request has
 * another. What an instance cannot get is refused, and what the cluster cannot give yet is a warning. */
#include "protection.h"

#include "proto/core/hint.h"
#include "proto/rpc/refusal.h"
#include "proto/rpc/roles.h"
#include "server/core/base/quota.h"
#include "server/core/base/restrictions.h"
#include "server/ha/replicas/pace.h"
#include "server/ha/replicas/replicas.h"
#include "server/ha/replicas/send_volumes.h"
#include "server/model/keys/alert_rules.h"
#include "server/model/keys/spelling.h"
#include "server/model/storage/xfs_pools.h"
#include "server/services/backups/retention.h"
#include "server/services/backups/set.h"
#include "server/services/instances/policy/protection_record.h"
#include "server/services/pools/pools.h"
#include <inttypes.h>
#include <string.h>

enum { REPLICAS_DEFAULT = 2, BACKUPS_KEPT_DEFAULT = 7, MS_PER_S = 1000 };

bool protection__has_failover_options(const Covey__V1__ProtectInstancesRequest *request)
{
    return request->replicas != 0 || request->failover_after != 0 || request->max_loss != 0 ||
           !str_empty(request->replica_schedule);
}

bool protection__has_backup_options(const Covey__V1__ProtectInstancesRequest *request)
{
    return request->backup_keep != 0 || !str_empty(request->backup_target) || !str_empty(request->backup_schedule);
}

/* This function and the next add to an error that is already set. */
static int offer_only_backups(const struct protection_plan *plan, struct error *err)
{
    if (plan->shown->backups && !protection__has_failover_options(plan->request)) {
        return error_offer(err, OPTION_NO_FAILOVER, "to set up only backups, leave failover out[ ({})]");
    }
    return (int)err->code;
}

static int offer_only_failover(const struct protection_plan *plan, struct error *err)
{
    if (plan->shown->failover && !protection__has_backup_options(plan->request)) {
        return error_offer(err, OPTION_NO_BACKUPS, ", or leave backups out[ ({})]");
    }
    return (int)err->code;
}

static const char *value_of(const struct protection_step *step, const char *key)
{
    return settings_get(&step->next.expanded.config, key);
}

static void set_number(struct protection_plan *plan, struct protection_step *step, const char *key, int64_t number)
{
    protection__set(plan, step, key, arena_printf(plan->arena, "%" PRId64, number));
}

static void set_schedule(struct protection_plan *plan, struct protection_step *step, const char *key,
                         const char *requested, const char *fallback)
{
    if (!str_empty(requested)) {
        protection__set(plan, step, key, spelling_normalize(&instance_keys, key, requested, plan->arena));
    } else if (!backup_schedule_is_active(value_of(step, key))) {
        protection__set(plan, step, key, fallback);
    }
}

static const char *with_volumes(const struct volume *volumes, size_t count, struct arena *arena)
{
    return count > 0 ? arena_printf(arena, ", with %s", protection__volumes_text(volumes, count, arena)) : "";
}

/* What all pools of an instance and of some of its volumes can do. */
struct pool_abilities {
    bool snapshots;
    const char *copying; /* one that cannot send differences, or NULL */
    bool pauses;         /* one of them takes snapshots only in a pause of the instance */
};

static int read_abilities(struct sql *sql, const struct instance *instance, const struct volume *volumes, size_t count,
                          struct arena *arena, struct pool_abilities *out, struct error *err)
{
    *out = (struct pool_abilities){.snapshots = true};
    for (size_t i = 0; i <= count; i++) {
        const int64_t pool = i < count ? volumes[i].pool_id : instance->pool_id;
        Covey__Internal__V1__PoolSpec *spec = NULL;
        bool snapshots = false;
        if (pool_spec_of(sql, pool, instance->member, &spec, arena, err) != STATUS_OK ||
            backup_pool_has_snapshots(sql, pool, instance->member, arena, &snapshots, err) != STATUS_OK) {
            return (int)err->code;
        }
        out->snapshots = out->snapshots && (snapshots || pool_is_xfs(spec));
        out->pauses = out->pauses || pool_is_xfs(spec);
        out->copying = replica_keeps_base(spec) ? out->copying : spec->name;
    }
    return STATUS_OK;
}

/* ---- failover ---- */

static int choose_count(struct sql *sql, struct protection_plan *plan, struct protection_step *step, struct error *err)
{
    const size_t requested = (size_t)plan->request->replicas, present = replicas_wanted(&step->next);
    size_t count = requested > 0 ? requested : REPLICAS_DEFAULT;
    const char *refusal = NULL;
    struct replica_shortage shortage;
    if (protection__count_possible(sql, &step->next, &plan->online, &count, &refusal, plan->arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (count == 0 || count < requested) {
        error_set(err, STATUS_FAILED_PRECONDITION, "%.*s", (int)strlen(refusal) - 1, refusal); /* without its period */
        return count == 0 ? offer_only_backups(plan, err) : STATUS_FAILED_PRECONDITION;
    }
    if (requested > 0 || present == 0) {
        set_number(plan, step, REPLICA_MEMBERS, (int64_t)count);
    }
    if (replicas_shortage(sql, &step->next, &plan->online, &shortage, plan->arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (shortage.reason != NULL) {
        ADD_TEXT(step->shown, warnings, plan->arena, "%s%s", shortage.reason,
                 shortage.lasting ? "" : " The rest follows when those members are back in service.");
    }
    return STATUS_OK;
}

static int choose_replicas(struct sql *sql, struct protection_plan *plan, struct protection_step *step,
                           struct error *err)
{
    struct arena *arena = plan->arena;
    struct followers followers;
    struct pool_abilities pools;
    if (choose_count(sql, plan, step, err) != STATUS_OK ||
        followers_load(sql, &step->next, arena, &followers, err) != STATUS_OK ||
        read_abilities(sql, &step->next, followers.volumes, followers.count, arena, &pools, err) != STATUS_OK) {
        return (int)err->code;
    }
    const int32_t loss_s = plan->request->max_loss;
    set_schedule(plan, step, REPLICA_SCHEDULE,
                 loss_s > 0 ? arena_printf(arena, "@within %" PRId32 "s", loss_s) : plan->request->replica_schedule,
                 pools.copying == NULL ? "* * * * *" : key_value(&instance_keys, REPLICA_SCHEDULE, NULL));
    const int64_t accepted_s = pace_accepted_s(&step->next);
    if (pools.copying != NULL && accepted_s > 0 && accepted_s * MS_PER_S < PACE_MINUTE_MS) {
        error_set(
            err, STATUS_FAILED_PRECONDITION,
            "A loss of less than a minute needs btrfs, ZFS or XFS, because each update in pool %s reads all files",
            pools.copying);
        return error_hint_shell(err, "move it and its volumes to such a pool, or accept a longer loss[ (--max-loss)]");
    }
    return STATUS_OK;
}

static int describe_failover(struct sql *sql, struct protection_plan *plan, struct protection_step *step,
                             const struct protection *next, struct error *err)
{
    struct arena *arena = plan->arena;
    const struct followers *followers = &next->followers;
    struct pool_abilities pools;
    if (next->shared && next->obstacle != NULL) {
        error_set(err, STATUS_FAILED_PRECONDITION, "It cannot fail over, because %s", next->obstacle);
        return offer_only_backups(plan, err);
    }
    if (next->shared) {
        ADD_TEXT(step->shown, effects, arena, "It is on shared storage, so it needs no replicas.");
        return STATUS_OK;
    }
    if (read_abilities(sql, next->instance, followers->volumes, followers->count, arena, &pools, err) != STATUS_OK) {
        return (int)err->code;
    }
    ADD_TEXT(step->shown, effects, arena, "%zu other member%s a replica%s, updated %s.%s", next->possible_replicas,
             next->possible_replicas == 1 ? " keeps" : "s keep",
             with_volumes(followers->volumes, followers->count, arena),
             protection__schedule_text(next->replica_schedule, arena),
             !pools.snapshots ? " Each update freezes it while its files are copied."
             : pools.pauses   ? " Each update pauses it for a moment."
                              : "");
    if (pace_accepted_s(next->instance) > 0) {
        ADD_TEXT(step->shown, effects, arena,
                 "If updates take too long for that, they are slowed down, and \"covey info\" and the doctor give the "
                 "true loss.");
    }
    return STATUS_OK;
}

/* ---- backups ---- */

static int choose_target(struct protection_plan *plan, struct protection_step *step, struct error *err)
{
    const char *target = plan->request->backup_target, **names = NULL;
    struct bucket bucket;
    const char *present = value_of(step, "backups.target");
    if (str_empty(target) && present != NULL && strchr(present, '@') == NULL) { /* see target_reference.h */
        target = present;
    }
    if (str_empty(target) && !rpc_views_server(plan->caller)) {
        error_invalid(err, "backup_target", "backup_target: must be named");
        error_hint_shell(err, "ask an administrator for the name[ (--backup-target)]");
        return offer_only_failover(plan, err);
    }
    const size_t count = str_empty(target) ? bucket_target_names(plan->arena, &names) : 0;
    if (str_empty(target) && count == 0) {
        error_set(err, STATUS_FAILED_PRECONDITION, "There is no backup target");
        error_hint_shell(err, "add one[ with \"covey backup target add\"]");
        return offer_only_failover(plan, err);
    }
    if (count > 1) {
        error_invalid(err, "backup_target", "backup_target: must be named");
        return error_hint(err, "there are %zu, such as %s and %s", count, names[0], names[1]);
    }
    target = count == 1 ? names[0] : target;
    protection__set(plan, step, "backups.target", target);
    return bucket_of_target(target, plan->arena, &bucket, err);
}

static int choose_backups(struct sql *sql, struct protection_plan *plan, struct protection_step *step,
                          struct error *err)
{
    const Covey__V1__ProtectInstancesRequest *request = plan->request;
    if (backup_check_project(sql, step->next.project, err) != STATUS_OK) {
        if (err->code != STATUS_PERMISSION_DENIED) {
            return (int)err->code;
        }
        error_hint(err, "an administrator can set restricted.backups=allow");
        return offer_only_failover(plan, err);
    }
    if (choose_target(plan, step, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (request->backup_keep > 0 || (!backup_schedule_is_active(value_of(step, "backups.schedule")) &&
                                     !retention_is_set(&step->next.expanded.config))) {
        set_number(plan, step, "backups.keep", request->backup_keep > 0 ? request->backup_keep : BACKUPS_KEPT_DEFAULT);
    }
    set_schedule(plan, step, "backups.schedule", request->backup_schedule, "@daily");
    return STATUS_OK;
}

static int describe_backups(struct sql *sql, struct protection_plan *plan, struct protection_step *step,
                            const struct protection *next, struct error *err)
{
    struct arena *arena = plan->arena;
    const struct backup_plan *keys = &next->backups.plan;
    struct volume *volumes = arena_alloc(arena, (next->backups.volume_count + 1) * sizeof *volumes);
    struct pool_abilities pools;
    size_t count = 0;
    for (size_t i = 0; i < next->backups.volume_count; i++) {
        if (next->backups.volumes[i].in_set) {
            volumes[count++] = *next->backups.volumes[i].volume;
        }
    }
    if (read_abilities(sql, next->instance, volumes, count, arena, &pools, err) != STATUS_OK) {
        return (int)err->code;
    }
    const bool freezes =
        count > 0 && !pools.snapshots && config_flag(&next->instance->expanded.config, "backups.freeze", true) != 0;
    ADD_TEXT(step->shown, effects, arena,
             "It is backed up to %s %s%s. Retention keeps at least the newest %" PRId64
             ", and deletes older scheduled backups.%s",
             keys->target, protection__schedule_text(keys->schedule, arena), with_volumes(volumes, count, arena),
             keys->keep.last,
             freezes ? " Each backup freezes it while its files are copied. That needs space for the copies in its "
                       "pool, and the doctor reports a backup that lacks it."
                     : "");
    return STATUS_OK;
}

/* ---- the cluster ---- */

static int64_t number_of(const struct protection_step *cluster, const char *key)
{
    return key_integer(&server_keys, key, value_of(cluster, key));
}

static void describe_automatic_failover(struct protection_plan *plan, bool was_on)
{
    struct protection_step *cluster = &plan->cluster;
    struct arena *arena = plan->arena;
    const int64_t after_s = protection__failover_s(number_of(cluster, FAILOVER_THRESHOLD_KEY)),
                  restore_s = number_of(cluster, FAILOVER_RESTORE_KEY);
    if (plan->shown->automatic) {
        ADD_TEXT(cluster->shown, effects, arena,
                 "Automatic failover %s for all instances with replicas or on shared storage. They start elsewhere "
                 "when their member has been silent for %s.",
                 was_on ? "is on" : "is turned on", protection__duration_text(after_s, arena));
        ADD_TEXT(cluster->shown, effects, arena, "That member starts none of its instances again until %s.",
                 restore_s > 0
                     ? arena_printf(arena, "it has been back for %s", protection__duration_text(restore_s, arena))
                     : "you run \"covey cluster restore\"");
    }
    ADD_TEXT(cluster->shown, effects, arena,
             "Fencing: to prevent two copies from running, a member kills such instances itself if it is cut off from "
             "the cluster, or covey is not running, for up to %s. They start again automatically.",
             protection__duration_text(lease_length(after_s * MS_PER_S) / MS_PER_S, arena));
}

static int choose_automatic_failover(struct protection_plan *plan, struct error *err)
{
    struct protection_step *cluster = &plan->cluster;
    const int64_t requested_s = plan->request->failover_after;
    const bool was_on = number_of(cluster, FAILOVER_THRESHOLD_KEY) > 0;
    if (requested_s > 0 && plan->caller->restricted) {
        return error_set(err, STATUS_PERMISSION_DENIED,
                         "failover_after: applies to the whole cluster, so only an administrator may set it");
    }
    if (plan->member_count < FAILOVER_MEMBERS_MIN) {
        ADD_TEXT(cluster->shown, warnings, plan->arena,
                 "Nothing fails over automatically with two members, because one alone is no majority. Add a third, "
                 "which need not run instances, and protect the instances again.");
    } else if (!was_on && plan->caller->restricted) {
        ADD_TEXT(cluster->shown, warnings, plan->arena,
                 "Nothing fails over automatically until an administrator sets " FAILOVER_THRESHOLD_KEY ".");
    } else {
        plan->shown->automatic = true;
        if (!was_on || requested_s > 0) {
            set_number(plan, cluster, FAILOVER_THRESHOLD_KEY,
                       requested_s > 0 ? requested_s : FAILOVER_THRESHOLD_DEFAULT_S);
        }
        if (!was_on && number_of(cluster, FAILOVER_RESTORE_KEY) == 0) {
            set_number(plan, cluster, FAILOVER_RESTORE_KEY, FAILOVER_RESTORE_DEFAULT_S);
        }
    }
    if (was_on || plan->shown->automatic) {
        describe_automatic_failover(plan, was_on);
    }
    return STATUS_OK;
}

/* The oldest record has the values from before any request. */
static int share_cluster_record(struct sql *sql, struct protection_plan *plan, struct error *err)
{
    struct settings former = {0};
    struct sql_stmt *row =
        sql_query(sql, "SELECT value FROM instances_config WHERE key = ?1 AND instr(value, ?2) > 0 ORDER BY id LIMIT 1",
                  "ss", PROTECTION_RECORD_KEY, FAILOVER_THRESHOLD_KEY "=");
    if (sql_next(row)) {
        const struct settings other = protection__read_record(sql_text(row, 0), plan->arena);
        protection__inherit(&former, &other, plan->arena);
    }
    protection__inherit(&former, &plan->cluster.record, plan->arena);
    for (size_t i = 0; i < plan->step_count; i++) {
        protection__inherit(&plan->steps[i].record, &former, plan->arena);
    }
    return sql_done(row, err);
}

/* ---- the plan ---- */

/* The sentences come from the assessment of the chosen keys, on which the schedules will act. */
static int describe_step(struct sql *sql, struct protection_plan *plan, struct protection_step *step, struct error *err)
{
    const unsigned scope = (plan->shown->failover ? GAP_FAILOVER : 0) | (plan->shown->backups ? GAP_BACKUPS : 0);
    struct protection next;
    if (protection__assess(sql, &step->next, &plan->online, plan->arena, &next, err) != STATUS_OK ||
        (plan->shown->failover && describe_failover(sql, plan, step, &next, err) != STATUS_OK) ||
        (plan->shown->backups && describe_backups(sql, plan, step, &next, err) != STATUS_OK)) {
        return (int)err->code;
    }
    for (size_t i = 0; i < next.gap_count; i++) {
        if ((next.gaps[i].scope & scope) != 0) {
            ADD_TEXT(step->shown, warnings, plan->arena, "%s", next.gaps[i].text);
        }
    }
    next.gap_count = 0; /* all of them have been named */
    protection__compare(&step->now, &next, &step->shown->warnings, &step->shown->n_warnings, plan->arena);
    return STATUS_OK;
}

static int choose_step(struct sql *sql, struct protection_plan *plan, struct protection_step *step, struct error *err)
{
    if (step->next.ephemeral) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "It is ephemeral, so any stop deletes it");
    }
    if (settings_get(&step->before, QUOTA_LEFT) != NULL) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "It is the old copy that a failover has left behind");
    }
    if ((plan->shown->failover && !step->now.shared && choose_replicas(sql, plan, step, err) != STATUS_OK) ||
        (plan->shown->backups && choose_backups(sql, plan, step, err) != STATUS_OK)) {
        return (int)err->code;
    }
    return describe_step(sql, plan, step, err);
}

/* Only those who may read the server's keys learn of the receivers. */
static int check_receivers(struct sql *sql, struct protection_plan *plan, struct error *err)
{
    int64_t keys = 0;
    const int status =
        sql_get_int(sql, &keys, err, "SELECT count(*) FROM config WHERE key LIKE ?1", "s", RECEIVER_PREFIX "%.type");
    if (status == STATUS_OK && keys == 0 && rpc_views_server(plan->caller)) {
        ADD_TEXT(
            plan->cluster.shown, warnings, plan->arena,
            "No alert receiver is configured, so nobody is notified of a failed backup or a failover. Add one with "
            "\"covey alert add\".");
    }
    return status;
}

int protection__choose(struct sql *sql, struct protection_plan *plan, struct error *err)
{
    const Covey__V1__ProtectInstancesRequest *request = plan->request;
    plan->shown->failover = !request->no_failover && plan->member_count > 1;
    plan->shown->backups = !request->no_backups;
    if (!request->no_failover && !plan->shown->failover) {
        if (request->no_backups || protection__has_failover_options(request)) {
            return error_set(err, STATUS_FAILED_PRECONDITION, "Failover needs a cluster of several hosts");
        }
        ADD_TEXT(plan->cluster.shown, warnings, plan->arena, "There is only one host, so nothing can fail over.");
    }
    for (size_t i = 0; i < plan->step_count; i++) {
        if (choose_step(sql, plan, &plan->steps[i], err) != STATUS_OK) {
            return error_prefix(err, "Instance \"%s\"", plan->steps[i].next.name);
        }
    }
    if (plan->shown->failover &&
        (choose_automatic_failover(plan, err) != STATUS_OK || share_cluster_record(sql, plan, err) != STATUS_OK)) {
        return (int)err->code;
    }
    return check_receivers(sql, plan, err);
}
