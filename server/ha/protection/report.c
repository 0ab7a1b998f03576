/* What the loss of an instance's host, or of all hosts, would cost. Every age is that of a copy that a failover or a
 * recovery would use now. Schedules are only mentioned. */
#include "protection.h"

#include "server/ha/forecast/single.h"
#include "server/ha/replicas/newer_copies.h"
#include "server/ha/replicas/pace.h"
#include "server/ha/replicas/replicas.h"
#include "server/ha/replicas/salvage.h"
#include "server/model/backups/copy_age.h"
#include "server/services/backups/ages.h"
#include "server/services/backups/bucket.h"
#include "server/services/ceph/ceph.h"
#include "server/services/instances/policy/protection_record.h"
#include "server/services/volumes/nfs.h"
#include <inttypes.h>

enum {
    BYTES_PER_MB = 1000000,
    ASSUMED_BYTES_PER_SECOND = 100 * BYTES_PER_MB, /* a gigabit link */
};

struct report {
    const Covey__V1__GetInstanceProtectionRequest *request;
    struct arena *arena;
    struct online_members online;
    struct protection now;
    struct replica_assessment replicas;
    int64_t salvage_ns;       /* the date of a complete replica that only a promotion would use, or 0 */
    const char *newer_copies; /* sentences, each after a space */
    int64_t member_count;
    bool pool_outlives_hosts; /* its pool is shared, and not on the members' own disks */
    const char *failure;      /* of its last backup to the schedule's target, or NULL */

    struct usable_backup backup;
    const char *target;   /* of that backup */
    struct error problem; /* of a target that could not be read */
    Covey__V1__InstanceProtection *out;
};

int64_t protection__failover_s(int64_t threshold_s)
{
    const int64_t offline_s = config_int("cluster.offline_threshold");
    return threshold_s > offline_s ? threshold_s : offline_s;
}

static int find_salvage(struct sql *sql, struct report *in, struct error *err)
{
    const struct replica_wish wish = {
        .instance = in->now.instance, .online = &in->online, .level_max = SALVAGE_COMPLETE};
    struct replica_choice choice;
    if (in->replicas.usable > 0 || in->replicas.count == 0) {
        return STATUS_OK;
    }
    if (replica_choice_make(sql, &wish, in->arena, &choice, err) != STATUS_OK) {
        return (int)err->code;
    }
    in->salvage_ns = choice.chosen != NULL ? replica_date_ns(choice.chosen->replica) : 0;
    return STATUS_OK;
}

/* While its member is online, the instance itself is the newest copy, except after a failover. */
static int find_newer_copies(struct sql *sql, struct report *in, struct error *err)
{
    const struct instance *instance = in->now.instance;
    const struct replica_status *usable = NULL;
    for (size_t i = 0; i < in->replicas.count && usable == NULL; i++) {
        usable = in->replicas.items[i].problem == NULL ? &in->replicas.items[i] : NULL;
    }
    in->newer_copies = "";
    const int status = newer_copies_add_lost(sql, instance, 0, in->arena, &in->newer_copies, err);
    if (status != STATUS_OK || usable == NULL || members_contain(in->online.ids, in->online.count, instance->member)) {
        return status;
    }
    if (newer_copies_add_replicas(sql, instance, usable->replica, NULL, in->arena, &in->newer_copies, err) !=
        STATUS_OK) {
        return (int)err->code;
    }
    return newer_copies_add_backup(sql, instance, usable, in->arena, &in->newer_copies, err);
}

static int read_report(struct sql *sql, void *ud, struct error *err)
{
    struct report *in = ud;
    bool on_members = false;
    if (protection__load(sql, in->request->project, in->request->instance, &in->online, in->arena, &in->now, err) !=
            STATUS_OK ||
        protection__count_members(sql, &in->member_count, err) != STATUS_OK ||
        backup_last_failure(sql, STORED_INSTANCE, in->now.instance->id, in->now.backups.plan.target, in->arena,
                            &in->failure, err) != STATUS_OK ||
        (in->now.shared && ceph_holds_pool(sql, in->now.instance->pool_id, &on_members, err) != STATUS_OK)) {
        return (int)err->code;
    }
    in->pool_outlives_hosts = in->now.shared && !on_members;
    if (replicas_assess(sql, in->now.instance, &in->online, NULL, in->arena, &in->replicas, err) != STATUS_OK ||
        find_newer_copies(sql, in, err) != STATUS_OK) {
        return (int)err->code;
    }
    return find_salvage(sql, in, err);
}

/* Returns the changes that the copy lacks, in words. */
static const char *describe_age(const Covey__V1__LossCost *cost, struct arena *arena)
{
    if (cost->age_unknown) {
        return "an unknown amount of changes, because the copy is dated in the future";
    }
    return arena_printf(arena, "the last %s of changes", protection__duration_text(cost->data_loss_seconds, arena));
}

static Covey__V1__LossCost *new_cost(const char *outcome, struct arena *arena)
{
    Covey__V1__LossCost *cost = arena_alloc(arena, sizeof *cost);
    covey__v1__loss_cost__init(cost);
    cost->outcome = (char *)outcome;
    return cost;
}

/* ---- all hosts ---- */

static bool is_better(const struct usable_backup *found, const struct usable_backup *known)
{
    if (found->created_ns == 0 || known->created_ns == 0) {
        return found->created_ns != 0;
    }
    return found->is_future != known->is_future ? known->is_future : found->created_ns > known->created_ns;
}

static void try_target(struct report *in, const char *target)
{
    struct backup_subject subject = protection__subject(&in->now, in->arena);
    struct usable_backup found;
    struct error problem = ERROR_INIT;
    subject.may_be_restored = true;
    if (backup_find_usable(target, &subject, in->arena, &found, &problem) != STATUS_OK) {
        in->problem = in->problem.code == STATUS_OK ? problem : in->problem;
    } else if (is_better(&found, &in->backup)) {
        in->backup = found;
        in->target = target;
    }
}

/* Other targets are read only if the schedule's has no backup, and the leader knows of one elsewhere. */
static void find_backup(struct report *in)
{
    const char *own = in->now.backups.plan.target, **names = NULL;
    if (!str_empty(own)) {
        try_target(in, own);
    }
    const struct instance *instance = in->now.instance;
    if (in->backup.created_ns > 0 || (!backup_is_stored(STORED_INSTANCE, instance->id) &&
                                      backup_newest_stored_ns(STORED_INSTANCE, instance->id) == 0)) {
        return;
    }
    const size_t count = bucket_target_names(in->arena, &names);
    for (size_t i = 0; i < count; i++) {
        if (!str_eq(names[i], own)) {
            try_target(in, names[i]);
        }
    }
}

static const char *describe_backup_schedule(const struct report *in)
{
    const struct backup_policy *policy = &in->now.backups;
    if (policy->obstacle == BACKUP_OBSTACLE_NO_SCHEDULE || str_empty(policy->plan.target)) {
        return "No backups to a target are scheduled.";
    }
    if (policy->obstacle == BACKUP_OBSTACLE_PROJECT) {
        return "Its scheduled backups fail, because its project lacks restricted.backups=allow.";
    }
    if (policy->obstacle == BACKUP_OBSTACLE_TARGET_GONE) {
        return "Its scheduled backups fail, because its backups.target does not exist.";
    }
    if (config_restore_unconfirmed()) {
        return "Its backups are paused until \"covey backup confirm\".";
    }
    return arena_printf(in->arena, "Backups are scheduled %s%s.",
                        protection__schedule_text(policy->plan.schedule, in->arena),
                        in->failure != NULL ? ", but the last one has failed" : "");
}

static Covey__V1__LossCost *judge_total_loss(const struct report *in)
{
    struct arena *arena = in->arena;
    const struct usable_backup *backup = &in->backup;
    Covey__V1__LossCost *cost = NULL;
    if (backup->created_ns == 0 && in->problem.code != STATUS_OK) {
        cost = new_cost("unknown", arena);
        const bool may_have_others =
            in->problem.code == STATUS_DATA_LOSS || in->problem.code == STATUS_INVALID_ARGUMENT;
        cost->summary = arena_printf(
            arena, "%s: %s", may_have_others ? "The loss is not known" : "No backup can be used now", in->problem.text);
        return cost;
    }
    if (backup->created_ns == 0) {
        cost = new_cost("lost", arena);
        cost->summary = arena_printf(arena, "%s, because no target has a backup of it. %s",
                                     in->pool_outlives_hosts ? "Only its shared pool would have its data"
                                                             : "All its data would be lost",
                                     describe_backup_schedule(in));
        return cost;
    }
    const int64_t limit = backup->bytes_per_second,
                  rate = limit > 0 && limit < ASSUMED_BYTES_PER_SECOND ? limit : ASSUMED_BYTES_PER_SECOND;
    cost = new_cost("manual", arena);
    cost->age_unknown = backup->is_future;
    cost->data_loss_seconds = copy_age_s(backup->is_future ? backup->created_ns : backup->oldest_ns,
                                         in->now.instance->created_ns, time_unix_ns());
    cost->downtime_seconds = backup->bytes / rate + 1;
    cost->summary =
        arena_printf(arena,
                     "Its backup in %s lacks %s. It would be down until you have set up a new host and restored "
                     "%" PRId64 " MB, which takes about %s at %g MB/s. %s",
                     in->target, describe_age(cost, arena), backup->bytes / BYTES_PER_MB + 1,
                     protection__duration_text(cost->downtime_seconds, arena), (double)rate / BYTES_PER_MB,
                     describe_backup_schedule(in));
    return cost;
}

/* ---- its own host ---- */

/* Sets the age of the usable replica on `member`, or with NULL the newest, and returns describe_age(). */
static const char *state_replica_age(const struct report *in, Covey__V1__LossCost *cost, const char *member,
                                     int64_t age_s)
{
    const struct replica_status *found = NULL;
    for (size_t i = 0; i < in->replicas.count && found == NULL; i++) {
        const struct replica_status *one = &in->replicas.items[i];
        if (one->problem == NULL && (member == NULL || str_eq(one->replica->location, member))) {
            found = one;
        }
    }
    if (found != NULL && found->lossless) {
        cost->data_loss_seconds = 0;
        return "no changes";
    }
    cost->age_unknown = found != NULL && found->in_future;
    cost->data_loss_seconds = age_s;
    struct pace_report pace;
    if (found != NULL && pace_report(in->now.instance, &pace) && found->replica->taken_ns >= pace.equal_taken_ns &&
        pace.equal_s < age_s) {
        cost->data_loss_seconds = pace.equal_s;
    }
    return describe_age(cost, in->arena);
}

static const char *describe_updates(const struct report *in)
{
    const char *schedule = protection__schedule_text(in->now.replica_schedule, in->arena);
    struct pace_report pace;
    if (!pace_report(in->now.instance, &pace) || pace.loss_s <= pace.accepted_s) {
        return arena_printf(in->arena, "Its replicas are updated %s.", schedule);
    }
    return arena_printf(in->arena, "Its replicas should be updated %s, but that has lately taken up to %s%s.", schedule,
                        protection__duration_text(pace.loss_s, in->arena),
                        pace.is_too_costly ? ", because not all its pools are on btrfs, ZFS or XFS" : "");
}

static Covey__V1__LossCost *judge_failover(const struct report *in, const Covey__V1__InstanceForecast *forecast)
{
    struct arena *arena = in->arena;
    Covey__V1__LossCost *cost = new_cost("automatic", arena);
    cost->downtime_seconds = protection__failover_s(config_int(FAILOVER_THRESHOLD_KEY));
    const char *after = protection__duration_text(cost->downtime_seconds, arena);
    if (in->now.shared) {
        cost->summary =
            arena_printf(arena, "It would fail over after about %s, and lose no data that it has synced.", after);
        return cost;
    }
    const char *loses = state_replica_age(in, cost, forecast->target, forecast->data_loss_seconds);
    cost->summary =
        arena_printf(arena, "It would fail over after about %s, and lose %s. %s", after, loses, describe_updates(in));
    return cost;
}

/* Without a failover, the best remaining copy counts. */
static Covey__V1__LossCost *judge_outage(const struct report *in, const char *reason)
{
    struct arena *arena = in->arena;
    const Covey__V1__LossCost *total = in->out->total_loss;
    Covey__V1__LossCost *cost = new_cost("manual", arena);
    const char *data = NULL;
    if (in->now.shared) {
        data = "Its shared pool would keep its data.";
    } else if (in->replicas.usable > 0) {
        const int64_t age_s = copy_age_s(in->replicas.newest_usable_ns, in->now.instance->created_ns, time_unix_ns());
        data = arena_printf(arena, "Its newest replica lacks %s.", state_replica_age(in, cost, NULL, age_s));
    } else if (in->salvage_ns > in->backup.created_ns) {
        cost->age_unknown = copy_is_future(in->salvage_ns, time_unix_ns());
        cost->data_loss_seconds = copy_age_s(in->salvage_ns, in->now.instance->created_ns, time_unix_ns());
        data = arena_printf(arena, "Its last complete replica lacks %s.", describe_age(cost, arena));
    } else if (in->salvage_ns != 0) { /* such a replica gets no updates */
        *cost = *total;
        data = "Its backup is newer than its last complete replica.";
    } else {
        *cost = *total;
        data = str_eq(total->outcome, "lost") ? "All its data would be lost with the host's disks."
                                              : "Only a backup could replace the host's disks.";
    }
    cost->summary = arena_printf(arena, "It would stay down. %s %s", reason, data);
    return cost;
}

static void add_warnings(const struct report *in)
{
    if (*in->newer_copies != '\0') {
        ADD_TEXT(in->out, warnings, in->arena, "%s", in->newer_copies + 1);
    }
    if (in->replicas.usable > 0 && *in->replicas.left_behind != '\0') {
        ADD_TEXT(in->out, warnings, in->arena, "%s", in->replicas.left_behind + 1);
    }
    if (in->backup.lacking_count > 0) {
        ADD_TEXT(in->out, warnings, in->arena, "The backup in %s lacks %s.", in->target,
                 protection__volumes_text(in->backup.lacking, in->backup.lacking_count, in->arena));
    }
    for (size_t i = 0; i < in->backup.reservation_count; i++) {
        ADD_TEXT(in->out, warnings, in->arena, "%s", in->backup.reservations[i]);
    }
    if (in->failure != NULL && protection__has_backups(&in->now)) {
        ADD_TEXT(in->out, warnings, in->arena, "The last backup has failed: %s", in->failure);
    }
    if (in->backup.created_ns > 0 && in->problem.code != STATUS_OK) {
        ADD_TEXT(in->out, warnings, in->arena, "Other backups cannot be used now: %s", in->problem.text);
    }
    /* The gaps in its replicas have been named above, as far as replicas exist. */
    const bool has_copy = in->backup.created_ns > 0 || in->replicas.usable > 0 || in->now.shared;
    for (size_t i = 0; i < in->now.gap_count && has_copy; i++) {
        if ((in->now.gaps[i].scope & GAP_BACKUPS) != 0) {
            ADD_TEXT(in->out, warnings, in->arena, "%s", in->now.gaps[i].text);
        }
    }
}

static const char *describe_volume_backups(const struct report *in, const struct volume_policy *one)
{
    const struct backup_plan *plan = &one->plan;
    if (!backup_schedule_is_active(plan->schedule)) {
        return !str_empty(plan->schedule) && volume_has_directory(one->volume)
                   ? "It is not in the backups: it is an existing directory on NFS, and its backups.schedule is @never."
               : !str_empty(plan->schedule)
                   ? arena_printf(in->arena, "It is not in the backups, because its backups.schedule is %s.",
                                  plan->schedule)
                   : "It gets no scheduled backups, because neither it nor this instance has a schedule with a target.";
    }
    return arena_printf(in->arena, "It is in the backups%s: %s, to %s.", one->in_set ? " of this instance" : "",
                        protection__schedule_text(plan->schedule, in->arena),
                        str_empty(plan->target) ? "files on its member" : plan->target);
}

static void add_volumes(const struct report *in)
{
    const struct backup_policy *policy = &in->now.backups;
    in->out->volumes = arena_alloc(in->arena, (policy->volume_count + 1) * sizeof(void *));
    for (const struct volume_policy *one = policy->volumes; one < policy->volumes + policy->volume_count; one++) {
        Covey__V1__VolumeProtection *shown = arena_alloc(in->arena, sizeof *shown);
        covey__v1__volume_protection__init(shown);
        shown->pool = (char *)one->volume->pool;
        shown->name = (char *)one->volume->name;
        shown->scheduled = backup_schedule_is_active(one->plan.schedule);
        shown->summary = (char *)describe_volume_backups(in, one);
        in->out->volumes[in->out->n_volumes++] = shown;
    }
}

int protection__report(struct rpc_call *call, const Covey__V1__GetInstanceProtectionRequest *request,
                       Covey__V1__InstanceProtection **response, struct error *err, void *ud)
{
    struct report in = {.request = request, .arena = rpc_arena(call), .problem = ERROR_INIT};
    const Covey__V1__InstanceForecast *forecast = NULL;
    online_members(&in.online, in.arena);
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_report, &in, NULL, err) != STATUS_OK ||
        (in.member_count > 1 && forecast_instance(in.now.instance, in.arena, &forecast, err) != STATUS_OK)) {
        return (int)err->code;
    }
    find_backup(&in);
    in.out = arena_alloc(in.arena, sizeof *in.out);
    covey__v1__instance_protection__init(in.out);
    in.out->undoable = settings_get(&in.now.instance->own.config, PROTECTION_RECORD_KEY) != NULL;
    in.out->total_loss = judge_total_loss(&in);
    if (forecast != NULL) {
        in.out->host_loss = forecast->fails_over ? judge_failover(&in, forecast) : judge_outage(&in, forecast->reason);
    }
    add_warnings(&in);
    add_volumes(&in);
    *response = in.out;
    return STATUS_OK;
}
