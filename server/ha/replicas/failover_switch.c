/* The write that switches an instance to its replica on another member. Nothing is discarded; see
 * lost_copy.h. */
#include "failover.h"

#include "lost_copy.h"
#include "lost_replicas.h"
#include "proto/rpc/refusal.h"
#include "replica_exchange.h"
#include "server/core/warnings/warnings.h"
#include "server/services/instances/admission/nics.h"
#include "server/services/instances/machines/saved_state.h"
#include "server/services/instances/move/relocate.h"
#include "server/services/instances/run/due_start.h"
#include "server/services/instances/run/power.h"
#include "server/services/volumes/lineages.h"
#include "server/services/volumes/unused_failover.h"
#include <stdlib.h>
#include <string.h>

struct switchover {
    struct failover_switch *in;
    struct instance *now;
    struct replica_choice choice;
    const struct replica *chosen;
};

/* ---- the copies that have more than the chosen replica ---- */

static int keep_lost_copies(struct sql *sql, const struct switchover *work, struct error *err)
{
    struct failover_switch *in = work->in;
    struct lost_replicas others = {.arena = in->arena, .instance = work->now, .chosen = work->chosen};
    int64_t left = 0;
    if (lost_replicas_find(sql, &others, err) != STATUS_OK ||
        lost_copy_insert(sql, work->now, in->arena, &left, &in->left, err) != STATUS_OK ||
        change_volumes(sql, work->now, work->chosen->member, left, in->arena, &in->volumes, err) != STATUS_OK ||
        lost_copy_configure(sql, work->now, &in->volumes, in->arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    return lost_replicas_keep(sql, &others, err);
}

/* ---- the instance on its new member ---- */

/* The instance keeps the snapshots of which the new member has replicas, and the other members keep their replicas of
 * those. Replicas of its other snapshots become orphans, which the leader's sweep removes. */
static int take_snapshots(struct sql *sql, const struct switchover *work, struct error *err)
{
    int status = STATUS_OK;
    for (size_t i = 0; i < work->choice.assessment.row_count && status == STATUS_OK; i++) {
        const struct replica *one = &work->choice.assessment.rows[i];
        if (one->snapshot == 0 || one->member != work->chosen->member || one->pool_id != work->chosen->pool_id) {
            continue;
        }
        int64_t copy = 0;
        status = replica_take_snapshot(sql, work->now, one, work->now->id, &copy, err);
        if (status == STATUS_OK && copy != 0) {
            status = sql_exec(
                sql, err, "UPDATE instances_replicas SET snapshot_id = ?3 WHERE instance_id = ?1 AND snapshot_id = ?2",
                "iii", work->now->id, one->snapshot, copy);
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

static int adapt_to_replica(struct sql *sql, const struct switchover *work, struct error *err)
{
    const struct instance *next = &work->choice.next;
    if (work->choice.level != SALVAGE_AS_IS) {
        return STATUS_OK;
    }
    if (spec_replace(sql, "instance", next->id, &work->now->own, &next->own, err) != STATUS_OK) {
        return (int)err->code;
    }
    return sql_exec(sql, err, "UPDATE instances SET storage_pool_id = ?2 WHERE id = ?1", "ii", next->id, next->pool_id);
}

static int take_root(struct sql *sql, const struct switchover *work, struct error *err)
{
    const struct instance *now = work->now;
    const struct replica *chosen = work->chosen;
    if (saved_state_fail_over(sql, now, err) != STATUS_OK ||
        sql_exec(sql, err, "UPDATE instances SET node_id = ?2, volume = ?3, operation = ?4 WHERE id = ?1", "iiss",
                 now->id, (int64_t)chosen->member, chosen->volume,
                 work->in->operation != NULL ? work->in->operation : "") != STATUS_OK ||
        instance_nics_hook(sql, NIC_MOVE, now->id, err) != STATUS_OK ||
        sql_exec(sql, err, "DELETE FROM instances_replicas WHERE id = ?1", "i", chosen->id) != STATUS_OK ||
        lineage_continue(sql, now->id, chosen->lineage, work->in->arena, err) != STATUS_OK ||
        end_holds(sql, work, err) != STATUS_OK ||
        change_release_base(sql, now, chosen->member, chosen->pool_id, chosen->volume, err) != STATUS_OK ||
        replica_parts_drop_orphans(sql, now->id, err) != STATUS_OK ||
        placement_record(sql, now->id, "", &work->choice.assessment.place, work->in->arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    return settings_get(&now->own.config, EVACUATION_ORIGIN) ==
                   NULL /* the first origin stays until the instance has returned there */
               ? config_put(sql, now->id, EVACUATION_ORIGIN, now->member_name, err)
               : instance_came_home(sql, now->id, chosen->member, err);
}

static int switch_to_replica(struct sql *sql, const struct switchover *work, struct error *err)
{
    if (keep_lost_copies(sql, work, err) != STATUS_OK || adapt_to_replica(sql, work, err) != STATUS_OK ||
        take_snapshots(sql, work, err) != STATUS_OK || take_root(sql, work, err) != STATUS_OK) {
        return (int)err->code;
    }
    return change_volumes_attach_in_snapshots(sql, &work->in->volumes, err);
}

/* ---- the record that the instance has not run since ---- */

static int record_failover(struct sql *sql, const struct switchover *work, struct error *err)
{
    const struct failover_switch *in = work->in;
    const struct changed_volumes *changed = &in->volumes;
    /* The source of a held replica may be damaged. */
    struct unused_failover record = {.instance = in->instance,
                                     .lost = changed->left_instance,
                                     .member = in->from,
                                     .lineage = work->chosen->lineage,
                                     .is_lossless = work->choice.chosen->lossless,
                                     .may_return = !in->gone && work->chosen->state != REPLICA_HELD,
                                     .volume_count = changed->followers.count};
    record.volumes = arena_alloc(in->arena, (record.volume_count + 1) * sizeof *record.volumes);
    for (size_t i = 0; i < record.volume_count; i++) {
        record.volumes[i] = (struct unused_volume){changed->followers.volumes[i].id, changed->left[i].id};
    }
    return unused_failover_store(sql, &record, err);
}

static const char *describe_further_switch(const struct switchover *work)
{
    return arena_printf(work->in->arena, "Instance \"%s\" did not start on %s, and moved to its replica on %s",
                        work->now->name, work->now->member_name, work->chosen->location);
}

/* The instance has left the member of its failover without having run there. */
static int record_further_switch(struct sql *sql, const struct switchover *work, struct unused_failover *record,
                                 struct error *err)
{
    struct failover_switch *in = work->in;
    const bool is_older = !lineage_contains(work->chosen->lineage, record->lineage);
    record->failed = arena_grow(in->arena, record->failed, record->failed_count, sizeof *record->failed);
    record->failed[record->failed_count++] = work->now->member;
    if (is_older) {
        record->lineage = work->chosen->lineage;
        record->is_lossless = false;
    }
    if (unused_failover_store(sql, record, err) != STATUS_OK ||
        (is_older && lost_replica_record(sql, in->volumes.left_instance, in->instance, 0, err) != STATUS_OK)) {
        return (int)err->code;
    }
    const struct failover_origin origin = {record->member, in->gone && record->member == in->from};
    return is_older ? failover_warning_renew(sql, in, origin, record, work->choice.chosen, err)
                    : failover_warning_follow(sql, in->instance, origin, in->arena, err);
}

/* After a promotion, the administrator has chosen this copy. A member on which the instance has never run has no later
 * writes, so the warning about the first failover stays the only one. */
static int record_switch(struct sql *sql, const struct switchover *work, struct error *err)
{
    struct failover_switch *in = work->in;
    const bool starts = in->target == 0 && in->operation != NULL && power_should_run(work->now->power.state);
    struct unused_failover earlier;
    if (unused_failover_load(sql, in->instance, in->arena, &earlier, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (starts && earlier.may_return && !earlier.is_starting) {
        in->report = describe_further_switch(work);
        return record_further_switch(sql, work, &earlier, err);
    }
    if (failover_warning_raise(sql, in, work->choice.chosen, err) != STATUS_OK) {
        return (int)err->code;
    }
    return starts ? record_failover(sql, work, err) : unused_failover_delete(sql, in->instance, err);
}

/* ---- the first switch ---- */

/* Updates of an instance that has not been used since its last failover have added no writes. */
static int rewind_if_unused(struct sql *sql, const struct failover_switch *in, struct error *err)
{
    struct unused_failover record;
    const int status = unused_failover_load(sql, in->instance, in->arena, &record, err);
    if (status != STATUS_OK || record.instance == 0 || record.is_starting) {
        return status;
    }
    return replicas_rewind(sql, in->instance, record.lineage, err);
}

static void adopt_choice(struct switchover *work)
{
    struct failover_switch *in = work->in;
    work->chosen = work->choice.chosen->replica;
    in->was = work->now;
    in->left_behind = work->choice.assessment.left_behind;
    in->member = work->chosen->member;
    in->flaws = work->choice.flaws;
    in->volumes = (struct changed_volumes){.followers = work->choice.volumes};
}

static int check_removal(struct sql *sql, const struct switchover *work, struct error *err)
{
    struct failover_switch *in = work->in;
    struct removal_risk risk = {0};
    if (in->gone && replica_choice_risk(sql, &work->choice, &risk, in->arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (risk.needs_promotion) {
        error_set(err, STATUS_FAILED_PRECONDITION,
                  "The volumes of instance \"%s\" may still be in use, so it needs a promotion", work->now->name);
        return error_hint_shell(err, " with --host-is-off");
    }
    return STATUS_OK;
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
    const enum salvage_level level = in->as_is ? SALVAGE_AS_IS : ordered ? SALVAGE_COMPLETE : SALVAGE_NONE;
    if (rewind_if_unused(sql, in, err) != STATUS_OK ||
        instance_load_id(sql, in->instance, in->arena, &work.now, err) != STATUS_OK ||
        replica_choice_make(sql, &(struct replica_wish){work.now, &in->online, in->target, level}, in->arena,
                            &work.choice, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (work.choice.assessment.suspended && !ordered) {
        return STATUS_OK;
    }
    const struct replica_status *chosen = work.choice.chosen;
    if (chosen == NULL) {
        return error_set(
            err, STATUS_FAILED_PRECONDITION,
            "No member that has a replica of instance \"%s\" can run it at the moment (%s)", work.now->name,
            work.choice.assessment.problems != NULL ? work.choice.assessment.problems : "the replica was deleted");
    }
    adopt_choice(&work);
    if (check_removal(sql, &work, err) != STATUS_OK || switch_to_replica(sql, &work, err) != STATUS_OK ||
        (in->operation != NULL && due_start_put(sql, in->instance, in->operation, err) != STATUS_OK) ||
        record_switch(sql, &work, err) != STATUS_OK) {
        return (int)err->code;
    }
    in->done = true;
    return STATUS_OK;
}

/* ---- after a failed start ---- */

/* work->choice.chosen stays NULL if there is no next replica, or no proof that the present copy is unused. */
static int choose_next(struct sql *sql, struct switchover *work, struct unused_failover *record, struct error *err)
{
    const struct failover_switch *in = work->in;
    const int status = unused_failover_load(sql, in->instance, in->arena, record, err);
    if (status != STATUS_OK || record->instance == 0 || record->is_starting) {
        return status;
    }
    if (instance_load_id(sql, in->instance, in->arena, &work->now, err) != STATUS_OK) {
        return (int)err->code;
    }
    const struct replica_wish wish = {
        .instance = work->now, .online = &in->online, .failed = record->failed, .failed_count = record->failed_count};
    return power_should_run(work->now->power.state) ? replica_choice_make(sql, &wish, in->arena, &work->choice, err)
                                                    : STATUS_OK;
}

int failover_next_read(struct sql *sql, void *ud, struct error *err)
{
    struct switchover work = {.in = ud};
    struct unused_failover record;
    const int status = choose_next(sql, &work, &record, err);
    work.in->member = work.choice.chosen != NULL ? work.choice.chosen->replica->member : 0;
    return status;
}

/* A copy that has more than the next replica stays as a `-lost` instance. */
static int leave_failed_copy(struct sql *sql, const struct switchover *work, const struct unused_failover *record,
                             struct error *err)
{
    if (lineage_contains(work->chosen->lineage, record->lineage) && work->choice.chosen->missing_snapshots == 0) {
        return replica_exchange(sql, work->now, &work->choice, err) == STATUS_OK ? take_root(sql, work, err)
                                                                                 : (int)err->code;
    }
    return switch_to_replica(sql, work, err);
}

int failover_next_write(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    struct failover_switch *in = ud;
    struct switchover work = {.in = in};
    struct unused_failover record;
    in->done = false;
    if (rewind_if_unused(sql, in, err) != STATUS_OK) {
        return (int)err->code;
    }
    const int status = choose_next(sql, &work, &record, err);
    if (status != STATUS_OK || work.choice.chosen == NULL) {
        return status;
    }
    adopt_choice(&work);
    in->report = describe_further_switch(&work);
    if (leave_failed_copy(sql, &work, &record, err) != STATUS_OK ||
        due_start_put(sql, in->instance, in->operation, err) != STATUS_OK ||
        record_further_switch(sql, &work, &record, err) != STATUS_OK) {
        return (int)err->code;
    }
    in->done = true;
    return STATUS_OK;
}
