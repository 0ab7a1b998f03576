/* Evacuating a member: its instances leave in order of project and name, or are stopped where they are. */
#include "sharing.h"

#include "machines.h"
#include "parallel.h"
#include "server/cluster/cluster.h"
#include "server/core/base/keys.h"
#include "server/services/instances/move/relocate.h"
#include "server/services/networks/addresses/failover_addresses.h"
#include "server/services/placement/machine_hosts.h"
#include "server/services/volumes/remote.h"
#include "stop_order.h"
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum {
    TARGETS_MAX = 5, /* that may die while they take one instance */
    TARGET_POLL_MS = 200,
};

struct choice {
    const char *operation;
    struct relocation *relocation;
};

/* The member is evacuated, so it is no candidate itself. */
static int read_choice(struct sql *sql, void *ud, struct error *err)
{
    const struct choice *in = ud;
    return relocation_decide(sql, in->relocation, in->operation, err);
}

static int write_choice(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    return read_choice(sql, ud, err);
}

/* The scriptlet's word, then the choice; again when the member that it named takes nothing any more. */
static int choose(struct transfer *transfer, struct relocation *relocation, struct error *err)
{
    struct choice in = {transfer->op != NULL ? op_uuid(transfer->op) : NULL, relocation};
    int status = STATUS_OK;
    unsigned tries = 0;
    do {
        if (relocation_consult(relocation, NULL, err) != STATUS_OK) {
            return (int)err->code;
        }
        status = in.operation != NULL ? daemon_write(the_daemon, NULL, write_choice, &in, NULL, NULL, NULL, err)
                                      : daemon_read(the_daemon, DB_LINEARIZABLE, read_choice, &in, NULL, err);
    } while (status == STATUS_OK && relocation->unsuitable && ++tries < RELOCATION_TRIES_MAX);
    return status;
}

/* A machine that is running or has saved state goes to a member on which it can continue, if there is one. */
static int choose_for_state(struct transfer *transfer, struct relocation *relocation, struct error *err)
{
    const struct instance *instance = relocation->instance;
    relocation->continues = instance->stateful || (transfer_prefers_live(transfer, instance) &&
                                                   code_alive(instance_status(the_daemon, instance->member, instance->project, instance->name, NULL)));
    if (relocation->continues && (machine_hosts_refresh(relocation->arena, err) != STATUS_OK || choose(transfer, relocation, err) != STATUS_OK)) {
        return (int)err->code;
    }
    if (relocation->continues && relocation->query.member != 0) {
        return STATUS_OK;
    }
    relocation->continues = false;
    return choose(transfer, relocation, err);
}

/* Leaves those that talk to this leader at the moment: who has just died counts as online for a while. The number of those that do not. */
static size_t keep_ready(struct online_members *online)
{
    const size_t all = online->count;
    online->count = 0;
    for (size_t i = 0; i < all; i++) {
        if (attach_member_ready(online->ids[i])) {
            online->ids[online->count++] = online->ids[i];
        }
    }
    return all - online->count;
}

/* Counted anew for each instance, so that they spread. Members that are about to find a new leader are waited for if nobody else may take it; not by a plan. */
int held_find_target(struct transfer *transfer, struct relocation *relocation, struct error *err)
{
    struct placement_query *query = &relocation->query;
    int64_t until = transfer->op != NULL ? time_mono_ms() + config_int("cluster.offline_threshold") * 1000 : 0;
    query->reason = transfer->abandoned || query->failed_count > 0 ? REASON_FAILOVER : REASON_EVACUATION;
    query->group = settings_get(&relocation->instance->own.config, "volatile.cluster.group");
    for (;;) {
        online_members(&query->online, relocation->arena);
        size_t away = keep_ready(&query->online);
        if (choose_for_state(transfer, relocation, err) != STATUS_OK) {
            return (int)err->code;
        }
        if (query->member != 0 || away == 0 || time_mono_ms() >= until) {
            outcomes_explain(&transfer->outcomes, relocation->instance, query->member == 0 ? placement_refusals(query, relocation->arena) : "");
            return STATUS_OK;
        }
        usleep(TARGET_POLL_MS * 1000);
    }
}

int held_move_away(struct transfer *transfer, struct held *held, const uint64_t *but, size_t but_count, bool *moved, struct error *err)
{
    struct relocation relocation = {.instance = held->instance, .arena = &held->arena, .query = {.failed = but, .failed_count = but_count}};
    const struct placement_query *query = &relocation.query;
    int status = STATUS_OK;
    for (unsigned tries = 0; tries < TARGETS_MAX; tries++) {
        status = held_find_target(transfer, &relocation, err);
        if (status != STATUS_OK || query->member == 0) {
            return status;
        }
        const char *target_name = placement_member_of(query, query->member)->name;
        transfer_progress(transfer, "Migrating", held->instance, "to", target_name);
        status = held_move(transfer, held, query->member, err);
        *moved = status == STATUS_OK;
        if (*moved || transfer_continues(err)) {
            return status;
        }
        held_undo_stop(transfer, held);
        usleep(TARGET_POLL_MS * 1000); /* the end of its stream is told a moment later */
        if (attach_member_ready(query->member) && status != STATUS_PERMISSION_DENIED) { /* that one: evacuated, too */
            return error_prefix(err, "Failed to migrate instance \"%s\" in project \"%s\"", held->instance->name, held->instance->project);
        }
        log_warn("evacuation.target", "instance=%s project=%s member=%s error=\"%s\"", held->instance->name, held->instance->project, target_name, err->text);
    }
    return status;
}

/* A shutdown stops an instance that stays later, by its own rules. One that belongs to a group waits for all moves, so that it serves while the others are down. */
static int stop_in_place(struct transfer *transfer, struct held *held, bool force, struct error *err)
{
    if (transfer->cause == TRANSFER_BEFORE_SHUTDOWN) {
        outcomes_entry(&transfer->outcomes, held->instance)->was_running |= held_ran(transfer, held);
        return STATUS_OK;
    }
    const int status = stop_order_enter(held, err);
    if (status != STATUS_OK || (held->ticket != NULL && transfer_defer(transfer))) {
        return status;
    }
    if (stop_order_wait(transfer, held, false, err) != STATUS_OK) {
        return (int)err->code;
    }
    return held->stop_due ? held_finish_stop(transfer, held, err) : held_stop(transfer, held, true, force, &held->ran, err);
}

static int move_away(struct transfer *transfer, struct held *held, struct error *err)
{
    bool moved = false;
    int status = held_plan_stop(transfer, held, true, err);
    status = status == STATUS_OK ? held_move_away(transfer, held, NULL, 0, &moved, err) : status;
    if (status == STATUS_OK && !moved && transfer->cause == TRANSFER_BEFORE_SHUTDOWN && (held->stop_due || held->ran)) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "Instance \"%s\" in project \"%s\" cannot move: %s", held->instance->name, held->instance->project,
                         outcomes_entry(&transfer->outcomes, held->instance)->why);
    }
    if (status == STATUS_OK && !moved) {
        return held->stop_due ? stop_in_place(transfer, held, false, err) : STATUS_OK;
    }
    if (status != STATUS_OK || held->kept_running || !held_starts(held, held->ran)) {
        return status;
    }
    if (held->instance->member_state == MEMBER_EVACUATED) { /* since the choice: it starts when that member is restored, or this one */
        outcomes_explain(&transfer->outcomes, held->instance, arena_printf(&held->arena, "%s was evacuated, too", held->instance->member_name));
        return STATUS_OK;
    }
    return held_start(transfer, held, err);
}

int held_way(struct transfer *transfer, struct held *held, enum evacuation_way *way, struct error *err)
{
    const char *blocking = NULL;
    const bool alone = cluster_of_one();
    struct sharing sharing = {.autostarts = true};
    struct spec bound;
    if (held_without_followers(held, &bound, err) != STATUS_OK) {
        return (int)err->code;
    }
    *way = evacuation_decide(transfer->mode, alone, &bound, transfer->remote_pools, &blocking);
    if (*way != EVACUATION_MIGRATE) {
        outcomes_explain(&transfer->outcomes, held->instance, evacuation_stay_reason(transfer->mode, alone, &held->instance->expanded, blocking, &held->arena));
        return STATUS_OK;
    }
    const int status = held_find_obstacle(held, &sharing, err);
    if (status == STATUS_OK && sharing.obstacle != NULL) {
        *way = EVACUATION_STOP;
        outcomes_explain(&transfer->outcomes, held->instance, sharing.obstacle);
    }
    return status;
}

static int evacuate_one(struct transfer *transfer, const struct instance_name *name, struct error *err)
{
    struct held held;
    int status = held_take(transfer, name, &held, err);
    const bool later = status == STATUS_OK && transfer->cause == TRANSFER_BEFORE_SHUTDOWN && !held_ran(transfer, &held) && transfer_defer(transfer); /* time is short */
    if (status == STATUS_OK && held.instance->member == transfer->member && !later) {
        enum evacuation_way way = EVACUATION_STOP;
        status = held_way(transfer, &held, &way, err);
        held.saves_state = way == EVACUATION_STATEFUL_STOP;
        if (status == STATUS_OK) {
            status = way == EVACUATION_MIGRATE ? move_away(transfer, &held, err) : stop_in_place(transfer, &held, way == EVACUATION_FORCE_STOP, err);
        }
        const char *why = outcomes_entry(&transfer->outcomes, held.instance)->why;
        if (status == STATUS_OK && !str_empty(why) && held.instance->member == transfer->member) {
            log_warn("evacuation.stays", "instance=%s project=%s why=\"%s\"", name->name, name->project, why);
        }
    }
    held_release(&held);
    return status == STATUS_NOT_FOUND ? STATUS_OK : status; /* deleted meanwhile */
}

static int evacuate_all(struct transfer *transfer, struct error *err)
{
    struct instance_name *list = NULL;
    size_t count = 0;
    bool alone = cluster_of_one();
    int status = transfer_find_pools(transfer, err);
    status = status == STATUS_OK ? outcomes_recover(&transfer->outcomes, transfer->op, transfer->name, err) : status;
    status = status == STATUS_OK && transfer->again ? transfer_start_moved(transfer, held_start, err) : status;
    status = status == STATUS_OK ? transfer_list(transfer, false, &list, &count, err) : status; /* after the change of state: nothing comes any more */
    status = status == STATUS_OK ? transfer_each(transfer, list, count, evacuate_one, err) : status;
    if (status != STATUS_OK || alone) {
        return status;
    }
    if (transfer->cause == TRANSFER_BEFORE_SHUTDOWN) { /* the instances that stay still use their volumes */
        remote_volumes_hand_on(transfer->member, ERROR_IGNORED);
        return STATUS_OK;
    }
    return remote_volumes_hand_on(transfer->member, err); /* its host may be switched off next */
}

int evacuate_run(struct op *op, struct error *err)
{
    struct transfer transfer;
    int status = transfer_open(op, &transfer, err);
    if (status != STATUS_OK) {
        return status;
    }
    status = transfer_begin(&transfer, MEMBER_EVACUATED, err);
    if (status == STATUS_OK) {
        status = evacuate_all(&transfer, err);
        if (status == STATUS_OK) {
            failover_addresses_drain(transfer.member);
            transfer_event(&transfer, "cluster-member-evacuated");
            return transfer_end(&transfer, STATUS_OK, err);
        }
        status = transfer_undo(&transfer, MEMBER_CREATED, err);
    } else if (!transfer.again) {
        return status; /* refused */
    }
    if (!transfer_continues(err) && transfer.cause == TRANSFER_REQUESTED) { /* failed, now or in an earlier run: what was stopped here runs again; a member that is away does that itself from now on */
        struct error ignored = ERROR_INIT;
        restart_stopped(&transfer, true, &ignored);
    }
    return transfer_end(&transfer, status, err);
}
