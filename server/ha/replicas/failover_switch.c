/* The write that switches an instance to its replica on another member. The copy on the lost member becomes a separate,
 * stopped instance, with the snapshots and backups that only that member has. Nothing is discarded, and that instance
 * never starts automatically. */
#include "failover.h"

#include "server/core/base/quota.h"
#include "server/core/warnings/warnings.h"
#include "server/services/instances/admission/nics.h"
#include "server/services/instances/create/copy_source.h"
#include "server/services/instances/guest/guest_changes.h"
#include "server/services/instances/machines/saved_state.h"
#include "server/services/instances/move/relocate.h"
#include "server/services/instances/run/due_start.h"
#include "server/services/instances/run/power.h"
#include "server/services/snapshots/references.h"
#include <stdlib.h>
#include <string.h>

enum { NAME_BYTES_MAX = 63 };

struct switchover {
    struct failover_switch *in;
    struct instance *now;
    struct replica_assessment replicas;
    const struct replica *chosen;
};

/* ---- the copy on the lost member ---- */

static int free_name(struct sql *sql, const struct instance *now, struct arena *arena, char **out, struct error *err)
{
    static const char taken[] = "SELECT count(*) FROM instances WHERE project_id = ?1 AND name = ?2";
    int64_t count = 1;
    for (unsigned i = 1; count > 0; i++) {
        const char *end = i == 1 ? "-lost" : arena_printf(arena, "-lost%u", i);
        const int room = NAME_BYTES_MAX - (int)strlen(end);
        *out = arena_printf(arena, "%.*s%s", room, now->name, end);
        if (sql_get_int(sql, &count, err, taken, "is", now->project_id, *out) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

static int store_settings(struct sql *sql, const struct switchover *work, int64_t left, struct error *err)
{
    struct arena *arena = work->in->arena;
    struct spec own = {0}, expanded = {0};
    const char *image = copy_source_settings(&work->now->own, &own, arena);
    change_volumes_attach_left(&work->in->volumes, work->now, &own, arena);
    guest_renew_id(&own.config, arena);
    settings_set(&own.config, "volatile.base_image", image, arena);
    settings_set(&own.config, POWER_KEY, "STOPPED", arena);
    settings_set(&own.config, "boot.autostart", "false", arena);
    settings_set(&own.config, REPLICA_MEMBERS, "0", arena);
    settings_set(&own.config, QUOTA_LEFT, "true", arena);
    /* The schedule would replace the backups from before the failure, and would also apply to the attached volumes. */
    if (!str_empty(settings_get(&work->now->expanded.config, "backups.schedule"))) {
        settings_set(&own.config, "backups.schedule", "@never", arena);
    }
    if (instance_expand(sql, work->now->profile_ids, work->now->profile_count, &own, &expanded, arena, err) !=
            STATUS_OK ||
        instance_fill_volatile(sql, &own, &expanded.devices, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (spec_store(sql, "instance", left, &own, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    return instance_nics_hook(sql, NIC_COPY, left, err);
}

static int keep_lost_copy(struct sql *sql, const struct switchover *work, struct error *err)
{
    const struct instance *now = work->now;
    struct arena *arena = work->in->arena;
    char *name = NULL;
    if (free_name(sql, now, arena, &name, err) != STATUS_OK) {
        return (int)err->code;
    }
    work->in->left = name;
    const char *description =
        arena_printf(arena, "Data that failed member %s held for instance %s", now->member_name, now->name);
    int status =
        sql_exec(sql, err,
                 "INSERT INTO instances (node_id, project_id, name, architecture, type, stateful, creation_date,"
                 " last_use_date, description, storage_pool_id, volume, volume_settings) SELECT node_id,"
                 " project_id, ?2, architecture, type, 0, creation_date, last_use_date, ?3,"
                 " storage_pool_id, ?4, volume_settings FROM instances WHERE id = ?1",
                 "isss", now->id, name, description, !str_empty(now->volume) ? now->volume : instance_uuid(now));
    if (status != STATUS_OK) {
        return status;
    }
    const int64_t left = sql_last_id(sql);
    static const char *const moves[] = {
        "INSERT INTO instances_profiles (instance_id, profile_id, apply_order) SELECT ?2, profile_id, apply_order"
        " FROM instances_profiles WHERE instance_id = ?1",
        "UPDATE instances_snapshots SET instance_id = ?2 WHERE instance_id = ?1",
        "UPDATE backups SET instance_id = ?2 WHERE instance_id = ?1",
    };
    for (size_t i = 0; i < sizeof moves / sizeof *moves && status == STATUS_OK; i++) {
        status = sql_exec(sql, err, moves[i], "ii", now->id, left);
    }
    if (status != STATUS_OK ||
        change_volumes(sql, now, work->chosen->member, left, arena, &work->in->volumes, err) != STATUS_OK) {
        return (int)err->code;
    }
    return store_settings(sql, work, left, err);
}

/* ---- the instance on its new member ---- */

/* The instance keeps the snapshots of which the new member has replicas. Replicas of its other snapshots become
 * orphans, which the leader's sweep removes. */
static int take_snapshots(struct sql *sql, const struct switchover *work, struct error *err)
{
    int status = STATUS_OK;
    for (size_t i = 0; i < work->replicas.row_count && status == STATUS_OK; i++) {
        const struct replica *one = &work->replicas.rows[i];
        if (one->snapshot == 0 || one->member != work->chosen->member || one->pool_id != work->chosen->pool_id) {
            continue;
        }
        status = sql_exec(sql, err,
                          "INSERT INTO instances_snapshots (instance_id, name, volume, creation_date, expiry_date,"
                          " instance, volume_settings) SELECT ?1, name, ?3, creation_date, expiry_date, instance,"
                          " volume_settings FROM instances_snapshots WHERE id = ?2",
                          "iis", work->now->id, one->snapshot, one->volume);
        const int64_t copy = sql_last_id(sql);
        if (status == STATUS_OK) {
            status = references_copy_pending(sql, one->snapshot, copy, err);
        }
        if (status == STATUS_OK) {
            status = saved_state_pass_snapshot(sql, work->now, one->snapshot, copy, err);
        }
        if (status == STATUS_OK) {
            status = sql_exec(sql, err, "DELETE FROM instances_replicas WHERE id = ?1", "i", one->id);
        }
    }
    return status;
}

/* The data that a verification has doubted stays with the lost copy. */
static int end_holds(struct sql *sql, const struct switchover *work, struct error *err)
{
    const struct instance *now = work->now;
    const char *url = instance_url(work->in->arena, "instances", now->project, now->name);
    if (work->chosen->state == REPLICA_HELD &&
        warnings_settle(sql, WARNING_REPLICA_UNVERIFIED, url, time_unix_ns(), err) != STATUS_OK) {
        return (int)err->code;
    }
    return replicas_release(sql, now->id, err);
}

static int switch_to_replica(struct sql *sql, struct switchover *work, struct error *err)
{
    const struct instance *now = work->now;
    const struct replica *chosen = work->chosen;
    if (take_snapshots(sql, work, err) != STATUS_OK || saved_state_fail_over(sql, now, err) != STATUS_OK ||
        sql_exec(sql, err, "UPDATE instances SET node_id = ?2, volume = ?3, operation = ?4 WHERE id = ?1", "iiss",
                 now->id, (int64_t)chosen->member, chosen->volume,
                 work->in->operation != NULL ? work->in->operation : "") != STATUS_OK ||
        instance_nics_hook(sql, NIC_MOVE, now->id, err) != STATUS_OK ||
        sql_exec(sql, err, "DELETE FROM instances_replicas WHERE id = ?1", "i", chosen->id) != STATUS_OK ||
        end_holds(sql, work, err) != STATUS_OK ||
        change_release_base(sql, now, chosen->member, chosen->pool_id, chosen->volume, err) != STATUS_OK ||
        replica_parts_drop_orphans(sql, now->id, err) != STATUS_OK ||
        placement_record(sql, now->id, "", &work->replicas.place, work->in->arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    return settings_get(&now->own.config, EVACUATION_ORIGIN) ==
                   NULL /* the first origin stays until the instance has returned there */
               ? config_put(sql, now->id, EVACUATION_ORIGIN, now->member_name, err)
               : instance_came_home(sql, now->id, chosen->member, err);
}

int failover_switch_write(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    struct failover_switch *in = ud;
    struct switchover work = {.in = in};
    const bool ordered = in->gone || in->target != 0; /* by an administrator */
    int64_t due = 0;
    in->done = false;
    if (sql_get_int(sql, &due, err, "SELECT count(*) FROM instances i WHERE i.id = ?3 AND" TO_BE_TAKEN, "iii",
                    (int64_t)in->from, (int64_t)ordered, in->instance) != STATUS_OK) {
        return (int)err->code;
    }
    if (due == 0) {
        return in->target != 0 ? error_set(err, STATUS_FAILED_PRECONDITION, "The instance was changed meanwhile")
                               : STATUS_OK;
    }
    if (instance_load_id(sql, in->instance, in->arena, &work.now, err) != STATUS_OK ||
        replicas_assess(sql, work.now, &in->online, NULL, in->arena, &work.replicas, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (work.replicas.suspended && !ordered) {
        return STATUS_OK;
    }
    const struct replica_status *chosen = replica_choose(&work.replicas, in->target);
    if (chosen == NULL) {
        return error_set(err, STATUS_FAILED_PRECONDITION,
                         "No member that has a replica of instance \"%s\" can run it at the moment (%s)",
                         work.now->name,
                         work.replicas.problems != NULL ? work.replicas.problems : "the replica was deleted");
    }
    work.chosen = chosen->replica;
    in->was = work.now;
    in->left_behind = work.replicas.left_behind;
    in->member = work.chosen->member;
    if (followers_load(sql, work.now, in->arena, &in->volumes.followers, err) != STATUS_OK ||
        keep_lost_copy(sql, &work, err) != STATUS_OK || switch_to_replica(sql, &work, err) != STATUS_OK ||
        change_volumes_attach_in_snapshots(sql, &in->volumes, err) != STATUS_OK ||
        (in->operation != NULL && due_start_put(sql, in->instance, in->operation, err) != STATUS_OK) ||
        failover_warning_raise(sql, in, chosen, err) != STATUS_OK) {
        return (int)err->code;
    }
    in->done = true;
    return STATUS_OK;
}
