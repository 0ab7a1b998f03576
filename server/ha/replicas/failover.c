/* Relocates the instances of a dead member. Those in shared pools move as they are, and the others switch to a replica
 * (failover_switch.c). Both kinds share one start order. A new leader starts those that have arrived but do not run. */
#include "failover.h"

#include "proto/core/cleanup.h"
#include "server/cluster/agents.h"
#include "server/cluster/failover_mark.h"
#include "server/cluster/members.h"
#include "server/ha/evacuation/departure.h"
#include "server/services/instances/machines/state_files.h"
#include "server/services/instances/run/outdated_start.h"
#include "server/services/instances/run/power.h"
#include "server/services/pools/remote.h"
#include "server/services/pools/rules.h"
#include "server/services/volumes/unused_failover.h"
#include "verify.h"

enum {
    PLACES_MAX = 8, /* members to which an instance that fails to start is moved, after its replicas were tried */
    RELEASE_MS = 10 * 1000, /* for the member on which it has failed */
};

/* ---- one instance; transfer->ud is the model of its struct failover_switch ---- */

static int write_switch(struct relocation *relocation, db_write_fn write, struct error *err)
{
    struct failover_switch *over = relocation->ud;
    char id[37];
    uuid_new(id); /* every run performs the step again */
    if (op_write(relocation->held->op, arena_printf(over->arena, "take-%s", id), write, over, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    relocation->state.no_target = !over->done;
    return STATUS_OK;
}

static int switch_to_replica(struct relocation *relocation, struct error *err)
{
    struct failover_switch *over = relocation->ud;
    replicas_probe(relocation->held->instance->project, relocation->held->instance->name);
    online_members(&over->online, over->arena);
    if (write_switch(relocation, failover_switch_write, err) != STATUS_OK) {
        return (int)err->code;
    }
    crash_point("takeover:over");
    return STATUS_OK;
}

int failover_release(const struct instance *instance, const Covey__Internal__V1__InstanceSpec *spec,
                     struct arena *arena, struct error *err)
{
    Covey__Internal__V1__InstanceSpec named = *spec;
    named.pool = NULL; /* the pool may be the reason of the failure */
    return agent_forget_instance(to_agent_as_leader(instance->member, arena, RELEASE_MS), &named, NULL, err);
}

static int switch_to_next_replica(struct relocation *relocation, struct error *err)
{
    struct failover_switch *over = relocation->ud;
    struct held *held = relocation->held;
    online_members(&over->online, over->arena);
    const int status = daemon_read(the_daemon, DB_LINEARIZABLE, failover_next_read, over, NULL, err);
    relocation->state.no_target = over->member == 0;
    if (status != STATUS_OK || over->member == 0) {
        return status;
    }
    if (failover_release(held->instance, held->spec, &held->arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    crash_point("takeover:released");
    if (write_switch(relocation, failover_next_write, err) != STATUS_OK) {
        return (int)err->code;
    }
    crash_point("takeover:next");
    return STATUS_OK;
}

static int announce_replica(struct relocation *relocation, struct error *err)
{
    struct held *held = relocation->held;
    const struct instance *now = held->instance;
    /* Before the first write: the description tells an older database that the volume is no longer a replica. */
    volume_describe(instance_url(&held->arena, "instances", now->project, now->name), now->project);
    instance_names_follow(held->id);
    state_files_check(held->instance, held->spec, &held->arena);
    failover_emit_events(relocation->ud, held->instance, op_requestor(held->op));
    return STATUS_OK;
}

static enum relocation_result take_replica(const struct transfer *transfer, struct held *held, relocation_hook *commit,
                                           struct error *err)
{
    struct failover_switch over = *(const struct failover_switch *)transfer->ud;
    struct relocation relocation = {.held = held,
                                    .to = {.abandoned = true},
                                    .state = {.method = METHOD_REPLICA, .starts = true},
                                    .commit = commit,
                                    .finish = announce_replica,
                                    .ud = &over};
    over.arena = op_arena(held->op);
    over.instance = held->id;
    over.operation = op_uuid(held->op);
    return relocation_run(&relocation, err);
}

static int take_from_online(struct transfer *transfer, struct held *held, struct error *err)
{
    bool is_fenced = false;
    const int status = live_source_stop(held, transfer->ud, &is_fenced, err);
    return is_fenced ? relocation_status(take_replica(transfer, held, switch_to_replica, err), err) : status;
}

static int take_shared(struct transfer *transfer, struct held *held, struct error *err)
{
    const bool gone = ((const struct failover_switch *)transfer->ud)->gone;
    held->home = gone ? 0 : transfer->member;
    if (held_mark_home(held, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (!gone && failover_find_tie(held->instance, transfer->remote_pools, &held->arena) != NULL) {
        return STATUS_OK; /* it stays, as it would in an evacuation */
    }
    const enum relocation_result result = departure_move(transfer, held, NULL, 0, err);
    if (gone && held->instance->member == transfer->member &&
        (result == RELOCATION_STAYED || result == RELOCATION_FAILED)) {
        log_warn("replicas.shared", "instance=%s project=%s text=\"%s\"", held->instance->name, held->instance->project,
                 result == RELOCATION_FAILED ? err->text : "No suitable cluster member could be found");
        *err = (struct error)ERROR_INIT;
        return shared_keep(held->id, err);
    }
    /* A failover that began during the move has removed the mark, as it does for an instance that was left there. */
    if (held->instance->member != transfer->member) {
        held_mark_home(held, ERROR_IGNORED); /* without it, a restore only leaves the instance where it is */
    }
    return relocation_status(result, err);
}

/* ---- after a failed start; `err` has its reason, and gets that of each further one ---- */

static bool needs_another_member(const struct transfer *transfer, struct held *held, int status,
                                 const struct error *err)
{
    return status != STATUS_OK && !relocation_resumes_after(err) && held->instance->member != transfer->member &&
           power_should_run(held->instance->power.state) &&
           outdated_start_check(held->instance, false, ERROR_IGNORED) != STATUS_FAILED_PRECONDITION &&
           power_host_is_stopped(held->instance->member, held->spec, &held->arena);
}

/* Returns false if the attempt has left the instance where it was. Otherwise *status and `err` get its result. */
static bool adopt_attempt(const struct held *held, uint64_t before, enum relocation_result result,
                          const struct error *why, int *status, struct error *err)
{
    if (result == RELOCATION_STAYED || (result == RELOCATION_FAILED && held->instance->member == before)) {
        return false;
    }
    *err = *why;
    *status = relocation_status(result, err);
    return true;
}

static void log_failed_start(const struct held *held, const struct error *why)
{
    log_warn("replicas.start", "instance=%s member=%s error=\"%s\"", held->instance->name, held->instance->member_name,
             why->text);
}

/* Each switch excludes a member, so this ends. */
static int start_from_other_replicas(struct transfer *transfer, struct held *held, struct error *err)
{
    int status = (int)err->code;
    do {
        struct error why = ERROR_INIT;
        const uint64_t before = held->instance->member;
        log_failed_start(held, err);
        if (!adopt_attempt(held, before, take_replica(transfer, held, switch_to_next_replica, &why), &why, &status,
                           err)) {
            break;
        }
    } while (needs_another_member(transfer, held, status, err));
    return status;
}

struct failed_members {
    struct held *held;
    struct unused_failover record;
};

static int read_failed_members(struct sql *sql, void *ud, struct error *err)
{
    struct failed_members *in = ud;
    return unused_failover_load(sql, in->held->id, &in->held->arena, &in->record, err);
}

/* Members without a replica may have what the others lack. The instance stays on the last one that was tried. A move to
 * the lost member, if that has returned, would start the older data there. */
static int start_elsewhere(struct transfer *transfer, struct held *held, struct error *err)
{
    struct failed_members in = {.held = held};
    struct error why = ERROR_INIT;
    int status = (int)err->code;
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_failed_members, &in, NULL, &why) != STATUS_OK) {
        *err = why;
        return (int)err->code;
    }
    size_t count = in.record.failed_count;
    uint64_t *tried = arena_alloc(&held->arena, (count + 1 + PLACES_MAX) * sizeof *tried);
    for (size_t i = 0; i < count; i++) {
        tried[i] = in.record.failed[i];
    }
    if (in.record.may_return) {
        tried[count++] = in.record.member;
    }
    for (size_t moves = 0; moves < PLACES_MAX && needs_another_member(transfer, held, status, err); moves++) {
        const uint64_t before = held->instance->member;
        why = (struct error)ERROR_INIT;
        tried[count++] = before;
        if (!adopt_attempt(held, before, departure_move(transfer, held, tried, count, &why), &why, &status, err)) {
            break;
        }
        if (status != STATUS_OK) {
            log_failed_start(held, err);
        }
    }
    if (status == STATUS_OK || relocation_resumes_after(err)) {
        return status;
    }
    return error_prefix(err, "Failed to start instance \"%s\" in project \"%s\"", held->instance->name,
                        held->instance->project);
}

static int write_location(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    struct held *held = ud;
    const struct failover_switch *model = ((const struct transfer *)held->ud)->ud;
    return failover_warning_follow(sql, held->id, (struct failover_origin){model->from, model->gone}, &held->arena,
                                   err);
}

/* The next leader repeats this if the write has failed with its leader. */
static void report_location(struct held *held)
{
    struct error err = ERROR_INIT;
    if (daemon_write(the_daemon, NULL, write_location, held, NULL, NULL, NULL, &err) != STATUS_OK) {
        log_warn("replicas.report", "instance=%s error=\"%s\"", held->instance->name, err.text);
    }
}

static int recover_start(struct transfer *transfer, struct held *held, struct error *err)
{
    int status = start_from_other_replicas(transfer, held, err);
    if (needs_another_member(transfer, held, status, err)) {
        /* Copying it to other members must not hold up the instances that can start. */
        status = transfer_defer(transfer) ? STATUS_OK : start_elsewhere(transfer, held, err);
    }
    return status;
}

static int take_one(struct transfer *transfer, struct held *held, struct error *err)
{
    const bool has_arrived = held->instance->member != transfer->member;
    int status = STATUS_OK;
    if (!has_arrived && ((const struct failover_switch *)transfer->ud)->is_online) {
        status = take_from_online(transfer, held, err);
    } else if (!has_arrived && held->spec->pool != NULL && pool_driver_remote(held->spec->pool->driver)) {
        status = take_shared(transfer, held, err);
    } else if (!has_arrived) {
        status = relocation_status(take_replica(transfer, held, switch_to_replica, err), err);
    } else if (held->instance->member_state == MEMBER_CREATED && held_rests(held)) {
        status = held_start(held, err);
    }
    const bool has_failed = needs_another_member(transfer, held, status, err);
    if (has_failed) {
        status = recover_start(transfer, held, err);
    }
    if (has_failed || (has_arrived && op_taken_up(held->op))) {
        report_location(held);
    }
    return status;
}

/* An instance that has arrived belongs to its users again, and the reconciler sees to a start that is still due. */
static enum busy_action take_from_holder(const struct transfer *transfer, const struct instance *instance)
{
    return instance->member == transfer->member ? BUSY_INTERRUPT : BUSY_SKIP;
}

/* ---- the operation ---- */

struct failover {
    struct transfer transfer;
    struct failover_switch model;
    bool fenced; /* the shared pools are closed to the member */
    int64_t *instances;
    size_t count;
};

static void failover_init(struct failover *out, struct op *op, const struct failover_switch *model)
{
    const struct view *view = view_get();
    const Covey__Internal__V1__ViewMember *member = view_member_by_id(view, model->from);
    *out = (struct failover){.model = *model};
    out->transfer = (struct transfer){.op = op,
                                      .outcomes = {.arena = op_arena(op)},
                                      .member = model->from,
                                      .name = arena_strdup(op_arena(op), member != NULL ? member->name : ""),
                                      .mode = "",
                                      .progress = "takeover_progress",
                                      .abandoned = true,
                                      .persists = true,
                                      .if_busy = take_from_holder,
                                      .ud = &out->model};
    view_unref(view);
}

static void add_instances(struct failover *failover, const int64_t *ids, size_t count)
{
    for (size_t i = 0; i < count; i++) {
        failover->instances =
            arena_grow(op_arena(failover->transfer.op), failover->instances, failover->count, sizeof *ids);
        failover->instances[failover->count++] = ids[i];
    }
}

static int read_remaining(struct sql *sql, void *ud, struct error *err)
{
    struct failover *failover = ud;
    struct failover_due due = {
        .arena = op_arena(failover->transfer.op), .member = failover->model.from, .gone = failover->model.gone};
    int64_t *shared = NULL;
    size_t count = 0;
    if (pools_remote(sql, due.arena, &failover->transfer.remote_pools, err) != STATUS_OK ||
        (failover->fenced && shared_list(sql, due.member, due.gone, due.arena, &shared, &count, err) != STATUS_OK) ||
        failover_read_due(sql, &due, err) != STATUS_OK) {
        return (int)err->code;
    }
    add_instances(failover, shared, count);
    add_instances(failover, due.ids, due.count);
    return STATUS_OK;
}

static int write_prepare(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    return failover_prepare(sql, *(const uint64_t *)ud, err);
}

static int take_each(struct transfer *transfer, const int64_t *instances, size_t count, struct error *err)
{
    if (transfer_each(transfer, instances, count, take_one, err) != STATUS_OK) {
        return (int)err->code;
    }
    return transfer_check_failures(transfer, err);
}

static int take_all(struct failover *failover, struct error *err)
{
    int64_t *arrived = NULL;
    size_t count = 0;
    /* An earlier run may have marked an instance without moving it. */
    if ((op_taken_up(failover->transfer.op) && !failover->model.gone &&
         daemon_write(the_daemon, NULL, write_prepare, &failover->model.from, NULL, NULL, NULL, err) != STATUS_OK) ||
        transfer_list(&failover->transfer, true, &arrived, &count, err) != STATUS_OK) {
        return (int)err->code;
    }
    add_instances(failover, arrived, count);
    placement_refresh_all(); /* an outdated "no" must not keep an instance down */
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_remaining, failover, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    return take_each(&failover->transfer, failover->instances, failover->count, err);
}

int failover_run(struct op *op, struct error *err)
{
    struct failover failover;
    struct error unfenced = ERROR_INIT;
    const Covey__Internal__V1__TakeOverRequest *request = (const Covey__Internal__V1__TakeOverRequest *)op_request(
        op, &covey__internal__v1__take_over_request__descriptor, err);
    if (request != NULL && request->n_lost_instances > 0) {
        failover_init(&failover, op, &(struct failover_switch){.from = op_member(op), .is_online = true});
        placement_refresh_all();
        return take_each(&failover.transfer, request->lost_instances, request->n_lost_instances, err);
    }
    if (request == NULL || lease_await_end(op_member(op), request->gone, err) != STATUS_OK) {
        return (int)err->code;
    }
    failover_init(&failover, op, &(struct failover_switch){.from = op_member(op), .gone = request->gone});
    /* Replicas do not depend on the shared pools, so they start even if this fails. */
    failover.fenced = shared_fence(op_member(op), request->gone, op_arena(op), &unfenced) == STATUS_OK;
    crash_point("takeover:shut_out");
    if (!request->only_bar && !relocation_resumes_after(&unfenced) && take_all(&failover, err) != STATUS_OK &&
        (failover.fenced || relocation_resumes_after(err))) {
        return (int)err->code;
    }
    if (failover.fenced) {
        return STATUS_OK;
    }
    *err = unfenced;
    return (int)unfenced.code;
}

int failover_promote(struct op *op, const struct failover_switch *wanted, struct error *err)
{
    struct failover failover;
    failover_init(&failover, op, wanted);
    return take_each(&failover.transfer, &wanted->instance, 1, err);
}

/* ---- before the operation ---- */

/* A pinned instance in a shared pool keeps its mark, so that it causes no further failovers. */
static int release_marks(struct sql *sql, uint64_t member, struct arena *arena, struct error *err)
{
    struct failover_due replicated = {.arena = arena, .member = member, .gone = true};
    const char *remote_pools = NULL;
    int64_t *shared = NULL;
    size_t count = 0;
    if (failover_read_due(sql, &replicated, err) != STATUS_OK ||
        pools_remote(sql, arena, &remote_pools, err) != STATUS_OK ||
        shared_list(sql, member, true, arena, &shared, &count, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < replicated.count; i++) {
        if (instance_came_home(sql, replicated.ids[i], member, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    for (size_t i = 0; i < count; i++) {
        struct instance *instance = NULL;
        if (instance_load_id(sql, shared[i], arena, &instance, err) != STATUS_OK ||
            (failover_find_tie(instance, remote_pools, arena) == NULL &&
             instance_came_home(sql, shared[i], member, err) != STATUS_OK)) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

int failover_prepare(struct sql *sql, uint64_t member, struct error *err)
{
    bool in_maintenance = false, shut_down = false;
    if (member_in_maintenance(sql, member, &in_maintenance, err) != STATUS_OK ||
        member_has_shutdown_mark(sql, member, &shut_down, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (in_maintenance) {
        return STATUS_OK;
    }
    if (!shut_down && member_mark_failed_over(sql, member, err) != STATUS_OK) { /* a boot restores the others */
        return (int)err->code;
    }
    AUTO(arena_clear) struct arena arena;
    arena_init(&arena);
    return release_marks(sql, member, &arena, err);
}
